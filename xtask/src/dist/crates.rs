//! The packages for a registry.

use std::path::Path;

use super::{PUBLIC_CRATES, VERSION};
use crate::{
    files,
    process::{self, Outcome},
};

/// Writes a `.crate` for each public crate into `folder`. It compiles nothing.
pub(crate) fn pack(folder: &Path) -> Outcome {
    let target = super::scratch().join("crates");
    let mut command = process::cargo("package --allow-dirty --no-verify --target-dir");
    process::run(command.arg(&target).args(PUBLIC_CRATES.map(|name| format!("--package={name}"))))?;
    PUBLIC_CRATES
        .map(|name| format!("{name}-{VERSION}.crate"))
        .iter()
        .try_for_each(|file| files::copy(&target.join("package").join(file), &folder.join(file)))
}
