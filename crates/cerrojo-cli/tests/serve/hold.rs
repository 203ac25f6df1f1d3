//! A lock that is held by a connection.

use std::time::{Duration, Instant};

use cerrojo_tests::LONG;
use libtest_mimic::Trial;
use serde_json::{Value, json};

use crate::support::{
    Namespace, OWNER, assert_fields, beside, logged, long, needing, serve, test, until,
};

pub(crate) fn tests() -> Vec<Trial> {
    let mut tests = long([
        test(a_hold_of_200_ttls_stays_valid_with_fresh_requests),
        needing(Namespace::PROGRAMS, a_machine_that_stops_answering_loses_its_lock),
    ]);
    tests.extend([
        test(the_server_renews_and_says_so),
        test(a_line_that_is_read_late_promises_no_more_than_the_lease_has),
        test(a_broken_hold_is_lost),
        test(a_hold_that_is_released_ends),
        test(an_earlier_break_does_not_end_a_new_hold),
        test(the_lock_is_free_when_the_client_goes),
        test(a_hold_waits_until_the_lock_is_free),
        test(a_named_owner_connects_again_on_any_server),
        test(a_named_owner_that_goes_is_no_longer_renewed),
    ]);
    tests
}

fn the_server_renews_and_says_so() {
    let (_server, client) = serve(&[]);
    let (mut hold, grant) = client.hold(&json!({"name": "x", "ttl": "15s"}));
    assert_fields(
        &grant,
        "event name owner share token store_id version ttl_ms valid_for_ms waited_ms",
    );
    let held = hold.expect("held");
    assert_fields(&held, "event name valid_for_ms waited_ms");
    assert!(held["name"] == "x" && held["valid_for_ms"].as_u64().unwrap() < 15_000);
    client.await_renewal("x");
    assert_eq!(client.look("x")["token"], grant["token"]);
}

/// The protocol's rule of time.
fn end_of(line: &Value, sent: Instant) -> Instant {
    let millis = |field: &str| Duration::from_millis(line[field].as_u64().unwrap());
    sent + millis("waited_ms") + millis("valid_for_ms")
}

/// The lines stay in the socket until the next holder has the lock.
// Proves: loss-on-time
fn a_line_that_is_read_late_promises_no_more_than_the_lease_has() {
    let (mut server, client) = serve(&[]);
    let (_other, second) = beside(&server);
    let sent = Instant::now();
    let (mut hold, grant) = client.hold(&json!({"name": "x", "ttl": "6s", "owner": OWNER}));
    client.await_renewal("x");
    client.await_renewal("x");
    assert!(server.terminate().unwrap().success());
    second.post("acquire", &json!({"name": "x"})).ok();
    let (taken, mut ends) = (Instant::now(), vec![end_of(&grant, sent)]);
    while let Some(line) = hold.line() {
        ends.push(end_of(&serde_json::from_str(&line).unwrap(), sent));
    }
    assert!(hold.seen.contains("held") && hold.seen.contains("reconnect"), "{}", hold.seen);
    assert!(ends.iter().all(|end| *end <= taken) && ends.last() > ends.first(), "{}", hold.seen);
}

/// Without fresh requests, the allowance for drift would take the whole validity after 100 TTLs.
// Proves: loss-on-time
fn a_hold_of_200_ttls_stays_valid_with_fresh_requests() {
    const TTL: Duration = Duration::from_secs(2);
    let (server, first) = serve(&[]);
    let (_other, second) = beside(&server);
    let (start, fields) = (Instant::now(), json!({"name": "x", "ttl": "2s", "owner": OWNER}));
    let (mut _earlier, grant) = first.hold(&fields);
    let mut valid_until = end_of(&grant, start);
    for client in [&first, &second, &second].into_iter().cycle() {
        let sent = Instant::now();
        let (mut hold, mut line) = client.hold(&fields);
        assert_eq!(line["token"], grant["token"]);
        while sent.elapsed() < TTL * 9 {
            assert!(Instant::now() < valid_until, "{}", hold.seen);
            valid_until = valid_until.max(end_of(&line, sent));
            line = hold.expect("held");
        }
        _earlier = hold;
        if start.elapsed() > TTL * 200 {
            return;
        }
    }
}

fn a_broken_hold_is_lost() {
    let (server, client) = serve(&[]);
    let (_other, second) = beside(&server);
    let (mut here, _) = client.hold(&json!({"name": "here", "ttl": "15s"}));
    let (mut there, _) = client.hold(&json!({"name": "there", "ttl": "15s"}));
    client.post("break", &json!({"name": "here", "now": true})).ok();
    second.post("break", &json!({"name": "there"})).ok();
    let next = client.take("here");
    for (hold, name) in [(&mut here, "here"), (&mut there, "there")] {
        assert_eq!(hold.expect("lost"), json!({"event": "lost", "name": name}));
        assert_eq!(hold.line(), None);
    }
    client.renew(&next).ok();
}

fn an_earlier_break_does_not_end_a_new_hold() {
    let (server, client) = serve(&[]);
    let (_other, second) = beside(&server);
    let fields = json!({"name": "x", "ttl": "10m", "owner": OWNER});
    client.post("acquire", &fields).ok();
    client.post("break", &json!({"name": "x"})).ok();
    second.post("break", &json!({"name": "x", "now": true})).ok();
    let (mut hold, _) = client.hold(&fields);
    assert!(hold.line().is_some_and(|line| line.contains(r#""event":"held""#)), "{}", hold.seen);
}

fn a_hold_that_is_released_ends() {
    let (_server, client) = serve(&[]);
    let (mut hold, grant) = client.hold(&json!({"name": "x", "ttl": "15s", "owner": OWNER}));
    client.release(&grant).ok();
    hold.await_end();
    assert_eq!(client.look("x")["held"], false);
}

fn the_lock_is_free_when_the_client_goes() {
    let (_server, client) = serve(&[]);
    let (hold, _) = client.hold(&json!({"name": "x", "ttl": "10m"}));
    client.attempt("x").problem(409, "contended");
    drop(hold);
    client.await_free("x");
}

fn a_hold_waits_until_the_lock_is_free() {
    let (_server, client) = serve(&[]);
    let fields = json!({"name": "x", "ttl": "10m"});
    let (first, _) = client.hold(&fields);
    let second = client.queue("hold", &fields);
    drop(first);
    let grant = second.stream("application/x-ndjson").expect("granted");
    assert_eq!(grant["name"], "x");
}

fn a_named_owner_connects_again_on_any_server() {
    let (mut server, client) = serve(&[]);
    let (_other, second) = beside(&server);
    let fields = json!({"name": "x", "ttl": "10m", "owner": OWNER});
    let (hold, grant) = client.hold(&fields);
    drop(hold);
    until("the hold has ended", || {
        logged(&server).iter().any(|line| line["request"] == "hold_end")
    });
    let (mut hold, again) = client.hold(&fields);
    assert_eq!(again["token"], grant["token"]);

    server.kill().unwrap();
    hold.await_end();
    assert_eq!(second.hold(&fields).1["token"], grant["token"]);
    second.release(&grant).ok();
}

fn a_named_owner_that_goes_is_no_longer_renewed() {
    let (_server, client) = serve(&[]);
    drop(client.hold(&json!({"name": "x", "ttl": "6s", "owner": OWNER})));
    client.await_free("x");
}

fn a_machine_that_stops_answering_loses_its_lock() {
    let namespace = Namespace::new();
    let server = namespace.start("cerrojo serve 2>log");
    server.line(LONG).unwrap();
    let curl =
        namespace.start(r#"curl -sN localhost:7420/v1/hold -d '{"name": "x", "ttl": "10m"}'"#);
    curl.line(LONG).unwrap();
    namespace.run("ip link set lo down");
    let waiter = namespace.run("cerrojo acquire x --wait 2m --json");
    assert_eq!(serde_json::from_str::<Value>(&waiter).unwrap()["name"], "x");
}
