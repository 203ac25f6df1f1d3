//! The real binary on etcd: one private server for all trials that break nothing, with a place for each, and a user who has a password.
#![allow(
    clippy::disallowed_methods,
    reason = "a test that watches other processes polls, and its own clock decides nothing"
)]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests"
)]
#![cfg(target_os = "linux")]

mod leaders;
#[path = "../served/mod.rs"]
mod served;
mod servers;
#[path = "../served/sessions.rs"]
mod sessions;
#[path = "../cli/world.rs"]
#[allow(dead_code, reason = "each test target uses a part")]
mod world;

use std::process::ExitCode;

fn main() -> ExitCode {
    served::run("etcd", &[served::fenced::TRIALS, sessions::TRIALS, leaders::TRIALS])
}
