//! Readers and permits: several holders of one name.

use libtest_mimic::Trial;
use serde_json::{Value, json};

use crate::support::{
    Answer, Client, OWNER, STRANGER, Stream, await_log, beside, serve, test, text, until,
};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test(events_tell_each_holder_once_from_any_server),
        test(a_release_elsewhere_gives_back_the_room_of_that_reader_only),
        test(holders_and_waiters_are_listed_with_their_shares),
        test(permits_are_counted_and_another_total_is_refused),
        test(a_downgrade_lets_readers_in_and_a_hold_goes_on),
        test(a_retry_finds_its_own_share_and_gets_no_other),
        test(a_break_means_one_holder_or_some_or_all),
        test(a_refusal_names_the_waiter_or_the_activity_and_a_break_removes_a_waiter),
        test(a_page_ends_after_a_thousand_holders),
    ]
}

const IN_MEMORY: &[&str] = &["--store", "memory:"];

fn asking(share: &str) -> Value {
    json!({"name": "x", "ttl": "10m", "share": share})
}

fn attempt(client: &Client, share: &str) -> Answer {
    client.post("acquire", &json!({"name": "x", "ttl": "10m", "share": share, "wait": 0}))
}

fn downgrade(client: &Client, grant: &Value) -> Answer {
    client.post("downgrade", &json!({"name": grant["name"], "owner": grant["owner"]}))
}

fn short(grant: &Value) -> &str {
    &text(&grant["owner"])[..8]
}

/// This field of each object in a list.
fn column<'a>(list: &'a Value, field: &str) -> Vec<&'a str> {
    list.as_array().unwrap().iter().map(|item| text(&item[field])).collect()
}

#[track_caller]
fn expect(events: &mut Stream, event: &str, grant: &Value) -> Value {
    let (found, data) = events.event();
    assert_eq!((found.as_str(), text(&data["owner"])), (event, short(grant)), "{}", events.seen);
    data
}

fn holders_and_waiters_are_listed_with_their_shares() {
    let (server, client) = serve(IN_MEMORY);
    let readers = [(); 2].map(|()| attempt(&client, "shared").ok());
    assert!(readers[0]["share"] == "shared" && readers[0]["token"] != readers[1]["token"]);
    assert_eq!(await_log(&server, "acquire", "ok")["share"], "shared");
    for lock in [client.look("x"), client.get("/v1/locks").ok()["locks"][0].clone()] {
        assert_eq!((text(&lock["owner"]), text(&lock["share"])), (short(&readers[0]), "shared"));
        assert_eq!(column(&lock["holders"], "owner"), readers.each_ref().map(short));
    }
    assert_eq!(client.metric("cerrojo_server_locks", &[]), 2);
    assert_eq!(client.attempt("x").problem(409, "contended")["holder"]["share"], "shared");

    let mut writer = client.begin("acquire", &asking("exclusive"));
    client.await_places("x", 1);
    let mut late = client.begin("acquire", &asking("shared"));
    client.await_places("x", 2);
    let waiters = client.get("/v1/waiters?name=x").ok();
    assert_eq!(column(&waiters["waiters"], "share"), ["exclusive", "shared"]);
    for reader in &readers {
        assert_eq!(client.renew(reader).ok()["share"], "shared");
        client.release(reader).ok();
    }
    client.release(&writer.answer().ok()).ok();
    assert_eq!(late.answer().ok()["share"], "shared");
}

fn permits_are_counted_and_another_total_is_refused() {
    let (_server, client) = serve(IN_MEMORY);
    let (hold, grant) = client.hold(&asking("2/4"));
    assert_eq!(grant["share"], "2/4");
    let one = attempt(&client, "1/4").ok();
    attempt(&client, "2/4").problem(409, "contended");
    for request in ["acquire", "hold"] {
        client.post(request, &asking("1/5")).invalid(422, "4 permits, but this request says 5");
    }
    downgrade(&client, &one).invalid(422, "only an exclusive one");
    let mut waiter = client.queue("acquire", &asking("3/4"));
    drop(hold);
    waiter.answer().ok();
    assert_eq!(column(&client.look("x")["holders"], "share"), ["1/4", "3/4"]);
}

fn a_downgrade_lets_readers_in_and_a_hold_goes_on() {
    let (_server, client) = serve(IN_MEMORY);
    let mut events = client.events("");
    let (hold, writer) = client.hold(&asking("exclusive"));
    let mut waiter = client.queue("acquire", &asking("shared"));
    for _ in 0..2 {
        assert_eq!(downgrade(&client, &writer).ok(), json!({"name": "x", "share": "shared"}));
    }
    let reader = waiter.answer().ok();
    let earliest = client.look("x");
    assert!(earliest["share"] == "shared" && earliest["token"] == writer["token"], "{earliest}");
    drop(hold);
    assert_eq!(expect(&mut events, "granted", &writer)["share"], "exclusive");
    assert_eq!(expect(&mut events, "downgraded", &writer)["exact"], true);
    expect(&mut events, "granted", &reader);
    assert_eq!(expect(&mut events, "released", &writer)["share"], "shared");
    downgrade(&client, &writer).problem(410, "lost");
    client.renew(&reader).ok();
}

fn a_retry_finds_its_own_share_and_gets_no_other() {
    let (_server, client) = serve(IN_MEMORY);
    let ours = |share| json!({"name": "x", "ttl": "10m", "share": share, "owner": OWNER});
    attempt(&client, "shared").ok();
    let (mut hold, grant) =
        client.hold(&json!({"name": "x", "ttl": "3s", "share": "shared", "owner": OWNER}));
    let _writer = client.queue("acquire", &asking("exclusive"));
    for request in ["acquire", "hold"] {
        client.post(request, &ours("exclusive")).invalid(422, "holds `x` as shared");
    }
    // A refusal neither ends the hold nor lengthens its lease.
    hold.expect("held");
    assert!(client.look("x")["holders"][1]["ends_in_ms"].as_u64().unwrap() < 60_000);
    assert_eq!(client.post("acquire", &ours("shared")).ok()["token"], grant["token"]);
    assert_eq!(column(&client.look("x")["holders"], "share"), ["shared"; 2]);
}

fn a_break_means_one_holder_or_some_or_all() {
    let (_server, client) = serve(IN_MEMORY);
    let mut events = client.events("");
    let mut holds = [(); 5].map(|()| client.hold(&asking("shared")));
    let grants = holds.each_ref().map(|(_, grant)| grant.clone());
    let [a, b, c, d, e] = grants.each_ref().map(short);
    let stranger = &STRANGER[..8];
    let breaking = |mut fields: Value| {
        (fields["name"], fields["now"]) = (json!("x"), json!(true));
        client.post("break", &fields)
    };
    breaking(json!({"holders": []})).invalid(422, "holders");
    breaking(json!({"holder": a, "holders": [b]})).invalid(422, "not both");
    breaking(json!({"holders": [stranger]})).problem(409, "contended");
    assert_eq!(breaking(json!({"holder": b})).ok()["holder"]["owner"], b);
    let some = breaking(json!({"holders": [d, stranger, d]})).ok();
    assert_eq!(column(&some["holders"], "owner"), [d]);
    assert_eq!(column(&client.look("x")["holders"], "owner"), [a, c, e]);
    assert_eq!(column(&breaking(json!({})).ok()["holders"], "owner"), [a, c, e]);
    assert_eq!(client.metric("cerrojo_server_locks", &[]), 0);
    for (hold, grant) in &mut holds {
        hold.expect("lost");
        expect(&mut events, "granted", grant);
    }
    for at in [1, 3, 0, 2, 4] {
        assert_eq!(expect(&mut events, "lost", &grants[at])["exact"], true);
    }
}

fn a_page_ends_after_a_thousand_holders() {
    let (_server, client) = serve(IN_MEMORY);
    let (mut connection, fields) = (client.connect(), asking("shared").to_string());
    for _ in 0..20 {
        connection.send(client.request("POST /v1/acquire", &fields).repeat(50));
        (0..50).for_each(|_| drop(connection.answer().ok()));
    }
    assert_eq!(client.get("/v1/locks").ok()["next"], Value::Null);
    client.take("y");
    let page = client.get("/v1/locks").ok();
    assert_eq!((column(&page["locks"], "name"), text(&page["next"])), (vec!["x"], "x"));
    assert_eq!(column(&page["locks"][0]["holders"], "owner").len(), 1000);
    assert_eq!(column(&client.get("/v1/locks?after=x").ok()["locks"], "name"), ["y"]);
}

fn events_tell_each_holder_once_from_any_server() {
    let (server, client) = serve(&[]);
    let (_other, second) = beside(&server);
    let writer = second.take("x");
    let mut events = client.events("");
    downgrade(&second, &writer).ok();
    assert_eq!(expect(&mut events, "downgraded", &writer)["exact"], false);
    let (here, there) = (attempt(&client, "shared").ok(), attempt(&second, "shared").ok());
    assert_eq!(expect(&mut events, "granted", &here)["exact"], true);
    assert_eq!(expect(&mut events, "granted", &there)["share"], "shared");
    second.release(&here).ok();
    assert_eq!(expect(&mut events, "released", &here)["exact"], false);
    client.release(&there).ok();
    assert_eq!(expect(&mut events, "released", &there)["exact"], true);
}

fn a_release_elsewhere_gives_back_the_room_of_that_reader_only() {
    let (server, client) = serve(&["--client-locks-max", "3"]);
    let (_other, second) = beside(&server);
    let readers = [(); 3].map(|()| attempt(&client, "shared").ok());
    attempt(&client, "shared").problem(429, "limit");
    second.release(&readers[1]).ok();
    until("there is room", || client.attempt("y").status == 200);
    client.attempt("z").problem(429, "limit");
}

// Proves: reasons
fn a_refusal_names_the_waiter_or_the_activity_and_a_break_removes_a_waiter() {
    let (_server, client) = serve(IN_MEMORY);
    let reader = attempt(&client, "shared").ok();
    let mut writer = client.begin("acquire", &asking("exclusive"));
    client.await_places("x", 1);
    let id = &attempt(&client, "shared").problem(409, "contended")["waiter"]["id"];
    client.post("break", &json!({"name": "x", "waiter": id, "now": true})).invalid(422, "`waiter`");
    client.post("break", &json!({"name": "x", "waiter": null})).invalid(400, "waiter");
    assert_eq!(client.post("break", &json!({"name": "x", "waiter": id})).ok()["waiter"]["id"], *id);
    assert_eq!(writer.answer().problem(409, "contended")["removed"], true);

    let tell = |mut fields: Value| {
        (fields["name"], fields["owner"]) = ("x".into(), reader["owner"].clone());
        client.post("activity", &fields)
    };
    tell(json!({"awaits": "y", "kept_until_ms": 1})).invalid(422, "not both");
    tell(json!({"kept_until_ms": 1_u64 << 53})).invalid(422, "`kept_until_ms`");
    for (field, value) in [("awaits", json!("y")), ("kept_until_ms", json!(1_800_000_000_000_u64))]
    {
        tell(json!({field: value})).ok();
        assert_eq!(client.attempt("x").problem(409, "contended")["holder"][field], value);
    }
    client.release(&reader).ok();
    tell(json!({})).problem(410, "lost");
}
