//! Programs from conda-forge. Go, .NET and ShellCheck go into `target/programs/conda`, for the tests of the server's examples.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    files,
    process::{self, Outcome},
};

const PACKAGES: [&str; 3] = ["go-nocgo=1.26.3", "dotnet-sdk=8.0.408", "shellcheck=0.11.0"];

const MISSING: &str = "missing: micromamba (Go, .NET and ShellCheck, for the server's examples)";
const HELP: &str =
    "https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html";

/// Without micromamba it only says how to get that, and the tests that need these programs are ignored.
pub(super) fn provide() -> Outcome {
    if require().is_ok() {
        return Ok(());
    }
    if !has_micromamba() {
        println!("{MISSING}; see {HELP}");
        return Ok(());
    }
    let folder = folder();
    files::clear(&folder)?;
    create(&folder, &PACKAGES)?;
    files::write(&folder.join("installed"), &stamp())
}

fn has_micromamba() -> bool {
    Command::new("micromamba").arg("--version").output().is_ok()
}

/// Installs packages of conda-forge into an empty folder.
pub(crate) fn create(folder: &Path, packages: &[&str]) -> Outcome {
    if !has_micromamba() {
        let packages = packages.join(" ");
        return Err(format!("not run: {packages} needs `micromamba` on the PATH; see {HELP}"));
    }
    // It refuses a folder that it has not made.
    fs::remove_dir(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let mut create = Command::new("micromamba");
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]);
    process::run(create.arg("--prefix").arg(folder).args(packages))
}

/// Fails unless just these versions are there.
pub(super) fn require() -> Outcome {
    let is_there = files::read(&folder().join("installed")).is_ok_and(|found| found == stamp());
    if is_there { Ok(()) } else { Err(format!("{MISSING}; see {HELP}")) }
}

fn folder() -> PathBuf {
    process::root().join("target/programs/conda")
}

/// A package has its folder's path built in, so a clone that was moved installs it again.
fn stamp() -> String {
    format!("{} in {}\n", PACKAGES.join(" "), folder().display())
}
