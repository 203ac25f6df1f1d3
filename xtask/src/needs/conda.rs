//! Programs from conda-forge, in pinned versions below `target/programs`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    files,
    process::{self, Outcome},
};

/// Packages that share a folder.
pub(crate) struct Set {
    folder: &'static str,
    /// Their names, and further options for micromamba.
    packages: &'static [&'static str],
    purpose: &'static str,
}

pub(super) const FOR_TESTS: [Set; 3] = [
    Set {
        folder: "conda",
        packages: &["go-nocgo=1.26.3", "dotnet-sdk=8.0.408", "shellcheck=0.11.0"],
        purpose: "Go, .NET and ShellCheck, for the server's examples",
    },
    Set {
        folder: "minio",
        packages: &["minio-server=2025.01.20.14.49.07"],
        purpose: "MinIO, for the tests of S3",
    },
    Set {
        folder: "kubernetes",
        packages: &["kubernetes-server=1.34.3", "kubernetes-client=1.34.3"],
        purpose: "the API server, the scheduler and kubectl, for the tests of Kubernetes",
    },
];
pub(super) const SEAWEEDFS: Set = Set {
    folder: "seaweedfs",
    packages: &["seaweedfs=4.18"],
    purpose: "SeaweedFS, for the long tests of S3",
};
/// The compiler would bring a C compiler of its own. Its version and that of the standard libraries must be equal.
pub(crate) const RUST: Set = Set {
    folder: "rust",
    packages: &[
        "--no-deps",
        "rust=1.96.0",
        "rust-src=1.96.0",
        "rust-std-x86_64-unknown-linux-gnu=1.96.0",
        "rust-std-aarch64-apple-darwin=1.96.0",
        "rust-std-x86_64-pc-windows-msvc=1.96.0",
    ],
    purpose: "Rust for macOS and Windows",
};
pub(crate) const FOR_SCRIPTS: Set = Set {
    folder: "actionlint",
    packages: &["actionlint=1.7.12", "shellcheck=0.11.0"],
    purpose: "actionlint, for the workflow",
};

const HELP: &str =
    "https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html";

impl Set {
    /// Without micromamba it only says how to get that, and the tests that need these programs are ignored.
    pub(super) fn provide(&self) -> Outcome {
        let Err(missing) = self.require() else { return Ok(()) };
        if !has_micromamba() {
            println!("{missing}");
            return Ok(());
        }
        let folder = self.folder();
        files::clear(&folder)?;
        create(&folder, self.packages)?;
        files::write(&folder.join("installed"), &self.stamp())
    }

    /// Fails unless just these versions are there.
    pub(super) fn require(&self) -> Outcome {
        match files::read(&self.folder().join("installed")) {
            Ok(found) if found == self.stamp() => Ok(()),
            _ => Err(format!("missing: micromamba ({}); see {HELP}", self.purpose)),
        }
    }

    /// As [`Set::provide`], but it fails without micromamba.
    pub(crate) fn ensure(&self) -> Outcome {
        self.provide().and_then(|()| self.require())
    }

    /// The folder of its programs.
    pub(crate) fn programs(&self) -> PathBuf {
        self.folder().join("bin")
    }

    fn folder(&self) -> PathBuf {
        process::root().join("target/programs").join(self.folder)
    }

    /// A package has its folder's path built in, so a clone that was moved installs it again.
    fn stamp(&self) -> String {
        format!("{} in {}\n", self.packages.join(" "), self.folder().display())
    }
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
    // micromamba refuses a folder that it has not made.
    fs::remove_dir(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let mut create = Command::new("micromamba");
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]);
    process::run(create.arg("--prefix").arg(folder).args(packages))
}
