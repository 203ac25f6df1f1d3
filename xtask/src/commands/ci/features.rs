//! Lints the library with each feature alone, on the dependencies that were checked for the whole workspace.
//!
//! Cargo would check most dependencies again for each feature, because their own features differ. So clippy is called
//! without it, and sees only the crates that the feature names. This misses one mistake: a feature that needs a feature
//! of a dependency and does not ask for it. `cargo xtask long` finds that.

use std::{
    panic::resume_unwind,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use serde_json::Value;

use crate::{
    files,
    process::{Outcome, cargo, output, root},
};

const FOLDER: &str = "crates/cerrojo";

/// A library that cargo has checked or built.
struct Checked {
    /// Cargo's id of its package, which ends in `NAME@VERSION`.
    package: String,
    /// For a procedural macro, its shared library.
    metadata: PathBuf,
    /// More than one if it was built for a macro or a build script.
    file_count: usize,
}

/// The features of the library.
pub(super) fn names() -> Result<Vec<String>, String> {
    let manifest = files::read(&root().join(FOLDER).join("Cargo.toml"))?;
    let names = table(&manifest, "features").map(|(name, _)| name.to_owned());
    Ok(names.filter(|name| name != "default").collect())
}

/// `messages` is cargo's JSON output for the workspace with all features.
pub(super) fn lint_each(messages: &str) -> Outcome {
    let checked: Vec<_> = messages.lines().filter_map(Checked::of).collect();
    let (names, cores) = (names()?, thread::available_parallelism().map_or(1, usize::from));
    let lint_share = |first| {
        names.iter().skip(first).step_by(cores).try_for_each(|feature| lint(feature, &checked))
    };
    thread::scope(|scope| {
        let shares: Vec<_> =
            (0..cores).map(|first| scope.spawn(move || lint_share(first))).collect();
        shares
            .into_iter()
            .try_for_each(|share| share.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

fn lint(feature: &str, checked: &[Checked]) -> Outcome {
    let mut clippy = clippy_driver(feature)?;
    let tree = tree(feature)?;
    let mut lines = tree.lines();
    let enabled = lines.next().and_then(|ours| ours.rsplit('|').next()).unwrap_or_default();
    clippy.args(enabled.split(',').map(|name| format!("--cfg=feature=\"{name}\"")));
    for line in lines {
        clippy.args(dependency(line, checked).ok_or_else(|| format!("not checked: {line}"))?);
    }
    let status = clippy.status().map_err(|error| format!("clippy-driver: {error}"))?;
    let again = "cargo clippy -p cerrojo --no-default-features --features";
    if status.success() { Ok(()) } else { Err(format!("{status}; try `{again} {feature}`")) }
}

fn clippy_driver(feature: &str) -> Result<Command, String> {
    let mut clippy = Command::new("clippy-driver");
    clippy.arg(format!("{FOLDER}/src/lib.rs")).current_dir(root());
    clippy.args(["--crate-name=cerrojo", "--crate-type=lib", "--edition=2024", "--emit=metadata"]);
    clippy.arg("--out-dir").arg(root().join("target/features").join(feature));
    clippy.args(levels(&files::read(&root().join("Cargo.toml"))?)).arg("--deny=warnings");
    // Clippy looks for its settings there.
    clippy.env("CARGO_MANIFEST_DIR", root().join(FOLDER));
    // This program has the workspace's versions, as the library has.
    clippy.env("CARGO_PKG_VERSION", env!("CARGO_PKG_VERSION"));
    clippy.env("CARGO_PKG_RUST_VERSION", env!("CARGO_PKG_RUST_VERSION"));
    Ok(clippy)
}

/// The library and then each direct dependency, as lines of `PACKAGE vVERSION|CRATE|FEATURES`.
fn tree(feature: &str) -> Result<String, String> {
    let form = "--edges normal --depth 1 --prefix none --format {p}|{lib}|{f}";
    output(&mut cargo(&format!("tree -p cerrojo --no-default-features -F {feature} {form}")))
}

/// The compiler's options for one line of the tree.
fn dependency(line: &str, checked: &[Checked]) -> Option<[String; 2]> {
    let mut parts = line.split('|');
    let package = parts.next()?.trim_end_matches(" (proc-macro)").replace(" v", "@");
    let (package, name) = (format!("#{package}"), parts.next()?);
    let same = checked.iter().filter(|library| library.package.ends_with(&package));
    let metadata = &same.min_by_key(|library| library.file_count)?.metadata;
    Some([
        format!("--extern={name}={}", metadata.display()),
        format!("-Ldependency={}", metadata.parent()?.display()),
    ])
}

/// The compiler's options for the lints of the workspace.
fn levels(manifest: &str) -> Vec<String> {
    let of = |tool: &str, prefix: &str| -> Vec<String> {
        let option =
            |(name, level): (&str, &str)| format!("--{}={prefix}{name}", level.trim_matches('"'));
        table(manifest, &format!("workspace.lints.{tool}")).map(option).collect()
    };
    [of("rust", ""), of("clippy", "clippy::")].concat()
}

/// The keys of a table in a manifest, each with the first line of its value.
fn table<'a>(manifest: &'a str, name: &str) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
    let title = format!("[{name}]");
    let lines = manifest.lines().skip_while(move |line| *line != title).skip(1);
    let entries = lines.take_while(|line| !line.starts_with('['));
    entries.filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(" = "))
}

impl Checked {
    /// The library in one of cargo's messages, if it is about one.
    fn of(message: &str) -> Option<Self> {
        let message: Value = serde_json::from_str(message).ok()?;
        let files = message.get("filenames")?.as_array()?;
        let paths = || files.iter().filter_map(Value::as_str).map(Path::new);
        let with =
            |extension: &str| paths().find(|path| path.extension() == Some(extension.as_ref()));
        Some(Self {
            package: message.get("package_id")?.as_str()?.to_owned(),
            metadata: with("rmeta").or_else(|| with("so"))?.to_owned(),
            file_count: files.len(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_and_lints_are_read_from_the_manifests() {
        let names = names().unwrap();
        assert!(
            ["local", "http", "conformance"].iter().all(|name| names.contains(&name.to_string()))
        );
        let levels = levels(&files::read(&root().join("Cargo.toml")).unwrap());
        assert!(levels.contains(&"--forbid=unsafe_code".to_owned()), "{levels:?}");
        assert!(levels.contains(&"--deny=clippy::unwrap_used".to_owned()), "{levels:?}");
    }

    #[test]
    fn a_dependency_is_the_checked_library_of_its_version() {
        let messages = [
            r#"{"package_id":"r#a-b@1.0.0","filenames":["/d/built.rlib","/d/built.rmeta"]}"#,
            r#"{"package_id":"r#a-b@2.0.0","filenames":["/d/newer.rmeta"]}"#,
            r#"{"package_id":"r#a-b@1.0.0","filenames":["/d/build-script"]}"#,
            r#"{"package_id":"r#a-b@1.0.0","filenames":["/d/checked.rmeta"]}"#,
        ];
        let checked: Vec<_> = messages.into_iter().filter_map(Checked::of).collect();
        let options = dependency("a-b v1.0.0|a_b|std", &checked).unwrap();
        assert_eq!(options, ["--extern=a_b=/d/checked.rmeta", "-Ldependency=/d"]);
        assert_eq!(dependency("b v1.0.0|b|", &checked), None);
    }
}
