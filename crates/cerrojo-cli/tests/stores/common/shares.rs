//! Several holders of one name, several names of one run, and leaders.

use rustix::process::Signal;

use super::{Store, Tests, as_owner};
use crate::world::{answer, eventually};

pub(crate) const TESTS: Tests = &[
    ("shares_are_taken_listed_and_broken", shares_are_taken_listed_and_broken),
    ("shares_and_names_are_given_back_by_the_guardian", a_killed_runner_of_several_names),
    ("a_candidate_outlasts_an_outage", a_candidate_outlasts_an_outage),
];

fn shares_are_taken_listed_and_broken(store: &dyn Store) {
    let site = store.site();
    let world = site.world();
    let writer = answer(&world.run(&["acquire", "x"]));
    as_owner(world, &writer, &["downgrade", "x"]).assert_code(0);
    let reader = answer(&world.run(&["acquire", "x", "--shared", "-n"]));
    world.run(&["acquire", "y", "--permits", "3/4"]).assert_code(0);
    assert_eq!(world.attempt(&["y", "--permits", "2/4"]), 75);
    let listed = world.objects(&["ls"]);
    let shares: Vec<_> = listed.iter().map(|holder| &holder["share"]).collect();
    assert_eq!(shares, ["shared", "shared", "3/4"]);
    let id = &writer["owner"].as_str().unwrap()[..8];
    world.run(&["break", "x", "--holder", id, "--yes", "--now"]).assert_code(0);
    assert_eq!(answer(&as_owner(world, &reader, &["renew", "x"]))["share"], "shared");
    assert_eq!(world.attempt(&["x"]), 75);
    as_owner(world, &reader, &["release", "x"]).assert_code(0);
    assert_eq!(world.attempt(&["x"]), 0);
}

/// Nobody enters by the end of such a TTL.
fn a_killed_runner_of_several_names(store: &dyn Store) {
    let site = store.site();
    let world = site.world();
    let runner = world.enter("in", &["--shared", "-a", "x", "-a", "y", "--ttl", "10m"]);
    runner.signal(Signal::KILL);
    world.run_script(&["-a", "y", "-a", "x"], "true").assert_code(0);
}

fn a_candidate_outlasts_an_outage(store: &dyn Store) {
    let site = store.alone();
    let world = site.world();
    let script = "trap 'touch ended; exit' TERM; if [ -e ended ]; then exit 7; fi; touch leads; \
                  while [ -e leads ]; do sleep 0.02; done";
    let candidate = world.start(&["lead", "x", "--ttl", "4s", "-c", script]);
    world.await_file("leads");
    site.server().freeze().unwrap();
    eventually("the term ends", || world.path("ended").exists());
    site.server().thaw().unwrap();
    candidate.finish().assert_code(7);
}
