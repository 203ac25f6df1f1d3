//! The earlier releases: their programs run beside today's, and today's libraries have their whole public API.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    files,
    process::{self, Outcome},
    programs::{self, Program},
    runs,
};

/// The test program in which another `cerrojo` and today's share locks.
pub(crate) const ROLLOUT: &str = "cerrojo-cli/rollout";

struct Release {
    commit: &'static str,
    libraries: &'static [&'static str],
}

const RELEASES: &[Release] = &[
    Release { commit: "9c80fe4", libraries: &["cerrojo"] },
    Release {
        commit: "ddb1128",
        libraries: &["cerrojo", "cerrojo-server", "cerrojo-judge", "cerrojo-fence-suite"],
    },
];

/// The program of each release and today's share one lock, on every store.
pub(crate) fn share_locks_with_todays() -> Outcome {
    let built = programs::build()?;
    let runs = RELEASES.iter().map(|release| rollout(&built, release.commit, &release.program()?));
    runs::run(&runs.collect::<Result<Vec<_>, _>>()?)
}

/// This program and that of the tests share one lock, on every store.
pub(crate) fn shares_locks_in_tests(program: &Path) -> Outcome {
    runs::run(&[rollout(&programs::build()?, "installed", program)?])
}

fn rollout(built: &[Program], label: &str, other: &Path) -> Result<Program, String> {
    let variables = vec![("CERROJO_TEST_RELEASED".into(), other.into())];
    Ok(Program { name: format!("{ROLLOUT}@{label}"), variables, ..programs::find(built, ROLLOUT)? })
}

/// Nothing public was taken away from the chosen libraries, or changed.
pub(crate) fn apis_are_kept(is_chosen: fn(&str) -> bool) -> Outcome {
    let tools = process::root().join("target/tools");
    let checker = tools.join("bin/cargo-semver-checks");
    if !checker.exists() {
        // A debug build takes a fraction of the time.
        let mut install = process::cargo("install --locked --debug cargo-semver-checks --root");
        process::run(install.arg(&tools).env("CARGO_PROFILE_DEV_DEBUG", "false"))?;
    }
    RELEASES.iter().try_for_each(|release| {
        let libraries = Vec::from_iter(release.libraries.iter().filter(|name| is_chosen(name)));
        if libraries.is_empty() {
            return Ok(());
        }
        let mut check = process::without_cargo_variables(&checker);
        check.env("CARGO_PROFILE_DEV_DEBUG", "false");
        check.args(["semver-checks", "--all-features", "--baseline-rev", release.commit]);
        check.args(libraries.iter().map(|name| format!("--package={name}")));
        // Whatever the next version is called: what was written keeps working.
        process::run(check.args(["--release-type", "minor"]).current_dir(process::root()))
    })
}

impl Release {
    /// Builds the release's program with all stores, unless it is built already.
    fn program(&self) -> Result<PathBuf, String> {
        let folder = process::root().join("target/released");
        let program = folder.join(format!("cerrojo-{}", self.commit));
        if program.exists() {
            return Ok(program);
        }
        let (sources, target) = (folder.join(self.commit), folder.join("target"));
        unpack(self.commit, &sources)?;
        let mut build = process::cargo("build --locked --all-features -p cerrojo-cli");
        process::run(build.arg("--target-dir").arg(&target).current_dir(&sources))?;
        files::copy(&target.join("debug/cerrojo"), &program)?;
        Ok(program)
    }
}

/// The commit of the latest release.
pub(crate) fn latest() -> &'static str {
    RELEASES.last().map_or("HEAD", |release| release.commit)
}

/// Builds a commit's program with today's profile `fast`, unless it is built already with that profile and this compiler.
pub(crate) fn fast_program(package: &str, program: &str, commit: &str) -> Result<PathBuf, String> {
    let (root, mut git) = (process::root(), Command::new("git"));
    git.args(["rev-parse", "--verify", "--short=12"]).arg(format!("{commit}^{{commit}}"));
    let commit = process::output(git.current_dir(&root))?.trim().to_owned();
    let manifest = files::read(&root.join("Cargo.toml"))?;
    let profiles = split_at_profiles(&manifest).1;
    let recipe =
        process::output(Command::new("rustc").arg("--version").current_dir(&root))? + profiles;
    let folder = root.join("target/released/fast");
    // Two runs at once would replace each other's sources.
    let _lock = files::lock(&folder.join("lock"))?;
    let built = folder.join(format!("{program}@{commit}"));
    let stamp = built.with_extension("recipe");
    if files::read(&stamp).is_ok_and(|stamp| stamp == recipe) {
        return Ok(built);
    }
    let sources = folder.join("sources");
    unpack(&commit, &sources)?;
    let theirs = files::read(&sources.join("Cargo.toml"))?;
    files::write(&sources.join("Cargo.toml"), &[split_at_profiles(&theirs).0, profiles].concat())?;
    let mut build = process::cargo(&format!("build --locked --profile fast -p {package}"));
    // The working tree's build folder has most dependencies already. A wrapper becomes part of the file names of the workspace's own
    // crates, so this one, which does nothing, keeps the commit's crates apart from those of the tree.
    build.env("CARGO_BUILD_BUILD_DIR", build_folder()?).env("RUSTC_WORKSPACE_WRAPPER", "env");
    process::run(build.args(["--target-dir", "target"]).current_dir(&sources))?;
    files::copy(&sources.join("target/fast").join(program), &built)?;
    files::write(&stamp, &recipe)?;
    Ok(built)
}

/// The profiles stand last in the workspace's manifest.
fn split_at_profiles(manifest: &str) -> (&str, &str) {
    manifest.split_at(manifest.find("\n[profile.").unwrap_or(manifest.len()))
}

fn build_folder() -> Result<String, String> {
    let metadata = process::output(&mut process::cargo("metadata --format-version 1 --no-deps"))?;
    let metadata: serde_json::Value = serde_json::from_str(&metadata).map_err(|e| e.to_string())?;
    let folder = metadata.get("build_directory").and_then(serde_json::Value::as_str);
    Ok(folder.ok_or("cargo's metadata names no build folder")?.to_owned())
}

/// Replaces the contents of `folder` by the sources of a commit.
pub(crate) fn unpack(commit: &str, folder: &Path) -> Outcome {
    files::clear(folder)?;
    let tar = folder.join("sources.tar");
    let mut archive = Command::new("git");
    archive.args(["archive", "--output"]).arg(&tar).arg(commit);
    process::run(archive.current_dir(process::root()))
        .map_err(|e| format!("{e}; a shallow clone lacks it: git fetch --unshallow"))?;
    // Several commits share a build folder. With their own dates, cargo would take one's build for the other's.
    process::run(Command::new("tar").args(["--touch", "-xf"]).arg(&tar).arg("-C").arg(folder))
}
