//! Waiting covers the way to the store.

use super::{Store, Tests, as_owner};
use crate::world::{answer, eventually, is_gone};

pub(crate) const TESTS: Tests = &[
    ("a_wait_covers_a_server_that_starts_late", a_server_that_starts_late),
    ("a_wait_goes_on_while_the_server_is_restarted", a_server_that_is_restarted),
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
    let keeper = kept["keeper_pid"].to_string().parse().unwrap();
    eventually("the keeper ends", || is_gone(keeper));
}

fn a_server_that_is_restarted(store: &dyn Store) {
    let site = store.alone();
    let holder = answer(&site.world().run(&["acquire", "x", "--ttl", "10m"]));
    let waiter = site.world().start(&["run", "x", "--wait", "50s", "--", "true"]);
    eventually("it waits", || waiter.said().contains("waiting for"));
    site.server().kill().unwrap();
    site.server().restart().unwrap();
    // Not every server remembers it.
    let released = as_owner(site.world(), &holder, &["release", "x"]);
    assert!([0, 79].contains(&released.code()), "{released:?}");
    waiter.finish().assert_code(0);
}
