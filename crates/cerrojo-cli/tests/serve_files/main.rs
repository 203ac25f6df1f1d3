//! The files in examples/server and deploy work with the real server.
//!
//! systemd, Docker, Kubernetes and Grafana do not run here. The trials start the commands that they would start.
#![allow(clippy::disallowed_methods, reason = "a test that watches other processes polls")]
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]
#![cfg(target_os = "linux")]

mod api;
mod deployment;
mod examples;
mod monitoring;
mod programs;
mod secrets;

use std::process::ExitCode;

use libtest_mimic::Arguments;

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    // Most trials wait for a renewal.
    arguments.test_threads.get_or_insert(64);
    let trials = [examples::trials(), deployment::trials(), monitoring::trials()];
    libtest_mimic::run(&arguments, trials.into_iter().flatten().collect()).exit_code()
}
