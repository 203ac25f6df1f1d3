//! The probes of `lead`.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use super::{Store, Tests};
use crate::world::{Running, World, eventually, objects, stay};

pub(crate) const TESTS: Tests =
    &[("probes_tell_the_leader_the_standby_and_an_outage", probes_tell_the_role)];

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
