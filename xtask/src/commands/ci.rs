//! `cargo xtask ci`

mod features;

use std::process::Command;

use super::{beside, installs, licenses, wire};
use crate::{
    dist::idle::IdleBuild,
    installs::readme,
    needs,
    process::{Outcome, cargo, output, run as run_command},
    steps::Steps,
};

const EVERYTHING: &str = "--workspace --all-features";
const LIBRARY: &str = "-p cerrojo --no-default-features";

/// Every gate, the quick ones first.
pub(crate) fn run(_: &[String]) -> Outcome {
    needs::install()?;
    let mut release = IdleBuild::start();
    Steps::default()
        .step("formatting", || run_command(&mut cargo("fmt --all --check")))
        .step("README names the test command", || readme::names("cargo xtask test"))
        .step("generated code", wire::is_unchanged_or_up_to_date)
        .step("licenses of dependencies", licenses::are_allowed)
        .step("versions beside other crates", beside::resolves)
        .step("clippy, all features", || clippy(EVERYTHING))
        .step("clippy, each feature alone", each_feature_on_shared_dependencies)
        .step("clippy, no feature", || clippy(LIBRARY))
        .step("the oldest SQLite", beside::compiles)
        .step("documentation", documentation)
        .step("README: cargo xtask test", || run_command(&mut cargo("xtask test")))
        .step("the rest of the release build", || release.finish())
        .step("the ways to install", || installs::run(&["--short".to_owned()]))
        .finish()
}

/// The gates of which [`run`] has only a short form.
pub(crate) fn long_forms() -> Outcome {
    wire::is_up_to_date()?;
    let alone = |feature: &String| clippy(&format!("{LIBRARY} --features {feature}"));
    features::names()?.iter().try_for_each(alone)
}

/// Cargo finds everything linted already, and only says where its files are.
fn each_feature_on_shared_dependencies() -> Outcome {
    let mut listing = clippy_command(&format!("{EVERYTHING} --message-format json"));
    features::lint_each(&output(&mut listing)?)
}

fn clippy(what: &str) -> Outcome {
    run_command(&mut clippy_command(what))
}

fn clippy_command(what: &str) -> Command {
    cargo(&format!("clippy --all-targets {what} -- -D warnings"))
}

/// With an example, cargo gives the dependencies the features that clippy has checked them with, and reuses them.
fn documentation() -> Outcome {
    let targets = "--lib --bin xtask --example fenced_write";
    let mut doc = cargo(&format!("doc {EVERYTHING} --no-deps {targets}"));
    run_command(doc.env("RUSTDOCFLAGS", "-D warnings"))
}
