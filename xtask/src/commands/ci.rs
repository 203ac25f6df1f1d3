//! `cargo xtask ci`

use std::process::{Command, Stdio};

use super::{beside, licenses, wire};
use crate::{
    process::{Outcome, cargo, root, run as run_command},
    readme, released,
    steps::Steps,
};

const DENY_WARNINGS: &str = "-- -D warnings";

/// Every gate, the quick ones first.
pub(crate) fn run(_: &[String]) -> Outcome {
    Steps::default()
        .step("formatting", || run_command(&mut cargo("fmt --all --check")))
        .step("README names the commands below", readme::names_the_commands)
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
        .step("clippy, feature conformance", || clippy_with("conformance"))
        .step("the oldest SQLite", beside::compiles)
        .step("packages", || released::packages("--no-verify"))
        .step("documentation", documentation)
        .step("README: the program", readme::example_runs)
        .step("README: cargo xtask test", test_and_build)
        // It prints little, so what passed only when it was tried again still stands near the end.
        .step("README: the first command", readme::first_command_runs)
        .finish()
}

/// The program of the first command is built during the tests, whenever a core is idle.
fn test_and_build() -> Outcome {
    let build = cargo("build --release -p cerrojo-cli");
    let mut idle = Command::new("chrt");
    idle.args(["--idle", "0"]).arg(build.get_program()).args(build.get_args());
    // With other variables than the first command has, that command would build the program again.
    for (name, _) in build.get_envs().filter(|(_, value)| value.is_none()) {
        idle.env_remove(name);
    }
    let building = idle.current_dir(root()).stderr(Stdio::null()).spawn();
    let tested = run_command(&mut cargo("xtask test"));
    // The first command builds what is still missing, and tells what has failed.
    if let Ok(mut building) = building {
        drop(building.wait());
    }
    tested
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
