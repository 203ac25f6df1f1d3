//! The real program on each store that has a server. The tests in `suite` run on all of them.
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

mod etcd;
mod kubernetes;
mod mysql;
mod postgres;
mod redis;
mod suite;
#[path = "../cli/world.rs"]
#[allow(dead_code, reason = "each test target uses a part")]
mod world;
mod zookeeper;

use std::process::ExitCode;

use libtest_mimic::{Arguments, Trial};

use self::{suite::queue, world::World};

const THREADS: usize = 8;

fn main() -> ExitCode {
    let stores = [
        kubernetes::tests(),
        zookeeper::tests(),
        mysql::tests(),
        postgres::tests(),
        etcd::tests(),
        redis::tests(),
        local(),
        bucket(),
    ];
    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert(THREADS);
    libtest_mimic::run(&arguments, stores.into_iter().flatten().collect()).exit_code()
}

/// The embedded store has the tests that need no server.
fn local() -> Vec<Trial> {
    let test = |name: &str, proof: fn(&World)| {
        Trial::test(format!("local::{name}"), move || {
            proof(&World::new());
            Ok(())
        })
    };
    vec![
        test("dead_waiters_leave_whatever_their_ttl", queue::dead_waiters_leave),
        test("an_operator_sees_and_removes_waiters", queue::waiters_are_seen_and_removed),
        test("a_refusal_names_an_ended_job_and_a_set", queue::a_refusal_names_its_reason),
    ]
}

/// A bucket in a folder has the tests of its queue.
fn bucket() -> Vec<Trial> {
    let test = |name: &str, proof: fn(&World)| {
        Trial::test(format!("bucket::{name}"), move || {
            let folder = tempfile::tempdir()?;
            let world = World::on(format!("file://{}?poll_ms=100", folder.path().display()));
            world.run(&["store", "init"]).assert_code(0);
            proof(&world);
            Ok(())
        })
    };
    vec![
        test("dead_waiters_are_evicted_by_those_whom_they_block", queue::dead_waiters_are_evicted),
        test("an_operator_sees_and_removes_waiters", queue::waiters_are_seen_and_removed),
        test("a_refusal_names_an_ended_job_and_a_set", queue::a_refusal_names_its_reason),
    ]
}
