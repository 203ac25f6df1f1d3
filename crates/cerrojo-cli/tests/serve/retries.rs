//! A client that names its owner can repeat a request.

use libtest_mimic::Trial;
use serde_json::{Value, json};

use crate::rig::{OWNER, STRANGER, beside, serve, test, until};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test(a_retry_gets_the_same_grant_on_any_server),
        test(a_retry_passes_the_waiters_of_its_own_lock),
        test(a_wait_that_is_sent_twice_gets_one_grant),
        test(a_grant_that_nobody_read_is_found_again),
        test(an_owner_has_open_requests_for_one_lock_only),
        test(a_killed_server_loses_no_lock),
    ]
}

fn ours() -> Value {
    json!({"name": "x", "owner": OWNER, "ttl": "10m"})
}

fn a_retry_gets_the_same_grant_on_any_server() {
    let (server, client) = serve(&[]);
    let (_other, second) = beside(&server);
    let grant = client.post("acquire", &ours()).ok();
    for client in [&client, &second] {
        let again = client.post("acquire", &ours()).ok();
        assert!(again["owner"] == OWNER && again["token"] == grant["token"], "{again}");
    }
    second.release(&grant).ok();
    client.renew(&grant).problem(410, "lost");
}

fn a_retry_passes_the_waiters_of_its_own_lock() {
    let (server, client) = serve(&[]);
    let (_other, second) = beside(&server);
    let grant = client.post("acquire", &ours()).ok();
    for client in [&client, &second] {
        let _waiter = client.queue("acquire", &json!({"name": "x", "owner": STRANGER}));
        assert_eq!(client.post("acquire", &ours()).ok()["token"], grant["token"]);
    }
}

/// The client has given up on its first request, but that is still open, as behind a slow proxy.
fn a_wait_that_is_sent_twice_gets_one_grant() {
    let (server, client) = serve(&[]);
    let (_other, second) = beside(&server);
    let first = client.take("x");
    let mut requests = [&client, &second].map(|client| client.queue("acquire", &ours()));
    client.release(&first).ok();
    let [one, other] = requests.each_mut().map(|request| request.answer().ok());
    assert_eq!(one["token"], other["token"]);
    assert_eq!(client.renew(&one).ok()["token"], one["token"]);
}

fn a_grant_that_nobody_read_is_found_again() {
    let (server, client) = serve(&[]);
    let (_other, second) = beside(&server);
    let unread = client.begin("acquire", &ours());
    until("the lock is granted", || second.look("x")["held"] == true);
    let token = second.look("x")["token"].clone();
    drop(unread);
    // The one that is left asks for the metrics.
    client.await_metric("cerrojo_server_connections", &[], 1);
    assert_eq!(second.post("acquire", &ours()).ok()["token"], token);
}

fn an_owner_has_open_requests_for_one_lock_only() {
    let (_server, client) = serve(&[]);
    let _hold = client.hold(&ours());
    client.post("acquire", &json!({"name": "y", "owner": OWNER})).invalid(422, "owner");
}

fn a_killed_server_loses_no_lock() {
    let (mut server, client) = serve(&[]);
    let (_other, second) = beside(&server);
    let grant = client.take("x");
    let (_hold, held) = client.hold(&json!({"name": "y", "ttl": "10m"}));
    server.kill().unwrap();
    for name in ["x", "y"] {
        second.attempt(name).problem(409, "contended");
    }
    assert_eq!(second.renew(&held).ok()["token"], held["token"]);
    server.restart().unwrap();
    assert_eq!(client.renew(&grant).ok()["token"], grant["token"]);
}
