//! Each request of the protocol, with its fields and defaults.

use cerrojo_testbed::RedisServer;
use libtest_mimic::Trial;
use serde_json::{Value, json};

use crate::support::{
    OWNER, STRANGER, assert_fields, cerrojo, encoded, first_column, needing, serve, serve_on, test,
    text,
};

const GRANT: &str = "name owner share token store_id version ttl_ms valid_for_ms waited_ms";
const HOLDER: &str =
    "name held owner share token host pid label held_for_ms ends_in_ms broken kept_until_ms awaits";

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test(a_lock_is_acquired_renewed_and_released),
        test(a_ttl_is_a_text_with_a_unit_or_whole_seconds),
        test(a_held_lock_is_contended_and_names_its_holder),
        test(only_the_owner_renews_and_releases),
        test(a_lease_that_is_not_renewed_ends),
        test(answers_have_the_fields_of_the_command_line),
        test(the_command_line_shares_the_locks_and_their_owners),
        test(a_list_is_read_page_by_page),
        test(a_break_frees_at_expiry_or_now),
        test(a_break_for_one_holder_spares_any_other),
        test(info_tells_the_version_and_the_rights),
        test(openapi_has_every_request_of_the_manual),
        test(one_connection_carries_requests_back_to_back),
        needing(&["redis-server"], an_approximate_store_has_no_tokens),
    ]
}

fn token(grant: &Value) -> u64 {
    text(&grant["token"]).parse().unwrap()
}

fn command_line(store: &str, arguments: &[&str]) -> Value {
    let output = cerrojo(store, arguments).arg("--json").output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

fn a_lock_is_acquired_renewed_and_released() {
    let (_server, client) = serve(&[]);
    let grant = client.post("acquire", &json!({"name": "x"})).ok();
    assert_fields(&grant, GRANT);
    assert_eq!((&grant["name"], &grant["ttl_ms"]), (&json!("x"), &json!(30_000)));
    assert!(grant["valid_for_ms"].as_u64().unwrap() < 30_000);
    let owner = text(&grant["owner"]);
    assert!(owner.len() == 32 && owner.chars().all(|digit| digit.is_ascii_hexdigit()));

    let holder = client.look("x");
    assert_fields(&holder, &format!("{HOLDER} holders"));
    assert_fields(&holder["holders"][0], HOLDER);
    assert_eq!((text(&holder["owner"]), &holder["token"]), (&owner[..8], &grant["token"]));
    assert_eq!((text(&holder["host"]), &holder["pid"]), ("127.0.0.1", &Value::Null));

    let renewed = client.renew(&grant).ok();
    assert_fields(&renewed, GRANT);
    assert_eq!((token(&renewed), &renewed["ttl_ms"]), (token(&grant), &json!(600_000)));
    assert!(client.look("x")["ends_in_ms"].as_u64().unwrap() > 30_000);

    assert_eq!(client.release(&grant).ok(), json!({"name": "x", "released": true}));
    assert_eq!(client.look("x"), json!({"name": "x", "held": false}));
    let next = client.take("x");
    assert!(token(&next) > token(&grant) && next["owner"] != grant["owner"]);
    assert_eq!(next["store_id"], grant["store_id"]);
}

fn a_ttl_is_a_text_with_a_unit_or_whole_seconds() {
    let (_server, client) = serve(&[]);
    for (ttl, millis) in [
        (json!("40500ms"), 40_500),
        (json!("45s"), 45_000),
        (json!("5m"), 300_000),
        (json!("24h"), 86_400_000),
        (json!(90), 90_000),
        (json!("70"), 70_000),
        // As Python writes `total_seconds()`.
        (json!(80.0), 80_000),
    ] {
        let grant = client.post("acquire", &json!({"name": ttl.to_string(), "ttl": ttl})).ok();
        assert_eq!(grant["ttl_ms"], millis);
    }
}

fn a_held_lock_is_contended_and_names_its_holder() {
    let (_server, client) = serve(&[]);
    let fields = json!({"name": "x", "ttl": "10m", "host": "app-1", "pid": 42, "label": "año"});
    client.post("acquire", &fields).ok();
    for request in ["acquire", "hold"] {
        for wait in [json!(0), json!("50ms")] {
            let answer = client.post(request, &json!({"name": "x", "wait": wait}));
            let holder = &answer.problem(409, "contended")["holder"];
            assert_fields(holder, HOLDER);
            for field in ["host", "pid", "label"] {
                assert_eq!(holder[field], fields[field]);
            }
        }
    }
}

fn only_the_owner_renews_and_releases() {
    let (_server, client) = serve(&[]);
    let grant = client.take("x");
    for name in ["x", "free"] {
        client.renew(&json!({"name": name, "owner": STRANGER})).problem(410, "lost");
        client.release(&json!({"name": name, "owner": STRANGER})).problem(410, "lost");
    }
    client.release(&grant).ok();
    client.renew(&grant).problem(410, "lost");
    assert_eq!(client.look("x")["held"], false);
}

fn a_lease_that_is_not_renewed_ends() {
    let (_server, client) = serve(&[]);
    let grant = client.post("acquire", &json!({"name": "x", "ttl": "6s"})).ok();
    let next = client.post("acquire", &json!({"name": "x"})).ok();
    assert!(token(&next) > token(&grant));
    client.renew(&grant).problem(410, "lost");
}

fn answers_have_the_fields_of_the_command_line() {
    let (server, client) = serve(&[]);
    let store = server.store().unwrap();
    let timeless = |mut holder: Value| {
        (holder["held_for_ms"], holder["ends_in_ms"]) = (Value::Null, Value::Null);
        // The command line has a line for each holder in place of a list, and the server a request of its own for the queue.
        holder
            .as_object_mut()
            .unwrap()
            .retain(|field, _| !["holders", "waiters", "waiting"].contains(&field.as_str()));
        holder
    };
    assert_eq!(timeless(client.look("x")), timeless(command_line(store, &["show", "x"])));
    client.take("x");
    assert_eq!(timeless(client.look("x")), timeless(command_line(store, &["show", "x"])));
    let listed = client.get("/v1/locks").ok()["locks"][0].clone();
    assert_eq!(timeless(listed), timeless(command_line(store, &["ls"])));

    client.take("y");
    let ours = client.post("break", &json!({"name": "x", "now": true})).ok();
    let theirs = command_line(store, &["break", "y", "--yes", "--now"]);
    assert_fields(&ours, "name free holder holders");
    assert_fields(&theirs, "name free holder");
    for broken in [&ours, &theirs] {
        assert_fields(&broken["holder"], HOLDER);
    }
    assert_eq!(ours["free"], theirs["free"]);
    assert_eq!(ours["holder"]["broken"], theirs["holder"]["broken"]);
    assert_fields(&client.send("POST /v1/prune", "").answer().ok(), "pruned");
    assert_fields(&client.post("prune", &json!({})).ok(), "pruned");
}

fn the_command_line_shares_the_locks_and_their_owners() {
    let (server, client) = serve(&[]);
    let store = server.store().unwrap();
    let theirs = command_line(store, &["acquire", "x", "--ttl", "10m"]);
    client.attempt("x").problem(409, "contended");
    assert_eq!(client.renew(&theirs).ok()["token"], theirs["token"]);
    client.release(&theirs).ok();

    client.post("acquire", &json!({"name": "x", "owner": OWNER, "ttl": "10m"})).ok();
    assert!(!cerrojo(store, &["run", "x", "-n", "--", "true"]).output().unwrap().status.success());
    assert_eq!(command_line(store, &["release", "x", "--owner", OWNER])["released"], true);
    assert_eq!(client.look("x")["held"], false);
}

fn a_list_is_read_page_by_page() {
    let (_server, client) = serve(&[]);
    let names: Vec<_> = (0..105).map(|number| format!("job/{number:03}")).collect();
    for name in names.iter().map(String::as_str).chain(["jo", "other"]) {
        client.take(name);
    }
    let first = client.get("/v1/locks").ok();
    assert_eq!(first["locks"].as_array().unwrap().len(), 100);
    assert_eq!(client.get("/v1/locks?limit=1000").ok()["next"], Value::Null);
    assert_eq!(client.get("/v1/locks?prefix=none").ok(), json!({"locks": [], "next": null}));

    let (mut listed, mut after) = (Vec::new(), Some(String::new()));
    while let Some(parameter) = after {
        let page = client.get(&format!("/v1/locks?prefix=job/&limit=35{parameter}")).ok();
        let locks = page["locks"].as_array().unwrap();
        listed.extend(locks.iter().map(|lock| text(&lock["name"]).to_owned()));
        assert!(locks.len() <= 35 && listed.len() <= names.len());
        after = page["next"].as_str().map(|next| format!("&after={}", encoded(next)));
    }
    assert_eq!(listed, names);
}

fn a_break_frees_at_expiry_or_now() {
    let (_server, client) = serve(&[]);
    let grant = client.take("x");
    assert_eq!(client.post("break", &json!({"name": "x"})).ok()["free"], "at_expiry");
    assert_eq!(client.look("x")["broken"], true);
    client.renew(&grant).problem(410, "lost");
    client.attempt("x").problem(409, "contended");

    let broken = client.post("break", &json!({"name": "x", "now": true})).ok();
    assert_eq!((text(&broken["free"]), token(&broken["holder"])), ("now", token(&grant)));
    client.take("x");
    assert_eq!(client.post("break", &json!({"name": "free"})).ok()["holder"], Value::Null);
}

fn a_break_for_one_holder_spares_any_other() {
    let (_server, client) = serve(&[]);
    let grant = client.take("x");
    let break_of =
        |holder: &str| client.post("break", &json!({"name": "x", "now": true, "holder": holder}));
    break_of(&STRANGER[..8]).problem(409, "contended");
    client.renew(&grant).ok();
    break_of(text(&client.look("x")["owner"])).ok();
    assert_eq!(client.look("x")["held"], false);

    let grant = client.take("x");
    break_of("").invalid(422, "`holder`");
    break_of(STRANGER).problem(409, "contended");
    assert_eq!(break_of(text(&grant["owner"])).ok()["holder"]["token"], grant["token"]);
}

fn info_tells_the_version_and_the_rights() {
    let (_server, client) = serve(&[]);
    let info = client.get("/v1/info").ok();
    let about_the_server = "answer_within_ms_max store store_address server";
    let fields = format!("version fenced stand_back_ms client rights prefixes {about_the_server}");
    assert_fields(&info, &fields);
    assert_eq!(
        (text(&info["version"]), &info["fenced"]),
        (env!("CARGO_PKG_VERSION"), &json!(true))
    );
    assert_eq!(info["rights"], json!(["acquire", "look", "break"]));
    assert_eq!(info["prefixes"], json!([""]));
}

fn openapi_has_every_request_of_the_manual() {
    let (_server, client) = serve(&[]);
    let document = client.get("/openapi.json").ok();
    assert!(text(&document["openapi"]).starts_with("3.1"));
    let requests = first_column("docs/server/protocol.md", "Request");
    for (method, path) in requests.iter().map(|request| request.split_once(' ').unwrap()) {
        assert!(document["paths"][path][method.to_lowercase()].is_object(), "{method} {path}");
    }
    let paths = document["paths"].as_object().unwrap().keys();
    assert_eq!(paths.filter(|path| path.starts_with("/v1/")).count(), requests.len());
}

fn one_connection_carries_requests_back_to_back() {
    let (_server, client) = serve(&[]);
    let fields = json!({"name": "x", "owner": OWNER}).to_string();
    let requests = ["acquire", "release", "renew"];
    let mut connection = client.connect();
    connection
        .send(requests.map(|name| client.request(&format!("POST /v1/{name}"), &fields)).concat());
    assert_eq!(requests.map(|_| connection.answer().status), [200, 200, 410]);
    connection.send(client.request("GET /v1/info", "")).answer().ok();
}

fn an_approximate_store_has_no_tokens() {
    let redis = RedisServer::start().unwrap();
    let (_server, client) = serve_on(&format!("redis://{}?call_limit_ms=20000", redis.address()));
    let grant = client.take("x");
    assert_fields(&grant, GRANT);
    assert_eq!((&grant["token"], &grant["store_id"]), (&Value::Null, &Value::Null));
    assert_eq!(client.get("/v1/info").ok()["fenced"], false);
}
