//! `cargo xtask instructions`: the cost of the core as a count, which does not depend on the machine's load.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    files,
    process::{self, Outcome},
    released,
};

/// The measured program. It is copied into the sources of each other commit.
const EXAMPLE: &str = "crates/cerrojo/examples/cycles.rs";
const LOCKERS: [&str; 3] = ["FencedLocker", "AnyLocker", "Locker<Memory>"];
const CYCLES: u32 = 10_000;

pub(crate) fn run(commits: &[String]) -> Outcome {
    let ours = measure(&process::root(), "tree")?;
    let mut rows = Vec::from_iter(
        LOCKERS.iter().zip(&ours).map(|(locker, count)| format!("{locker:<15} {count:>6.0}")),
    );
    for commit in commits {
        let sources = folder().join("sources");
        released::unpack(commit, &sources)?;
        files::copy(&process::root().join(EXAMPLE), &sources.join(EXAMPLE))?;
        for ((row, ours), theirs) in rows.iter_mut().zip(&ours).zip(measure(&sources, "commit")?) {
            *row += &format!(", {:.3} times the {theirs:.0} of {commit}", ours / theirs);
        }
    }
    println!("Instructions of one acquire and release on `memory`:\n{}", rows.join("\n"));
    Ok(())
}

fn folder() -> PathBuf {
    process::root().join("target/instructions")
}

/// The instructions of one cycle with each locker. The difference of two runs leaves out the program's start and end.
///
/// The working tree has a build folder of its own. Otherwise cargo would take a commit's newer build for that of the tree.
fn measure(sources: &Path, build_folder: &str) -> Result<Vec<f64>, String> {
    let target = folder().join(build_folder);
    let mut build = process::cargo(
        "build --locked --profile fast -p cerrojo --no-default-features --example cycles",
    );
    // By itself, rustix reads the clock through the kernel's vDSO, which valgrind has unmapped.
    build.args(["--features", "rustix/use-libc"]);
    process::run(build.arg("--target-dir").arg(&target).current_dir(sources))?;
    let program = target.join("fast/examples/cycles");
    let of_one_cycle = |locker| {
        let more = count(&program, locker, 2 * CYCLES)? - count(&program, locker, CYCLES)?;
        Ok(more / f64::from(CYCLES))
    };
    LOCKERS.into_iter().map(of_one_cycle).collect()
}

fn count(program: &Path, locker: &str, cycles: u32) -> Result<f64, String> {
    let mut valgrind = Command::new("valgrind");
    valgrind.args(["--quiet", "--tool=callgrind", "--callgrind-out-file=profile"]);
    process::run(valgrind.arg(program).arg(locker).arg(cycles.to_string()).current_dir(folder()))?;
    let profile = files::read(&folder().join("profile"))?;
    let total = profile.lines().find_map(|line| line.strip_prefix("totals: ")?.parse().ok());
    total.ok_or_else(|| "callgrind's profile has no total".to_owned())
}
