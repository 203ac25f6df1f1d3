//! The real program on each store that has a server. The tests in `common` run on all of them.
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

mod common;
mod etcd;
mod postgres;
mod redis;
#[path = "../cli/world.rs"]
#[allow(dead_code, reason = "each test target uses a part")]
mod world;
mod zookeeper;

use std::process::ExitCode;

use libtest_mimic::Arguments;

const THREADS: usize = 8;

fn main() -> ExitCode {
    let stores = [zookeeper::trials(), postgres::trials(), etcd::trials(), redis::trials()];
    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert(THREADS);
    libtest_mimic::run(&arguments, stores.into_iter().flatten().collect()).exit_code()
}
