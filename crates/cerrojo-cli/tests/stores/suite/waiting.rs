//! Runs that wait: for each other, in order, and for a server that is away.

use std::fs;

use super::{Store, Tests, as_owner};
use crate::world::{Running, answer, eventually, is_gone};

pub(crate) const TESTS: Tests = &[
    ("a_wait_covers_a_server_that_starts_late", a_server_that_starts_late),
    ("a_wait_goes_on_while_the_server_is_restarted", a_server_that_is_restarted),
    ("runs_that_count_lose_nothing", runs_that_count_lose_nothing),
    ("runs_wait_in_the_order_in_which_they_came", runs_wait_in_the_order_in_which_they_came),
    ("a_refusal_names_the_holder", a_refusal_names_the_holder),
    ("a_wait_that_is_given_up_leaves_no_place", a_wait_that_is_given_up_leaves_no_place),
];

fn a_server_that_starts_late(store: &dyn Store) {
    let site = store.alone();
    site.server().kill().unwrap();
    let world = site.world();
    let own = std::process::id().to_string();
    let run = world.start(&["run", "x", "--wait", "50s", "--", "true"]);
    let without_limit = world.start(&["run", "y", "--", "true"]);
    let kept = world.start(&["acquire", "z", "--wait", "50s", "--pid", &own]);
    let all = [&run, &without_limit, &kept];
    for waiter in all {
        eventually("it says why it waits", || !waiter.said().is_empty());
    }
    site.server().restart().unwrap();
    for waiter in [run, without_limit] {
        let run = waiter.finish();
        run.assert_code(0);
        assert_eq!(run.stderr.lines().count(), 1, "{run:?}");
        assert!(run.stderr.contains("cannot be reached yet"), "{run:?}");
        assert_eq!(run.stderr.matches(store.facts().not_there).count(), 1, "said once: {run:?}");
        assert!(!run.stderr.contains(site.password()), "{run:?}");
    }
    let kept = answer(&kept.finish());
    as_owner(world, &kept, &["release", "z"]).assert_code(0);
    let background_holder = kept["keeper_pid"].to_string().parse().unwrap();
    eventually("the background holder ends", || is_gone(background_holder));
}

fn a_server_that_is_restarted(store: &dyn Store) {
    let site = store.alone();
    let holder = answer(&site.world().run(&["acquire", "x", "--ttl", "10m"]));
    let waiter = site.world().start(&["run", "x", "--wait", "50s", "--", "true"]);
    eventually("it waits", || waiter.said().contains("waiting for"));
    site.server().kill().unwrap();
    site.server().restart().unwrap();
    // Not every server keeps the lock through a restart.
    let released = as_owner(site.world(), &holder, &["release", "x"]);
    assert!([0, 79].contains(&released.code()), "{released:?}");
    waiter.finish().assert_code(0);
}

fn runs_that_count_lose_nothing(store: &dyn Store) {
    let site = store.site();
    let world = site.world();
    fs::write(world.path("count"), "0").unwrap();
    let script = "n=$(cat count); sleep 0.01; echo $((n + 1)) > count";
    let runs: Vec<Running> = (0..12).map(|_| world.start_script(&["x"], script)).collect();
    runs.into_iter().for_each(|run| run.finish().assert_code(0));
    assert_eq!(world.read("count").trim(), "12");
}

fn runs_wait_in_the_order_in_which_they_came(store: &dyn Store) {
    let site = store.site();
    let holder = site.world().hold("x");
    let waiters: Vec<Running> = (1..=4)
        .map(|place| {
            let waiter = site.world().start_script(&["x"], &format!("echo {place} >> order"));
            eventually("a place in the queue", || site.queue_length() == place.to_string());
            waiter
        })
        .collect();
    site.world().let_go();
    holder.finish().assert_code(0);
    waiters.into_iter().for_each(|waiter| waiter.finish().assert_code(0));
    assert_eq!(site.world().read("order"), "1\n2\n3\n4\n");
}

fn a_refusal_names_the_holder(store: &dyn Store) {
    let site = store.site();
    let world = site.world();
    let holder = world.hold("x");
    let refused = world.run_script(&["x", "-n"], "true");
    refused.assert_code(75);
    assert!(refused.stderr.contains(&format!("pid {}", holder.id())), "{refused:?}");
}

/// One wait ends by its deadline, and one by a signal.
fn a_wait_that_is_given_up_leaves_no_place(store: &dyn Store) {
    let site = store.site();
    let _holder = site.world().hold("x");
    site.world().run_script(&["x", "-w", "300ms"], "true").assert_code(75);
    let waiter = site.world().start_script(&["x"], "true");
    eventually("a place in the queue", || site.queue_length() == "1");
    waiter.signal(rustix::process::Signal::TERM);
    waiter.finish().assert_code(143);
    assert_eq!(site.queue_length(), "0");
}
