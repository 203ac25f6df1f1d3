//! Waiters: those that are gone, and what an operator sees of the others. They need only a world, so Redlock and `local` run them too.

use std::{
    fs::File,
    path::Path,
    time::{Duration, Instant},
};

use rustix::process::{Signal, WaitId, WaitIdOptions, waitid};
use serde_json::Value;

use super::Tests;
use crate::world::{Running, World, answer, eventually};

pub(crate) const TESTS: Tests = &[
    // Proves: dead-waiters
    ("dead_waiters_leave_whatever_their_ttl", |store| dead_waiters_leave(store.site().world())),
    // Proves: reasons
    ("an_operator_sees_and_removes_waiters", |store| {
        waiters_are_seen_and_removed(store.site().world());
    }),
    // Proves: reasons
    ("a_refusal_names_an_ended_job_and_a_set", |store| {
        a_refusal_names_its_reason(store.site().world());
    }),
];

/// Shorter than the TTL of the dead waiters, and than the 30 s for which earlier releases kept their places.
const WAIT: &str = "20s";
/// After so long a silence, no store keeps a place.
const PLACE_ENDED: Duration = Duration::from_millis(6_500);

fn queue(world: &World, name: &str) -> Vec<Value> {
    world.objects(&["show", name])[0]["waiters"].as_array().unwrap().clone()
}

/// Ready once the run is the last of `place` waiters.
fn waiter(world: &World, (label, place): (&str, usize), options: &[&str]) -> Running {
    let running = world.queue(label, &[&["--label", label, "--ttl", "10m"], options].concat());
    eventually(label, || {
        queue(world, options[0]).get(place - 1).is_some_and(|waiter| waiter["label"] == label)
    });
    running
}

/// Stops a waiter. Inside a transaction of `local` it would block all others, so the test holds that store's file lock
/// (the file `turn`) until the waiter has stopped.
fn freeze(world: &World, waiter: &Running) {
    let folder = world.store().strip_prefix("local:");
    let file_lock = folder.map(|folder| File::open(Path::new(folder).join("turn")).unwrap());
    if let Some(file_lock) = &file_lock {
        file_lock.lock().unwrap();
    }
    waiter.signal(Signal::STOP);
    waitid(WaitId::Pid(waiter.pid()), WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT).unwrap();
    // A child that another test is starting may have a copy of the descriptor.
    if let Some(file_lock) = file_lock {
        file_lock.unlock().unwrap();
    }
}

pub(crate) fn dead_waiters_leave(world: &World) {
    let _readers =
        ["killed", "stopped"].map(|name| world.enter(name, &[name, "-s", "--ttl", "10m"]));
    waiter(world, ("dead", 1), &["killed"]).signal(Signal::KILL);
    let stopped = waiter(world, ("frozen", 1), &["stopped"]);
    let _holder = world.enter("busy", &["busy", "--ttl", "10m"]);
    let (late, _next) =
        (waiter(world, ("late", 1), &["busy"]), waiter(world, ("next", 2), &["busy"]));
    freeze(world, &late);
    freeze(world, &stopped);
    let since = Instant::now();
    let readers =
        ["killed", "stopped"].map(|name| world.start_script(&[name, "-s", "-w", WAIT], "true"));
    let readers = readers.map(Running::finish);
    stopped.signal(Signal::CONT);
    // Nobody needs the place of `late` meanwhile, and no listing shows when `local` removes it. So the test sleeps.
    std::thread::sleep(PLACE_ENDED.saturating_sub(since.elapsed()));
    eventually("its place ends", || queue(world, "busy").len() == 1);
    late.signal(Signal::CONT);
    eventually("it is at the back", || {
        queue(world, "busy").get(1).is_some_and(|last| last["label"] == "late")
    });
    readers.iter().for_each(|reader| reader.assert_code(0));
    eventually("it joins again", || queue(world, "stopped").len() == 1);
    std::fs::remove_file(world.path("stopped")).unwrap();
    world.await_file("frozen");
    world.leave("frozen", stopped);
}

/// The waiters of a bucket, of Kubernetes and of MySQL send no heartbeats. A place ends only when it is in somebody's way.
pub(crate) fn dead_waiters_are_evicted(world: &World) {
    let _readers =
        ["killed", "stopped"].map(|name| world.enter(name, &[name, "-s", "--ttl", "10m"]));
    waiter(world, ("dead", 1), &["killed"]).signal(Signal::KILL);
    let stopped = waiter(world, ("frozen", 1), &["stopped"]);
    let holder = world.enter("busy", &["busy", "--ttl", "10m"]);
    let (late, next) =
        (waiter(world, ("late", 1), &["busy"]), waiter(world, ("next", 2), &["busy"]));
    freeze(world, &late);
    freeze(world, &stopped);
    world.leave("busy", holder);
    let readers =
        ["killed", "stopped"].map(|name| world.start_script(&[name, "-s", "-w", WAIT], "true"));
    let readers = readers.map(Running::finish);
    stopped.signal(Signal::CONT);
    world.await_file("next");
    late.signal(Signal::CONT);
    readers.iter().for_each(|reader| reader.assert_code(0));
    assert_eq!(queue(world, "killed").len(), 0);
    for name in ["stopped", "busy"] {
        eventually("it joins again", || queue(world, name).len() == 1);
    }
    assert!(!world.path("late").exists() && !world.path("frozen").exists());
    world.leave("next", next);
    std::fs::remove_file(world.path("stopped")).unwrap();
    for (tag, waiter) in [("late", late), ("frozen", stopped)] {
        world.await_file(tag);
        world.leave(tag, waiter);
    }
}

pub(crate) fn waiters_are_seen_and_removed(world: &World) {
    let _reader = world.enter("first", &["x", "-s", "--ttl", "10m"]);
    let writer = waiter(world, ("deploy-4f2a", 1), &["x"]);
    let reader = waiter(world, ("second", 2), &["x", "-s"]);
    let waiters = queue(world, "x");
    assert_eq!(
        waiters.iter().map(|waiter| &waiter["share"]).collect::<Vec<_>>(),
        ["exclusive", "shared"]
    );
    assert!(
        waiters[0]["waited_for_ms"].is_u64() && waiters[0]["pid"] == writer.id(),
        "{waiters:?}"
    );
    assert_eq!(world.objects(&["ls"])[0]["waiting"], 2);
    let id = waiters[0]["id"].as_str().unwrap();
    let refused = world.run(&["run", "x", "-s", "-n", "--", "true"]);
    assert!(
        refused.stderr.contains("(deploy-4f2a) wants it alone") && refused.stderr.contains(id),
        "{refused:?}"
    );
    eventually("the reader says why", || reader.said().contains("(deploy-4f2a) wants it alone"));
    assert!(reader.said().contains("place 2 of 2"), "{}", reader.said());

    let mistaken = world.run(&["break", "x", "--holder", id, "--yes"]);
    assert!(mistaken.code() == 1 && mistaken.stdout.contains("--waiter"), "{mistaken:?}");
    let removal = world.run(&["--json", "break", "x", "--waiter", id, "--yes"]);
    assert!(answer(&removal)["waiter"]["id"] == id && removal.stderr.is_empty(), "{removal:?}");
    let writer = writer.finish();
    assert!(writer.code() == 75 && writer.stderr.contains("an operator has removed"), "{writer:?}");
    world.await_file("second");
    world.run(&["break", "x", "--waiter", id, "--yes"]).assert_code(1);
    world.leave("second", reader);
}

pub(crate) fn a_refusal_names_its_reason(world: &World) {
    let refusal = |name| world.run(&["run", name, "-n", "--", "true"]).stderr;
    world
        .run(&["run", "job", "--hold-at-least", "1m", "--label", "nightly", "--", "true"])
        .assert_code(0);
    let said = refusal("job");
    assert!(
        said.contains("(nightly)")
            && said.contains("its job has ended, and it keeps the lock until"),
        "{said}"
    );
    let holder = world.enter("b", &["b"]);
    let set = world.queue("set", &["-a", "a", "-a", "b"]);
    eventually("the set tells", || world.objects(&["show", "a"])[0]["awaits"] == "b");
    assert!(refusal("a").contains("it also needs `b`, and waits for that"), "{}", refusal("a"));
    world.leave("b", holder);
    world.await_file("set");
    assert!(!refusal("a").contains("also needs"), "{}", refusal("a"));
    world.leave("set", set);
}
