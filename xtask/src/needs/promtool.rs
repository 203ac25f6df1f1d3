//! Puts promtool into `target/programs`. Installing Debian's package would start a Prometheus, so it is only unpacked.

use std::{env, path::Path, process::Command};

use crate::{
    files,
    process::{self, Outcome},
};

/// Debian 13 has a package for it alone.
const PACKAGES: [&str; 2] = ["promtool", "prometheus"];

pub(super) fn provide(is_debian: bool) -> Outcome {
    let program = process::root().join("target/programs/promtool");
    if program.is_file() {
        return Ok(());
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let mut installed = env::split_paths(&path).map(|folder| folder.join("promtool"));
    match installed.find(|file| file.is_file()) {
        Some(file) => files::copy(&file, &program),
        None if is_debian => unpack(&program).or_else(|_| {
            // The package lists may be missing or old.
            process::run(Command::new("apt-get").arg("update"))?;
            unpack(&program)
        }),
        None => Err("missing: promtool (the alert rules); it comes with Prometheus".to_owned()),
    }
}

fn unpack(program: &Path) -> Outcome {
    let folder = program.with_extension("unpacked");
    files::clear(&folder)?;
    let download = |package: &&str| {
        let mut apt = Command::new("apt-get");
        apt.args(["download", "--quiet", package]).current_dir(&folder);
        apt.output().is_ok_and(|output| output.status.success())
    };
    PACKAGES.into_iter().find(download).ok_or("apt-get cannot download promtool or prometheus")?;
    for package in files::list(&folder)? {
        process::run(Command::new("dpkg-deb").arg("--extract").arg(package).arg(&folder))?;
    }
    files::copy(&folder.join("usr/bin/promtool"), program)?;
    files::clear(&folder)
}
