//! A lock that is held by a connection.

use cerrojo_trials::LONG;
use libtest_mimic::Trial;
use serde_json::{Value, json};

use crate::rig::{
    Island, OWNER, assert_fields, beside, logged, long, needing, serve, trial, until,
};

pub(crate) fn trials() -> Vec<Trial> {
    let mut trials =
        long([needing(Island::PROGRAMS, a_machine_that_stops_answering_loses_its_lock)]);
    trials.extend([
        trial(the_server_renews_and_says_so),
        trial(a_broken_hold_is_lost),
        trial(a_hold_that_is_released_ends),
        trial(an_earlier_break_does_not_end_a_new_hold),
        trial(the_lock_is_free_when_the_client_goes),
        trial(a_hold_waits_for_its_turn),
        trial(a_named_owner_connects_again_on_any_server),
        trial(a_named_owner_that_goes_is_no_longer_renewed),
    ]);
    trials
}

fn the_server_renews_and_says_so() {
    let (_server, client) = serve(&[]);
    let (mut hold, grant) = client.hold(&json!({"name": "x", "ttl": "15s"}));
    assert_fields(&grant, "event name owner share token store_id ttl_ms valid_for_ms waited_ms");
    let held = hold.expect("held");
    assert_fields(&held, "event name valid_for_ms waited_ms");
    assert!(held["name"] == "x" && held["valid_for_ms"].as_u64().unwrap() < 15_000);
    client.await_renewal("x");
    assert_eq!(client.look("x")["token"], grant["token"]);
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

fn a_hold_waits_for_its_turn() {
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
    let island = Island::new();
    let server = island.start("cerrojo serve 2>log");
    server.line(LONG).unwrap();
    let curl = island.start(r#"curl -sN localhost:7420/v1/hold -d '{"name": "x", "ttl": "10m"}'"#);
    curl.line(LONG).unwrap();
    island.run("ip link set lo down");
    let waiter = island.run("cerrojo acquire x --wait 2m --json");
    assert_eq!(serde_json::from_str::<Value>(&waiter).unwrap()["name"], "x");
}
