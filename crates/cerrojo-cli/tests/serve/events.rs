//! Server-sent events of grants, releases and losses.

use cerrojo_testbed::{Process, RedisServer};
use libtest_mimic::Trial;
use serde_json::{Value, json};

use crate::support::{OWNER, Stream, beside, cerrojo, needing, serve, serve_on, test, text};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test(a_quiet_stream_gets_a_comment),
        test(what_this_server_does_is_exact_and_told_once),
        needing(&["redis-server"], the_store_is_listed_only_for_a_listener),
        test(a_break_is_a_loss),
        test(an_expiry_is_a_loss),
        test(a_command_beside_the_server_is_found_by_listing),
        test(a_name_or_a_prefix_selects_the_events),
        test(each_listener_gets_all_events),
    ]
}

#[track_caller]
fn expect(events: &mut Stream, event: &str, name: &str) -> Value {
    let (found, data) = events.event();
    assert_eq!((found.as_str(), text(&data["name"])), (event, name), "{}", events.seen);
    data
}

fn a_quiet_stream_gets_a_comment() {
    let (_server, client) = serve(&[]);
    let mut events = client.events("");
    while !events.line().unwrap().starts_with(':') {}
}

fn what_this_server_does_is_exact_and_told_once() {
    let (server, client) = serve(&[]);
    let (_other, second) = beside(&server);
    client.take("before");
    let mut events = client.events("");
    let fields = json!({"name": "x", "ttl": "10m", "owner": OWNER, "host": "app-1"});
    let grant = client.post("acquire", &fields).ok();
    let granted = json!({
        "name": "x", "owner": &OWNER[..8], "token": grant["token"], "host": "app-1", "pid": null,
        "label": null, "share": "exclusive", "reason": null, "exact": true,
    });
    assert_eq!(expect(&mut events, "granted", "x"), granted);

    // A retry, a renewal and a listing find nothing new.
    client.post("acquire", &fields).ok();
    client.renew(&grant).ok();
    second.take("listed");
    assert_eq!(expect(&mut events, "granted", "listed")["exact"], false);

    client.release(&grant).ok();
    let released = expect(&mut events, "released", "x");
    assert!(released["exact"] == true && released["owner"] == granted["owner"], "{released}");
    drop(client.hold(&json!({"name": "y", "ttl": "10m"})));
    assert_eq!(expect(&mut events, "granted", "y")["exact"], true);
    assert_eq!(expect(&mut events, "released", "y")["exact"], true);
    second.take("listed again");
    expect(&mut events, "granted", "listed again");
}

fn a_break_is_a_loss() {
    let (_server, client) = serve(&[]);
    client.take("x");
    let mut events = client.events("");
    client.post("break", &json!({"name": "x", "now": true})).ok();
    let lost = expect(&mut events, "lost", "x");
    assert!(lost["reason"] == "broken" && lost["exact"] == true, "{lost}");
}

fn an_expiry_is_a_loss() {
    let (_server, client) = serve(&[]);
    let mut events = client.events("");
    client.post("acquire", &json!({"name": "x", "ttl": "6s"})).ok();
    expect(&mut events, "granted", "x");
    assert_eq!(expect(&mut events, "lost", "x")["reason"], "expired");
}

fn a_command_beside_the_server_is_found_by_listing() {
    let (server, client) = serve(&[]);
    let mut events = client.events("?name=x");
    let mut run = cerrojo(server.store().unwrap(), &["run", "x", "--ttl", "10m", "--", "cat"]);
    let mut run = Process::spawn(&mut run).unwrap();
    let granted = expect(&mut events, "granted", "x");
    assert!(granted["exact"] == false && granted["pid"].is_u64(), "{granted}");
    run.hang_up();
    let released = expect(&mut events, "released", "x");
    assert!(released["exact"] == false && released["token"] == granted["token"], "{released}");
}

fn a_name_or_a_prefix_selects_the_events() {
    let (server, client) = serve(&[]);
    let (_other, second) = beside(&server);
    let (mut by_name, mut by_prefix) =
        (client.events("?name=job/1"), client.events("?prefix=job/"));
    second.take("another");
    for name in ["job", "job/10", "job/1"] {
        client.take(name);
    }
    second.take("job/2");
    for name in ["job/10", "job/1", "job/2"] {
        expect(&mut by_prefix, "granted", name);
    }
    client.post("break", &json!({"name": "job/1", "now": true})).ok();
    expect(&mut by_name, "granted", "job/1");
    expect(&mut by_name, "lost", "job/1");
}

fn each_listener_gets_all_events() {
    let (_server, client) = serve(&[]);
    let listeners = [(); 3].map(|()| client.events(""));
    let cycle = |_| {
        let grant = client.take("x");
        client.release(&grant).ok();
        grant
    };
    let grants: Vec<_> = (0..30).map(cycle).collect();
    for mut events in listeners {
        for grant in &grants {
            assert_eq!(expect(&mut events, "granted", "x")["token"], grant["token"]);
            expect(&mut events, "released", "x");
        }
    }
}

fn the_store_is_listed_only_for_a_listener() {
    let redis = RedisServer::start().unwrap();
    let (_server, client) = serve_on(&format!("redis://{}?call_limit_ms=20000", redis.address()));
    let was_listed =
        || redis.command(&["INFO", "commandstats"]).unwrap().to_string().contains("cmdstat_scan");
    client.hold(&json!({"name": "x", "ttl": "10m"})).0.expect("held");
    assert!(!was_listed());
    client.events("");
    assert!(was_listed());
}
