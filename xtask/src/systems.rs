//! Checks the code for macOS and Windows on Linux: lints it, runs the POSIX code of macOS here, and runs Windows programs under Wine.
//!
//! rustup may be unable to fetch other targets, so the compiler for them comes from conda-forge, in a pinned version.
//! That is older than our `rust-version`, which cargo is told to ignore.

use std::{
    env,
    ffi::OsString,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    installs,
    needs::{self, conda},
    process::{self, Outcome},
    programs::{self, Program},
    runs::{self, Runs},
};

const LINTED: [&str; 2] = ["aarch64-apple-darwin", "x86_64-pc-windows-msvc"];
/// MinGW links for this target on Linux. conda-forge has no standard library for it, so cargo builds that.
const FOR_WINE: &str = "x86_64-pc-windows-gnu";
/// Stands for every other Unix. Cargo builds its standard library too.
const OTHER_UNIX: &str = "x86_64-unknown-freebsd";
const OLDER_RUST: &str = "--ignore-rust-version";
const POSIX: &str = "--cfg cerrojo_posix";

/// The crates that work on every system.
const CRATES: &str = "-p cerrojo -p cerrojo-cli -p cerrojo-server";
/// Their tests that do, as in the alias `cargo test-portable`.
const TESTS: &str = "--lib --bins --test portable";
const PORTABLE: &str = "cerrojo-cli/portable";

/// The test programs for Linux that reach the code which the switch replaces.
const ON_POSIX: [&str; 3] = ["cli", "local", "runner"];
/// Wine 8 does not implement Ctrl-Break.
const NOT_UNDER_WINE: &str = "a_command_is_asked_to_end_before_it_is_killed";

/// Lints what the README's first command and first program need: the library with its default features, and the command.
pub(crate) fn lint_default_features_in_idle_time() -> Outcome {
    let what = "-p cerrojo-cli --no-default-features -F local";
    process::run(&mut clippy(&["nice", "-n", "19"], what, &LINTED)?)
}

/// Lints all features with their tests for both systems, and for Linux with the switch. Lints the library for another Unix.
pub(crate) fn lint_all() -> Outcome {
    for what in ["--lib --bins --examples", &format!("--profile test {TESTS}")] {
        process::run(&mut clippy(&[], &format!("{CRATES} --all-features {what}"), &LINTED)?)?;
    }
    let mut other = clippy(&[], "-p cerrojo --all-features -Zbuild-std=std", &[OTHER_UNIX])?;
    process::run(other.env("RUSTC_BOOTSTRAP", "1"))?;
    let words = format!("clippy --locked {CRATES} --profile test {TESTS} -- -D warnings");
    process::run(&mut with_the_switch(&words))
}

/// Checks the workflow for real machines, and the script that stands for their C compilers.
pub(crate) fn lint_scripts() -> Outcome {
    conda::FOR_SCRIPTS.ensure()?;
    let programs = conda::FOR_SCRIPTS.programs();
    let shellcheck = programs.join("shellcheck");
    process::run(Command::new(&shellcheck).arg(source("no-compiler.sh")))?;
    let mut actionlint = Command::new(programs.join("actionlint"));
    process::run(
        actionlint
            .arg("-shellcheck")
            .arg(shellcheck)
            .arg(process::root().join(".github/workflows/systems.yml")),
    )
}

fn clippy(before: &[&str], what: &str, targets: &[&str]) -> Result<Command, String> {
    let mut clippy = other_cargo(before, &format!("clippy --locked {OLDER_RUST} {what}"))?;
    for target in targets {
        clippy.args(["--target", target]);
        for tool in ["CC", "AR"] {
            clippy.env(format!("{tool}_{}", target.replace('-', "_")), source("no-compiler.sh"));
        }
    }
    clippy.args(["--", "-D", "warnings"]);
    Ok(clippy)
}

/// Runs the tests on Linux, with the code that macOS has in place of Linux's own.
pub(crate) fn test_posix() -> Outcome {
    let others = ON_POSIX.map(|name| format!("--test {name}")).join(" ");
    let build = "test --locked --profile all-tests --features all-tests";
    let words = format!("{build} {CRATES} -p cerrojo-tests {TESTS} {others}");
    let mut programs = programs::built_by(&mut with_the_switch(&words))?;
    // `--lib` also selects this one, which has no unit tests.
    programs.retain(|program| program.name != "cerrojo-tests/lib");
    for program in programs.iter_mut().filter(|program| program.name == PORTABLE) {
        program.started_by = vec![with_servers()?];
    }
    runs::run(&programs)
}

/// Runs the unit tests, and all of `portable` but the conformance suite.
pub(crate) fn test_under_wine() -> Outcome {
    println!("left out, because Wine has no Ctrl-Break: {NOT_UNDER_WINE}");
    under_wine(|_| true, &["--skip=[suite]", &format!("--skip={NOT_UNDER_WINE}")])
}

pub(crate) fn run_suite_under_wine() -> Outcome {
    under_wine(|name| name == PORTABLE, &["[suite]"])
}

fn under_wine(is_wanted: fn(&str) -> bool, args: &[&str]) -> Outcome {
    let (variables, with_servers) = (wine()?, with_servers()?);
    let mut programs =
        programs::built_by(&mut for_wine(&format!("test --locked {CRATES} {TESTS}"))?)?;
    programs.retain(|program| is_wanted(&program.name));
    let started_by =
        [vec![with_servers], wine_words().iter().map(PathBuf::from).collect()].concat();
    let prepared = |program| Program {
        started_by: started_by.clone(),
        variables: variables.clone(),
        args: args.iter().map(ToString::to_string).collect(),
        ..program
    };
    // All system calls under Wine pass one process, so the programs run one at a time.
    Runs::of(&programs.into_iter().map(prepared).collect::<Vec<_>>(), 1)?.conclude()
}

/// Runs the README's first command and its first program, with cargo for Windows in the place of `cargo`.
pub(crate) fn readme_under_wine() -> Outcome {
    let variables = wine()?;
    let cargo = format!(
        "cargo() {{ case $1 in run) shift; set -- run {} \"$@\";; esac; command cargo \"$@\"; }}",
        target_options()
    );
    let exports = for_wine("")?
        .get_envs()
        .filter_map(|(name, value)| Some((name.into(), value?.into())))
        .collect::<Vec<_>>();
    installs::readme_under_wine(&cargo, &[variables, exports].concat())
}

/// What starts a program under Wine. Debian's Wine 8 does not reserve the address 0x7ffe0000, which it needs. Linux puts the heap
/// there in about one process of 8,000, and that process fails to start, with error 1359. So addresses are not randomised, unless a
/// container forbids that.
fn wine_words() -> &'static [&'static str] {
    let probe = Command::new("setarch").args(["-R", "true"]).output();
    if probe.is_ok_and(|tried| tried.status.success()) {
        &["setarch", "-R", "wine"]
    } else {
        &["wine"]
    }
}

/// Installs Wine and MinGW, makes a Windows folder for Wine, and returns the variables that select it.
fn wine() -> Result<Vec<(OsString, OsString)>, String> {
    needs::install_wine()?;
    let prefix = process::root().join("target/programs/wine");
    let variables: Vec<(OsString, OsString)> = vec![
        ("WINEPREFIX".into(), prefix.clone().into()),
        // Wine would offer to download .NET and a browser.
        ("WINEDLLOVERRIDES".into(), "mscoree,mshtml=".into()),
        ("WINEDEBUG".into(), "-all".into()),
    ];
    let mut first_start = Command::new("env");
    process::run(
        first_start.args(wine_words()).args(["cmd", "/c", "exit"]).envs(variables.clone()),
    )?;
    let mut compile = Command::new("x86_64-w64-mingw32-gcc");
    compile.args(["-shared", "-Wall", "-Wextra", "-Werror"]).arg(source("bcryptprimitives.c"));
    let library = prefix.join("drive_c/windows/system32/bcryptprimitives.dll");
    process::run(compile.args(["-ladvapi32", "-o"]).arg(library)).map(|()| variables)
}

/// The program that runs another one beside a Redis and a PostgreSQL.
fn with_servers() -> Result<PathBuf, String> {
    let build = "build --locked --target-dir target -p cerrojo-testbed --example with_servers";
    process::run(&mut process::cargo(build))?;
    Ok(process::root().join("target/debug/examples/with_servers"))
}

/// Other flags rebuild every crate, so these builds have a folder of their own.
fn with_the_switch(words: &str) -> Command {
    let mut cargo = process::cargo(words);
    cargo.env("RUSTFLAGS", POSIX).env("CARGO_TARGET_DIR", build_folder().join("posix"));
    cargo
}

fn target_options() -> String {
    format!("{OLDER_RUST} -Zbuild-std=std,panic_unwind --target {FOR_WINE}")
}

fn for_wine(words: &str) -> Result<Command, String> {
    let mut cargo = other_cargo(&[], &format!("{words} {}", target_options()))?;
    let runner = format!("CARGO_TARGET_{}_RUNNER", FOR_WINE.replace('-', "_").to_uppercase());
    cargo
        .env("RUSTC_BOOTSTRAP", "1")
        .env("CARGO_PROFILE_DEV_DEBUG", "false")
        .env(runner, wine_words().join(" "));
    Ok(cargo)
}

/// The cargo of conda-forge, started by the words `before`.
fn other_cargo(before: &[&str], words: &str) -> Result<Command, String> {
    conda::RUST.ensure()?;
    let inherited = env::var_os("PATH").unwrap_or_default();
    let folders = [conda::RUST.programs()].into_iter().chain(env::split_paths(&inherited));
    let path = env::join_paths(folders).map_err(|error| error.to_string())?;
    // `env` searches the new PATH.
    let mut cargo = process::without_cargo_variables("env");
    cargo.args(before).arg("cargo").args(words.split_whitespace()).current_dir(process::root());
    cargo.env("PATH", path).env_remove("CARGO").env("CARGO_TARGET_DIR", build_folder());
    Ok(cargo)
}

fn build_folder() -> PathBuf {
    process::root().join("target/systems")
}

fn source(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/systems").join(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn real_machines_run_the_same_tests() {
        let read = |file| crate::files::read(&process::root().join(file)).unwrap();
        let alias = format!("test-portable = \"test {CRATES} {TESTS}\"");
        assert!(read(".cargo/config.toml").contains(&alias));
        let workflow = read(".github/workflows/systems.yml");
        assert!(workflow.contains("cargo test-portable"));
        assert!(workflow.contains(installs::first_command().unwrap().as_str()));
    }
}
