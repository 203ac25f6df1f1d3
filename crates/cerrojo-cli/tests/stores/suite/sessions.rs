//! Stores with sessions: a program's sessions end with the program.

use rustix::process::Signal;

use super::{Store, Tests, minimum_hold::behind_a_proxy, round_trips::assert_job_starts_after};
use crate::world::{answer, eventually};

pub(crate) const TESTS: Tests = &[
    ("nothing_is_left_when_a_program_has_ended", nothing_is_left_when_a_program_has_ended),
    ("the_ttl_that_is_told_is_the_one_that_was_granted", the_ttl_that_is_told),
    ("a_run_starts_its_job_after_few_round_trips", round_trips_of_a_run),
];

/// With this TTL a leftover would be visible for an hour.
fn nothing_is_left_when_a_program_has_ended(store: &dyn Store) {
    let site = store.alone();
    let world = site.world();
    let before = site.sessions();
    let check = |what: &str| assert_eq!(site.sessions(), before, "after {what}");
    world.run(&["run", "x", "--ttl", "1h", "--", "true"]).assert_code(0);
    check("a command");
    world.run(&["run", "x", "--ttl", "1h", "--", "./absent"]).assert_code(127);
    check("a command that was not found");
    let holder = world.start(&["run", "x", "--ttl", "1h"]);
    eventually("it holds", || !holder.told().is_empty());
    world.run(&["run", "x", "--ttl", "1h", "-w", "100ms", "--", "true"]).assert_code(75);
    let waiter = world.start(&["run", "x", "--ttl", "1h", "--", "true"]);
    eventually("it waits", || !waiter.said().is_empty());
    waiter.signal(Signal::TERM);
    waiter.finish().assert_code(143);
    world.run(&["ls"]).assert_code(0);
    holder.signal(Signal::TERM);
    holder.finish().assert_code(0);
    check("a holder, and those who waited for it");
}

/// One of them is the login. ZooKeeper's driver also awaits a ping.
fn round_trips_of_a_run(store: &dyn Store) {
    let expected = if store.facts().name == "zookeeper" { 6 } else { 5 };
    let site = store.site();
    site.world().run(&["store", "init"]).assert_code(0);
    let (path, world) = behind_a_proxy(&*site);
    assert_job_starts_after(expected, &path, &world);
}

fn the_ttl_that_is_told(store: &dyn Store) {
    let site = store.site();
    // On a busy machine, such a short lease may be lost before the grant arrives.
    let mut tries = (0..20).map(|_| site.world().run(&["acquire", "x", "--ttl", "10ms"]));
    let told = answer(&tries.find(|run| run.code() == 0).unwrap());
    let ttl_ms = told["ttl_ms"].as_u64().unwrap();
    assert!(ttl_ms >= 1_000, "no server grants less: {told}");
    assert!(told["valid_for_ms"].as_u64().unwrap() <= ttl_ms, "{told}");
}
