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
