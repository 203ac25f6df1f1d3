//! The Python and Node.js packages of tests and comparisons, in the versions that files pin: other lock libraries, and tools.

use std::{fs, path::Path, process::Command};

use crate::{
    files::{self, read},
    process::{self, Outcome},
};

/// The files that pin the versions.
const PINS: [&str; 3] = ["requirements.txt", "package.json", "package-lock.json"];

/// The folders that have such files, each with the place of its packages.
const SETS: [(&str, &str); 2] = [
    ("crates/cerrojo-bench/peers", "target/peers"),
    ("crates/cerrojo-cli/tests/serve_files/examples/linters", "target/programs/linters"),
];

/// The oldest Node.js that runs the tests. Debian's is older.
const NODE_MAJOR: u32 = 26;

/// Installs each set, unless just these versions are there already.
pub(crate) fn install() -> Outcome {
    let printed = Command::new("node").arg("--version").output().map(|output| output.stdout);
    require_node(String::from_utf8_lossy(&printed.unwrap_or_default()).trim())?;
    SETS.into_iter().try_for_each(install_set)
}

/// `version` is such as `v26.1.0`, or empty without Node.js.
fn require_node(version: &str) -> Outcome {
    let major = version.trim_start_matches('v').split('.').next().and_then(|it| it.parse().ok());
    if major >= Some(NODE_MAJOR) {
        return Ok(());
    }
    let found = if version.is_empty() { "none" } else { version };
    Err(format!(
        "the tests need Node.js {NODE_MAJOR} or later, and the PATH has {found}; see https://nodejs.org/en/download"
    ))
}

fn install_set((pins, place): (&str, &str)) -> Outcome {
    let (pins, place) = (process::root().join(pins), process::root().join(place));
    let (stamp, wanted) = (place.join("installed"), pinned(&pins)?);
    if fs::read_to_string(&stamp).is_ok_and(|installed| installed == wanted) {
        return Ok(());
    }
    // No file of another version may remain.
    files::clear(&place)?;
    process::run(&mut python(&pins, &place))?;
    process::run(&mut node(&pins, &place)?)?;
    files::write(&stamp, &wanted)
}

fn pinned(pins: &Path) -> Result<String, String> {
    let texts = PINS.map(|file| read(&pins.join(file)));
    texts.into_iter().collect()
}

fn python(pins: &Path, place: &Path) -> Command {
    let mut command = Command::new("python3");
    command.args(["-m", "pip", "install", "--quiet", "--no-input", "--no-deps", "--no-compile"]);
    command.arg("--root-user-action=ignore").arg("--disable-pip-version-check");
    command.arg("--target").arg(place.join("python"));
    command.arg("--requirement").arg(pins.join("requirements.txt"));
    command
}

/// The packages must stand beside the files that name them, so those are copied.
fn node(pins: &Path, place: &Path) -> Result<Command, String> {
    let folder = place.join("node");
    for file in ["package.json", "package-lock.json"] {
        files::copy(&pins.join(file), &folder.join(file))?;
    }
    let mut command = Command::new("npm");
    command.args(["ci", "--no-audit", "--no-fund", "--ignore-scripts", "--omit=dev", "--prefix"]);
    command.arg(&folder);
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_version_is_pinned() {
        for pins in SETS.map(|(pins, _)| process::root().join(pins)) {
            let python = read(&pins.join("requirements.txt")).unwrap();
            assert!(python.lines().count() > 0 && python.lines().all(|line| line.contains("==")));
            let node = read(&pins.join("package.json")).unwrap();
            let (engines, packages) = node.split_once("dependencies").unwrap();
            assert!(engines.contains(&format!(r#""node": ">={NODE_MAJOR}""#)), "{node}");
            assert!(!packages.contains(['^', '~', '*', '>']), "{node}");
        }
    }

    #[test]
    fn an_old_or_missing_node_is_refused() {
        assert!(require_node("v18.20.4").unwrap_err().contains("has v18.20.4"));
        assert!(require_node("").unwrap_err().contains("has none"));
        assert_eq!(["v26.0.0", "v100.1.2"].map(require_node), [Ok(()), Ok(())]);
    }

    #[test]
    fn a_pinned_version_says_nothing_of_where_it_comes_from() {
        for pins in SETS.map(|(pins, _)| process::root().join(pins)) {
            assert!(!read(&pins.join("package-lock.json")).unwrap().contains("://"));
        }
    }
}
