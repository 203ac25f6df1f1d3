//! The server starts, reports a store that fails, and stops on a signal without losing a lock.

use std::{fs, net::TcpListener};

use cerrojo_testbed::{Direction, Port, Proxy, RedisServer};
use cerrojo_tests::lock_server::LockServer;
use libtest_mimic::Trial;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::support::{
    Client, Connection, OWNER, assert_fields, beside, launch, needing, refusal, serve, serve_on,
    test, until,
};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        needing(&["redis-server"], a_server_without_its_store_is_healthy_but_not_ready),
        needing(&["redis-server"], a_lost_answer_of_the_store_is_indeterminate),
        test(a_removed_store_is_corrupt),
        test(port_0_picks_a_free_port),
        test(a_start_without_its_port_or_store_fails_and_says_why),
        test(a_client_that_sends_nothing_does_not_keep_the_server),
        test(term_sends_waiters_and_holds_elsewhere_and_releases_nothing),
        test(a_hold_leaves_with_a_full_ttl),
        test(ctrl_c_stops_like_term),
        needing(&["redis-server"], a_silent_store_does_not_keep_the_server),
        needing(&["redis-server"], a_second_signal_ends_the_server_at_once),
    ]
}

fn port_0_picks_a_free_port() {
    for launch in
        [launch(&["--listen", "127.0.0.1:0"]), launch(&["--listen", "localhost:0"]).plain()]
    {
        let server = launch.start().unwrap();
        assert_eq!(Client::of(&server).get("/readyz").status, 200);
    }
}

fn a_start_without_its_port_or_store_fails_and_says_why() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    assert!(refusal(&["--listen", &address]).contains(&address));
    assert!(refusal(&["--listen", "127.0.0.1:port"]).contains("--listen"));

    let nobody = Port::reserve().unwrap();
    let message = refusal(&["--store", &format!("redis://:hush-hush@{}", nobody.address())]);
    assert!(message.contains("refused") && !message.contains("hush-hush"), "{message}");
}

fn a_server_without_its_store_is_healthy_but_not_ready() {
    let redis = RedisServer::start().unwrap();
    let (_server, client) = serve_on(&format!("redis://{}?call_limit_ms=5000", redis.address()));
    client.await_metric("cerrojo_server_store_up", &[], 1);
    redis.kill().unwrap();
    until("the server is not ready", || client.get("/readyz").status == 503);
    client.await_metric("cerrojo_server_store_up", &[], 0);
    assert_eq!(client.get("/healthz").status, 200);
    client.attempt("x").problem(503, "unavailable");
    client.get("/v1/lock?name=x").problem(503, "unavailable");

    redis.restart().unwrap();
    until("the server is ready", || client.get("/readyz").status == 200);
    until("the lock is granted", || client.attempt("x").status == 200);
}

fn a_lost_answer_of_the_store_is_indeterminate() {
    let redis = RedisServer::start().unwrap();
    let proxy = Proxy::start(redis.port()).unwrap();
    let (_server, client) = serve_on(&format!("redis://{}?call_limit_ms=5000", proxy.address()));
    let (_direct, second) = serve_on(&format!("redis://{}?call_limit_ms=20000", redis.address()));
    // Now Redis has the script.
    client.take("warm");
    let fields = json!({"name": "x", "ttl": "10m", "wait": 0, "owner": OWNER});
    // The server reads the holder first. The fewest bytes that let that reply pass cut the next one, which is the grant.
    let is_unknown = |bytes| {
        until("the store answers", || client.get("/v1/lock?name=x").status == 200);
        proxy.cut_after(Direction::ToClient, bytes).unwrap();
        let answer = client.post("acquire", &fields);
        proxy.heal().unwrap();
        if answer.status == 504 && second.look("x")["held"] == true {
            return Some(answer);
        }
        second.post("break", &json!({"name": "x", "now": true})).ok();
        None
    };
    let answer = (0..16).cycle().take(160).find_map(is_unknown);
    answer.unwrap().problem(504, "indeterminate");

    until("the store answers", || client.get("/v1/lock?name=x").status == 200);
    // The server does not release what the client may have got elsewhere.
    assert_eq!(second.look("x")["held"], true);
    assert_eq!(client.post("acquire", &fields).ok()["owner"], OWNER);
}

fn a_removed_store_is_corrupt() {
    let (server, client) = serve(&[]);
    client.take("x");
    fs::remove_dir_all(server.store().unwrap().trim_start_matches("local:")).unwrap();
    until("the server notices", || client.attempt("x").status != 409);
    client.attempt("y").problem(500, "corrupt");
    until("the server is not ready", || client.get("/readyz").status == 503);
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
