//! The files in examples/server and deploy work with the real server.
//!
//! systemd, Docker, Kubernetes and Grafana do not run here. The tests start the commands that they would start.
#![allow(clippy::disallowed_methods, reason = "a test that watches other processes polls")]
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]
#![cfg(target_os = "linux")]

mod deployment;
mod examples;
mod monitoring;
mod support;

use std::process::ExitCode;

use libtest_mimic::Arguments;

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    // Most tests wait for a renewal.
    arguments.test_threads.get_or_insert(64);
    let tests = [examples::tests(), deployment::tests(), monitoring::tests()];
    libtest_mimic::run(&arguments, tests.into_iter().flatten().collect()).exit_code()
}
