//! `cargo xtask ci`

use super::{beside, installs, licenses, wire};
use crate::{
    dist::idle::IdleBuild,
    installs::readme,
    needs,
    process::{Outcome, cargo, run as run_command},
    steps::Steps,
};

const DENY_WARNINGS: &str = "-- -D warnings";

/// Every gate, the quick ones first.
pub(crate) fn run(_: &[String]) -> Outcome {
    needs::install()?;
    let mut release = IdleBuild::start();
    Steps::default()
        .step("formatting", || run_command(&mut cargo("fmt --all --check")))
        .step("README names the test command", || readme::names("cargo xtask test"))
        .step("generated code", wire::is_up_to_date)
        .step("licenses of dependencies", licenses::are_allowed)
        .step("versions beside other crates", beside::resolves)
        .step("clippy, all features", || clippy("--workspace --all-features"))
        .step("clippy, no feature", || clippy("-p cerrojo --no-default-features"))
        .step("clippy, feature local", || clippy_with("local"))
        .step("clippy, feature etcd", || clippy_with("etcd"))
        .step("clippy, feature postgres", || clippy_with("postgres"))
        .step("clippy, feature redis", || clippy_with("redis"))
        .step("clippy, feature zookeeper", || clippy_with("zookeeper"))
        .step("clippy, feature zookeeper-tls", || clippy_with("zookeeper-tls"))
        .step("clippy, feature blocking", || clippy_with("blocking"))
        .step("clippy, feature record", || clippy_with("record"))
        .step("clippy, feature conformance", || clippy_with("conformance"))
        .step("the oldest SQLite", beside::compiles)
        .step("documentation", documentation)
        .step("README: cargo xtask test", || run_command(&mut cargo("xtask test")))
        .step("the rest of the release build", || release.finish())
        .step("the ways to install", || installs::run(&["--short".to_owned()]))
        .finish()
}

fn clippy_with(feature: &str) -> Outcome {
    clippy(&format!("-p cerrojo --no-default-features --features {feature}"))
}

fn clippy(what: &str) -> Outcome {
    run_command(&mut cargo(&format!("clippy --all-targets {what} {DENY_WARNINGS}")))
}

fn documentation() -> Outcome {
    let mut doc = cargo("doc --workspace --no-deps --all-features");
    run_command(doc.env("RUSTDOCFLAGS", "-D warnings"))
}
