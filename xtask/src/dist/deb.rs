//! The Debian package.

use std::{path::Path, process::Command};

use super::{
    VERSION,
    contents::{Contents, DOCS, set_modes},
};
use crate::{
    files,
    process::{self, Outcome},
};

const CONTROL: &str = include_str!("../../../packaging/debian/control");
const CHANGELOG: &str = include_str!("../../../packaging/debian/changelog");
const COPYRIGHT: &str = include_str!("../../../packaging/debian/copyright");

/// Fails before the long build, not after it.
pub(crate) fn check_tools() -> Outcome {
    let found = Command::new("dpkg-shlibdeps").arg("--version").output();
    found.map(drop).map_err(|_| "dpkg-shlibdeps is missing: install the package dpkg-dev".into())
}

pub(crate) fn pack(contents: &Contents) -> Outcome {
    let root = super::scratch().join("deb");
    contents.install(&root.join("usr"), "vendor-completions")?;
    write_required_docs(&root.join("usr").join(DOCS))?;
    files::write(&root.join("DEBIAN/md5sums"), &md5_sums(&root)?)?;
    files::write(&root.join("DEBIAN/control"), &control(&root)?)?;
    set_modes(&root)?;
    // Every dpkg reads xz, but not the zstd that Ubuntu's would choose.
    let mut pack = Command::new("dpkg-deb");
    process::run(
        pack.args(["--root-owner-group", "-Zxz", "--build"]).arg(root).arg(super::output()),
    )
}

/// Debian's policy asks for these two files.
fn write_required_docs(folder: &Path) -> Outcome {
    files::write(&folder.join("copyright"), COPYRIGHT)?;
    let date = process::output(Command::new("date").args(["--utc", "--rfc-email"]))?;
    let changelog = CHANGELOG.replace("@VERSION@", &version()).replace("@DATE@", date.trim());
    files::write(&folder.join("changelog"), &changelog)?;
    process::run(Command::new("gzip").args(["-9", "--no-name"]).arg(folder.join("changelog")))
}

/// For dpkg, `1.0.0~rc.1` comes before `1.0.0`.
fn version() -> String {
    VERSION.replace('-', "~")
}

fn control(root: &Path) -> Result<String, String> {
    let architecture = process::output(Command::new("dpkg").arg("--print-architecture"))?;
    let usage = process::output(Command::new("du").args(["-sk", "--apparent-size"]).arg(root))?;
    Ok(CONTROL
        .replace("@VERSION@", &version())
        .replace("@ARCHITECTURE@", architecture.trim())
        .replace("@SIZE_KIB@", usage.split_whitespace().next().unwrap_or_default())
        .replace("@DEPENDS@", &depends(&root.join("usr/bin/cerrojo"))?))
}

/// The packages of the libraries that the program loads, each in the oldest version that will do.
fn depends(program: &Path) -> Result<String, String> {
    // The tool runs only in a source package.
    files::write(&super::scratch().join("debian/control"), "Source: cerrojo\n")?;
    let mut tool = Command::new("dpkg-shlibdeps");
    let line = process::output(tool.arg("-O").arg(program).current_dir(super::scratch()))?;
    let depends = line.trim().strip_prefix("shlibs:Depends=");
    depends.map(str::to_owned).ok_or_else(|| format!("dpkg-shlibdeps printed {line:?}"))
}

/// For `dpkg --verify`.
fn md5_sums(root: &Path) -> Result<String, String> {
    let words = ["usr", "-type", "f", "-exec", "md5sum", "{}", "+"];
    process::output(Command::new("find").args(words).current_dir(root))
}
