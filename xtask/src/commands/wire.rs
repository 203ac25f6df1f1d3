//! `cargo xtask wire`

use std::{fs, path::PathBuf, process::Command};

use crate::process::{Outcome, cargo, output, root, run as run_command};

/// The folder of what is said to etcd.
const FOLDER: &str = "crates/cerrojo/src/backend/etcd/wire";

/// Writes the code that is made of .proto files.
pub(crate) fn run(_: &[String]) -> Outcome {
    fs::copy(made()?, committed()).map(drop).map_err(|e| e.to_string())
}

/// Fails when the code in the repository is not what would be made now.
pub(crate) fn is_up_to_date() -> Outcome {
    let read =
        |file: PathBuf| fs::read_to_string(&file).map_err(|e| format!("{}: {e}", file.display()));
    match read(made()?)? == read(committed())? {
        true => Ok(()),
        false => Err(format!("{FOLDER}/etcd.rs is out of date: run `cargo xtask wire`")),
    }
}

fn committed() -> PathBuf {
    root().join(FOLDER).join("etcd.rs")
}

/// A file with the code as it is made now, formatted as all others are.
fn made() -> Result<PathBuf, String> {
    let words = format!(
        "run --quiet --locked --manifest-path xtask/wire/Cargo.toml --target-dir target/wire -- {FOLDER}/etcd.proto"
    );
    let code = output(&mut cargo(&words))?;
    let file = root().join("target/wire/etcd.rs");
    fs::write(&file, code).map_err(|e| e.to_string())?;
    let mut format = Command::new("rustfmt");
    format.args(["--edition", "2024", "--config-path"]).arg(root()).arg(&file);
    run_command(&mut format)?;
    Ok(file)
}
