//! What many clients cost in memory. The long form has 10,000, each on a connection of its own.
#![allow(clippy::print_stdout, reason = "the figures are for the manual")]

use std::fs;

use cerrojo_tests::{lock_server::LockServer, rounds};
use libtest_mimic::Trial;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;

use crate::support::{Client, Connection, launch, test};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test(waiting_requests_cost_under_20_kb_each),
        test(a_listener_that_does_not_read_is_dropped),
    ]
}

fn capped() -> (LockServer, Client) {
    let server = launch(&[]).memory_cap(512).env("TOKIO_WORKER_THREADS", "2").start().unwrap();
    let client = Client::of(&server);
    (server, client)
}

fn resident_bytes(server: &LockServer, field: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
    line.trim_end_matches("kB").trim().parse::<u64>().unwrap() * 1024
}

/// One crowd after the other, because two would need too many open files.
fn waiting_requests_cost_under_20_kb_each() {
    let most = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: most, maximum: most }).unwrap();
    for locks in [1, 100] {
        measure(rounds(3_000, 10_000), locks);
    }
}

fn measure(count: u64, locks: u64) {
    let (server, client) = capped();
    let name = |number: u64| format!("job/{}", number % locks);
    let grants: Vec<_> = (0..locks).map(|number| client.take(&name(number))).collect();
    let ask = |number| client.begin("acquire", &json!({"name": name(number), "ttl": "10m"}));
    // The first waiters also bear the costs that come only once.
    let first = ask(0);
    client.await_places(&name(0), 1);
    let mut waiters: Vec<Connection> = vec![first];
    waiters.extend((1..100).map(ask));
    client.await_waiting(100);
    // Measure only data: pages of code come and go with timers and with the kernel's needs.
    let before = resident_bytes(&server, "RssAnon:");
    // Connect in steps that fit the kernel's queue of new connections.
    for start in (100..count).step_by(100) {
        waiters.extend((start..start + 100).map(ask));
        client.await_waiting(start + 100);
    }
    let after = resident_bytes(&server, "RssAnon:");
    let whole = resident_bytes(&server, "VmRSS:");
    let (each, megabytes) = (after.saturating_sub(before) / (count - 100), whole / 1_000_000);
    println!(
        "{count} waiting requests for {locks} locks: {megabytes} MB resident, {each} bytes each"
    );
    assert!(each < 20_000);
    // Check the size of the whole process too, but not in a debug build, whose code alone is about 30 MB.
    assert!(cfg!(debug_assertions) || whole < 200_000_000);

    client.renew(&grants[0]).ok();
    client.release(&grants[0]).ok();
    waiters[0].answer().ok();
    drop(waiters);
    client.await_waiting(0);
    client.await_metric("cerrojo_server_connections", &[], 1);
}

fn a_listener_that_does_not_read_is_dropped() {
    let server = launch(&["--store", "memory:"]).env("CERROJO_LOG", "warn").start().unwrap();
    let client = Client::of(&server);
    let mut events = client.events("");
    // Large events, so that few fill the buffers of the sockets.
    let (name, text) = ("\"".repeat(512), "\"".repeat(256));
    let acquire = json!({"name": name, "ttl": "10m", "host": text, "label": text}).to_string();
    let end = json!({"name": name, "now": true}).to_string();
    let cycle =
        [client.request("POST /v1/acquire", acquire), client.request("POST /v1/break", end)];
    let mut connection = client.connect();
    for request in cycle.iter().cycle().take(EVENTS) {
        connection.send(request).answer().ok();
    }
    events.await_end();
    assert!(events.seen.matches("data:").count() < EVENTS);
}

/// More than the server keeps for a listener (8,192), and than the sockets hold (about 2,000).
const EVENTS: usize = 13_000;
