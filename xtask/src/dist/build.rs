//! The release program, linked dynamically or statically.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    path::PathBuf,
    process::Command,
};

use serde_json::Value;

use crate::{
    files,
    process::{self, Outcome},
};

const RELEASE: &str =
    "--profile fast --locked -p cerrojo-cli --message-format json-render-diagnostics";

/// The release program with every store. The next build replaces its file.
pub(crate) struct Built {
    pub(crate) program: PathBuf,
    /// The folders of other people's crates that it was built from.
    pub(crate) crates: BTreeSet<PathBuf>,
}

pub(crate) fn dynamic() -> Result<Built, String> {
    built(&mut process::cargo(&format!("build {RELEASE}")))
}

/// Only the last crate is compiled again: the libraries are the same for both ways to link.
pub(crate) fn statically() -> Result<Built, String> {
    let source = glibc_shim();
    // Cargo does not watch the linker's inputs, but it does watch the flags.
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(files::read(&source)?);
    let flags =
        format!("-C target-feature=+crt-static -C link-arg=-Wl,--wrap=dlsym -C metadata={hash:x}");
    let mut command = process::cargo(&format!("rustc {RELEASE} --bin cerrojo -- {flags}"));
    built(command.arg(format!("-Clink-arg={}", source.display())))
}

/// Fails before the long build if glibc is too old for the static program.
pub(crate) fn check_glibc() -> Outcome {
    process::run(Command::new("cc").arg("-fsyntax-only").arg(glibc_shim()))
}

fn glibc_shim() -> PathBuf {
    process::root().join("packaging/static/glibc.c")
}

fn built(command: &mut Command) -> Result<Built, String> {
    let output = process::output(command)?;
    let messages: Vec<Value> = output.lines().flat_map(serde_json::from_str).collect();
    let path = |message: &Value, key| message.get(key)?.as_str().map(PathBuf::from);
    let program = messages.iter().find_map(|message| path(message, "executable"));
    let foreign = messages.iter().filter(|message| is_from_a_registry(message));
    let manifests = foreign.filter_map(|message| path(message, "manifest_path"));
    Ok(Built {
        program: program.ok_or("cargo has built no program")?,
        crates: manifests.filter_map(|manifest| Some(manifest.parent()?.to_owned())).collect(),
    })
}

fn is_from_a_registry(message: &Value) -> bool {
    message.get("package_id").and_then(Value::as_str).is_some_and(|id| !id.starts_with("path+"))
}
