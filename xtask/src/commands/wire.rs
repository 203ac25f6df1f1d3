//! `cargo xtask wire`

use std::{path::PathBuf, process::Command};

use crate::{
    files,
    process::{Outcome, cargo, output, root, run as run_command},
};

/// The folder of etcd's protocol messages.
const FOLDER: &str = "crates/cerrojo/src/backend/etcd/wire";

/// The checksums of the code and of all that it was made from, as they were when it was last written.
const RECORD: &str = "xtask/wire/SHA256SUMS";

/// Writes the code that is made of .proto files.
pub(crate) fn run(_: &[String]) -> Outcome {
    files::copy(&made()?, &committed())?;
    files::write(&root().join(RECORD), &checksums()?)
}

/// As [`is_up_to_date`], but it builds the generator only if a checksum has changed.
pub(crate) fn is_unchanged_or_up_to_date() -> Outcome {
    if checksums()? == files::read(&root().join(RECORD))? {
        return Ok(());
    }
    println!("{RECORD} is out of date: `cargo xtask wire` makes this step quick again");
    is_up_to_date()
}

/// Fails when the code in the repository is not what would be made now.
pub(crate) fn is_up_to_date() -> Outcome {
    match files::read(&made()?)? == files::read(&committed())? {
        true => Ok(()),
        false => Err(format!("{FOLDER}/etcd.rs is out of date: run `cargo xtask wire`")),
    }
}

fn checksums() -> Result<String, String> {
    let mut sums = Command::new("sha256sum");
    sums.args(["etcd.proto", "etcd.rs"].map(|file| format!("{FOLDER}/{file}")));
    sums.args(["Cargo.lock", "Cargo.toml", "src/main.rs"].map(|file| format!("xtask/wire/{file}")));
    output(sums.current_dir(root()))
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
    files::write(&file, &code)?;
    let mut format = Command::new("rustfmt");
    format.args(["--edition", "2024", "--config-path"]).arg(root()).arg(&file);
    run_command(&mut format)?;
    Ok(file)
}
