//! Several holders of one name, several names of one run, and leaders with their probes.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use rustix::process::Signal;

use super::{Store, Tests, as_owner};
use crate::world::{Running, World, answer, eventually, objects, stay};

pub(crate) const TESTS: Tests = &[
    ("shares_are_taken_listed_and_broken", shares_are_taken_listed_and_broken),
    ("shares_and_names_are_released_by_the_guardian", a_killed_runner_of_several_names),
    ("a_candidate_outlasts_an_outage", a_candidate_outlasts_an_outage),
    ("probes_tell_the_leader_the_standby_and_an_outage", probes_tell_the_role),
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

/// The TTL is so long that only a release lets the next run enter.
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

/// A candidate, and the address of its probes.
fn candidate(world: &World, tag: &str) -> (Running, String) {
    let running = world.start(&[
        "lead",
        "x",
        "--json",
        "--ttl",
        "4s",
        "--probes",
        "127.0.0.1:0",
        "-c",
        &stay(tag),
    ]);
    eventually("it listens", || !objects(&running.said()).is_empty());
    let url = objects(&running.said())[0]["probes"]["url"].as_str().unwrap().to_owned();
    (running, url.replace("http://", ""))
}

/// The probes that answer 200. The others must answer 503.
fn passing(address: &str) -> String {
    let passes = |path: &&str| {
        let (mut stream, mut answer) = (TcpStream::connect(address).unwrap(), String::new());
        write!(stream, "GET /{path} HTTP/1.1\r\nHost: pod\r\n\r\n").unwrap();
        stream.read_to_string(&mut answer).unwrap();
        assert!(
            answer.starts_with("HTTP/1.1 200") || answer.starts_with("HTTP/1.1 503"),
            "{answer}"
        );
        answer.starts_with("HTTP/1.1 200")
    };
    ["leader", "standby", "readyz", "healthz"]
        .into_iter()
        .filter(passes)
        .collect::<Vec<_>>()
        .join(" ")
}

fn probes_tell_the_role(store: &dyn Store) {
    let site = store.alone();
    let world = site.world();
    let (_one, one) = candidate(world, "one");
    world.await_file("one");
    let (_two, two) = candidate(world, "two");
    assert_eq!(passing(&one), "leader readyz healthz");
    eventually("it stands by", || passing(&two) == "standby readyz healthz");
    site.server().freeze().unwrap();
    for address in [&one, &two] {
        eventually("it is cut off", || passing(address) == "healthz");
    }
    site.server().thaw().unwrap();
    let roles = || [&one, &two].map(|address| passing(address));
    eventually("one leads again", || {
        roles().iter().all(|role| role.contains("readyz"))
            && roles().concat().matches("leader").count() == 1
    });
}
