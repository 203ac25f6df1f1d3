//! The server stops on a signal, and loses no lock.

use cerrojo_testbed::{Direction, Proxy, RedisServer};
use cerrojo_tests::lock_server::LockServer;
use libtest_mimic::Trial;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::rig::{Connection, assert_fields, beside, needing, serve, serve_on, test, until};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test(a_client_that_sends_nothing_does_not_keep_the_server),
        test(term_sends_waiters_and_holds_elsewhere_and_releases_nothing),
        test(a_hold_leaves_with_a_full_ttl),
        test(ctrl_c_stops_like_term),
        needing(&["redis-server"], a_silent_store_does_not_keep_the_server),
        needing(&["redis-server"], a_second_signal_ends_the_server_at_once),
    ]
}

fn term_sends_waiters_and_holds_elsewhere_and_releases_nothing() {
    let (mut server, client) = serve(&[]);
    let (_other, second) = beside(&server);
    let grant = client.take("x");
    let (mut hold, held) = client.hold(&json!({"name": "y", "ttl": "10m"}));
    let waiters = ["acquire", "hold"].map(|request| client.queue(request, &json!({"name": "x"})));
    let mut events = client.events("");
    assert_eq!(server.terminate().unwrap().code(), Some(0));

    for mut waiter in waiters {
        waiter.answer().problem(503, "unavailable");
    }
    assert_fields(&hold.expect("reconnect"), "event name valid_for_ms waited_ms");
    assert_eq!(hold.line(), None);
    events.await_end();
    second.await_places("x", 0);
    assert_eq!(second.renew(&grant).ok()["token"], grant["token"]);
    let (_hold, again) = second.hold(&json!({"name": "y", "owner": held["owner"]}));
    assert_eq!(again["token"], held["token"]);
}

fn a_hold_leaves_with_a_full_ttl() {
    let (mut server, client) = serve(&[]);
    let (_other, second) = beside(&server);
    let (mut hold, _) = client.hold(&json!({"name": "x", "ttl": "10m"}));
    hold.expect("held");
    server.terminate().unwrap();
    hold.expect("reconnect");
    let holder = second.look("x");
    let length = holder["held_for_ms"].as_u64().unwrap() + holder["ends_in_ms"].as_u64().unwrap();
    assert!(length > 601_000, "{holder}");
}

fn ctrl_c_stops_like_term() {
    let (mut server, client) = serve(&[]);
    let (mut hold, _) = client.hold(&json!({"name": "x", "ttl": "10m"}));
    kill_process(Pid::from_raw(server.pid().try_into().unwrap()).unwrap(), Signal::INT).unwrap();
    assert_eq!(server.wait().unwrap().code(), Some(0));
    hold.expect("reconnect");
}

fn a_client_that_sends_nothing_does_not_keep_the_server() {
    let (mut server, client) = serve(&["--request-time", "5m"]);
    let request = client.request("POST /v1/acquire", r#"{"name": "x"}"#);
    let (_silent, mut idle, mut slow) =
        (client.connect(), client.send("GET /v1/info", ""), client.connect());
    slow.send(&request[..request.len() - 1]);
    idle.answer().ok();
    client.await_metric("cerrojo_server_connections", &[], 4);
    assert_eq!(server.terminate().unwrap().code(), Some(0));
}

/// Asks a server to stop while it has a hold and its store does not answer, and then goes on.
fn stuck(then: impl FnOnce(&mut LockServer)) {
    let redis = RedisServer::start().unwrap();
    let proxy = Proxy::start(redis.port()).unwrap();
    let (mut server, client) =
        serve_on(&format!("redis://{}?call_limit_ms=60000", proxy.address()));
    let _hold = client.hold(&json!({"name": "x", "ttl": "10m"}));
    proxy.hold(Direction::ToClient).unwrap();
    server.ask_to_end().unwrap();
    until("the server is not ready", || {
        let Ok(mut probe) = Connection::open(server.address()) else { return true };
        let answer = probe.send(client.request("GET /readyz", "")).try_answer();
        !answer.is_ok_and(|answer| answer.status == 200)
    });
    then(&mut server);
    assert_eq!(
        serve_on(&format!("redis://{}?call_limit_ms=20000", redis.address())).1.look("x")["held"],
        true
    );
}

fn a_silent_store_does_not_keep_the_server() {
    stuck(|server| assert_eq!(server.wait().unwrap().code(), Some(0)));
}

/// An orderly end has the status 0.
fn a_second_signal_ends_the_server_at_once() {
    stuck(|server| assert!(!server.terminate().unwrap().success()));
}
