//! Waits in one open request, and retries by a client that names its owner. series.rs has the waits in short requests.

use libtest_mimic::Trial;
use serde_json::{Value, json};

use crate::support::{
    Client, OWNER, STRANGER, assert_fields, await_log, beside, serve, test, until,
};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test(waiters_get_the_lock_in_their_order),
        test(the_waiters_of_all_servers_are_shown),
        test(a_waiter_that_goes_leaves_the_queue),
        test(cancel_ends_the_wait_of_its_owner_only),
        test(cancel_leaves_a_grant_alone),
        test(the_validity_counts_from_the_request),
        test(a_retry_gets_the_same_grant_on_any_server),
        test(a_retry_passes_the_waiters_of_its_own_lock),
        test(a_wait_that_is_sent_twice_gets_one_grant),
        test(a_grant_that_nobody_read_is_found_again),
        test(an_owner_has_open_requests_for_one_lock_only),
        test(a_killed_server_loses_no_lock),
    ]
}

fn shown(client: &Client) -> Vec<Value> {
    client.get("/v1/waiters?name=x").ok()["waiters"].as_array().unwrap().clone()
}

#[track_caller]
fn await_shown(client: &Client, owners: &[&str]) {
    let ids: Vec<_> = owners.iter().map(|owner| &owner[..8]).collect();
    until(&format!("{ids:?} are shown"), || {
        shown(client).iter().map(|waiter| &waiter["id"]).eq(&ids)
    });
}

fn waiter(label: &str) -> Value {
    json!({"name": "x", "ttl": "10m", "label": label})
}

fn waiters_get_the_lock_in_their_order() {
    let (_server, client) = serve(&[]);
    let mut grant = client.take("x");
    let mut requests = Vec::new();
    for label in ["a", "b", "c", "d", "e"] {
        requests.push((label, client.begin("acquire", &waiter(label))));
        client.await_places("x", requests.len());
    }
    for (label, mut request) in requests {
        client.release(&grant).ok();
        grant = request.answer().ok();
        assert_eq!(client.look("x")["label"], label);
    }
}

fn the_waiters_of_all_servers_are_shown() {
    let (server, client) = serve(&[]);
    let (_other, second) = beside(&server);
    assert_eq!(client.get("/v1/waiters?name=x").ok(), json!({"name": "x", "waiters": []}));
    client.take("x");
    let _first = second.queue("acquire", &json!({"name": "x", "owner": STRANGER}));
    await_shown(&client, &[STRANGER]);
    let _next = client.queue("acquire", &json!({"name": "x", "owner": OWNER}));
    await_shown(&client, &[STRANGER, OWNER]);
    assert_fields(&shown(&client)[0], "id share host pid label waited_for_ms");
}

fn a_waiter_that_goes_leaves_the_queue() {
    let (server, client) = serve(&[]);
    let grant = client.take("x");
    let gone = ["acquire", "hold"].map(|request| client.queue(request, &waiter("gone")));
    let mut stays = client.queue("acquire", &json!({"name": "x", "owner": OWNER}));
    drop(gone);
    await_log(&server, "acquire", "gone");
    await_shown(&client, &[OWNER]);
    client.release(&grant).ok();
    stays.answer().ok();
}

fn cancel_ends_the_wait_of_its_owner_only() {
    let (server, client) = serve(&[]);
    let (_other, second) = beside(&server);
    let grant = client.take("x");
    let (ours, theirs) =
        (json!({"name": "x", "owner": OWNER}), json!({"name": "x", "owner": STRANGER}));
    let mut stays = client.queue("acquire", &theirs);
    for request in ["acquire", "hold"] {
        let mut waiter = client.queue(request, &ours);
        assert_eq!(second.post("cancel", &ours).ok()["cancelled"], false);
        let elsewhere = json!({"name": "y", "owner": OWNER});
        assert_eq!(client.post("cancel", &elsewhere).ok()["cancelled"], false);
        assert_eq!(client.post("cancel", &ours).ok(), json!({"name": "x", "cancelled": true}));
        waiter.answer().problem(409, "contended");
        client.await_waiting(1);
    }
    client.release(&grant).ok();
    assert_eq!(stays.answer().ok()["owner"], STRANGER);
}

fn cancel_leaves_a_grant_alone() {
    let (_server, client) = serve(&[]);
    let grant = client.post("acquire", &json!({"name": "x", "owner": OWNER, "ttl": "10m"})).ok();
    let cancelled = client.post("cancel", &json!({"name": "x", "owner": OWNER})).ok();
    assert_eq!(cancelled["cancelled"], false);
    client.renew(&grant).ok();
}

/// The end that the client computes lies before the end in the store, however slow the machine is.
fn the_validity_counts_from_the_request() {
    let (_server, client) = serve(&[]);
    let first = client.take("x");
    let sent = std::time::Instant::now();
    let mut request = client.queue("acquire", &waiter("late"));
    client.post("acquire", &json!({"name": "x", "wait": "300ms"})).problem(409, "contended");
    client.release(&first).ok();
    let grant = request.answer().ok();
    let ends_in_ms = client.look("x")["ends_in_ms"].as_u64().unwrap();
    let [waited_ms, valid_for_ms] =
        ["waited_ms", "valid_for_ms"].map(|key| grant[key].as_u64().unwrap());
    assert!(u128::from(waited_ms) <= sent.elapsed().as_millis());
    assert!(
        u128::from(waited_ms + valid_for_ms) <= sent.elapsed().as_millis() + u128::from(ends_in_ms)
    );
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
        let waiter = client.begin("acquire", &json!({"name": "x", "owner": STRANGER}));
        client.await_places("x", 1);
        assert_eq!(client.post("acquire", &ours()).ok()["token"], grant["token"]);
        drop(waiter);
        client.await_places("x", 0);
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
    // The only request that stays open is the one that asks for the metrics.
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
