//! `cargo xtask long`

use crate::{
    needs, peers,
    process::{self, Outcome},
    released,
};

/// The variable by which a test takes its long form.
const LONG: &str = "CERROJO_TEST_LONG";

/// The tests that have a long form: package and target.
const TARGETS: &[(&str, &str)] = &[
    ("cerrojo-cli", "fence_proxy"),
    ("cerrojo-cli", "serve"),
    ("cerrojo-cli", "serve_store"),
    ("cerrojo-lab", "scenarios"),
    ("cerrojo-lab", "torture"),
    ("cerrojo-trials", "bucket"),
    ("cerrojo-trials", "etcd"),
    ("cerrojo-trials", "fenced_file"),
    ("cerrojo-trials", "fences"),
    ("cerrojo-trials", "local"),
    ("cerrojo-trials", "postgres"),
    ("cerrojo-trials", "redis"),
    ("cerrojo-trials", "redlock"),
    ("cerrojo-trials", "zookeeper"),
];

/// Runs the long forms, minutes each, one after the other, then each way to install, and then what compares with the first release, up to the first that fails.
pub(crate) fn run(args: &[String]) -> Outcome {
    needs::install()?;
    peers::install()?;
    TARGETS.iter().try_for_each(|(package, target)| {
        let words = format!("test --profile bench --all-features -p {package} --test {target} --");
        let mut command = process::cargo(&words);
        process::run(command.args(args).env(LONG, "1").env("CERROJO_TEST_REQUIRE", "1"))
    })?;
    super::ci::long_forms()?;
    super::installs::run(&[])?;
    released::takes_turns_with_todays()?;
    released::api_is_kept()
}

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeSet,
        fs,
        path::{Path, PathBuf},
    };

    use super::*;

    #[test]
    fn every_test_with_a_long_form_is_listed() {
        let listed = TARGETS.iter().map(|(package, target)| format!("{package}/{target}"));
        assert_eq!(listed.collect::<BTreeSet<_>>(), with_a_long_form());
    }

    /// The marks of a source with a long form: the variable, or a call that reads it.
    const MARKS: &[&str] = &[LONG, "rounds(", "Suite::new("];

    /// Every `PACKAGE/TARGET` that has a long form.
    fn with_a_long_form() -> BTreeSet<String> {
        let packages = fs::read_dir(process::root().join("crates")).unwrap();
        packages.flat_map(|package| long_targets(&package.unwrap().path())).collect()
    }

    fn long_targets(package: &Path) -> Vec<String> {
        let targets = entries(&package.join("tests")).into_iter();
        let long = targets.filter(|target| sources(target).iter().any(|file| has_long_form(file)));
        let stem = |path: &Path| path.file_stem().unwrap().to_str().unwrap().to_owned();
        long.map(|target| format!("{}/{}", stem(package), stem(&target))).collect()
    }

    /// The files of a test target: itself, or those beside and below its `main.rs`.
    fn sources(target: &Path) -> Vec<PathBuf> {
        if target.is_file() {
            return vec![target.to_owned()];
        }
        if target.join("main.rs").exists() { files_below(target) } else { Vec::new() }
    }

    fn files_below(path: &Path) -> Vec<PathBuf> {
        if path.is_file() {
            return vec![path.to_owned()];
        }
        entries(path).iter().flat_map(|entry| files_below(entry)).collect()
    }

    fn entries(folder: &Path) -> Vec<PathBuf> {
        let entries = fs::read_dir(folder).into_iter().flatten();
        entries.map(|entry| entry.unwrap().path()).collect()
    }

    fn has_long_form(file: &Path) -> bool {
        let text = fs::read_to_string(file).unwrap_or_default();
        MARKS.iter().any(|mark| text.contains(mark))
    }
}
