//! A real `cerrojo serve` answers the requests of a client of ddb1128, on each route.

use std::{fs, thread};

use serde_json::{Value, json};

use crate::program::{Answer, Site, eventually, has, send};

tests![
    a_lease_is_taken_renewed_downgraded_and_released,
    holders_are_listed_and_broken,
    a_waiter_is_listed_and_cancelled,
    a_hold_and_events_are_streamed,
    clients_have_their_rights,
];

const OWNER: &str = "0123456789abcdef0123456789abcdef";
const GRANT: &str = "name owner share token store_id ttl_ms valid_for_ms waited_ms";
const HOLDER: &str = "name held owner share token host pid label held_for_ms ends_in_ms broken";

fn post(port: u16, route: &str, body: Value) -> Answer {
    let headers = ["Content-Type: application/json"];
    send(port, &format!("POST /v1/{route}"), &headers, &body.to_string())
}

fn get(port: u16, route: &str) -> Answer {
    send(port, &format!("GET /v1/{route}"), &[], "")
}

#[track_caller]
fn problem(answer: Answer, status: u16, kind: &str) -> Value {
    let problem = answer.json(status);
    has(&problem, json!({"status": status, "kind": kind}), "title detail");
    problem
}

async fn a_lease_is_taken_renewed_downgraded_and_released() {
    let site = Site::new();
    let (_server, port) = site.serve("");
    let port = port.number();
    let request = json!({
        "name": "a/b", "owner": OWNER, "share": "exclusive", "ttl": "600000ms", "wait": "0ms",
        "host": "app-1", "pid": 7, "label": "job",
    });
    let grant = post(port, "acquire", request.clone()).json(200);
    has(
        &grant,
        json!({"name": "a/b", "owner": OWNER, "share": "exclusive", "ttl_ms": 600_000}),
        GRANT,
    );
    assert!(grant["valid_for_ms"].is_u64() && grant["waited_ms"].is_u64());
    let token: u64 = grant["token"].as_str().unwrap().parse().unwrap();
    let same = json!({"token": token.to_string(), "store_id": grant["store_id"].as_str().unwrap()});
    has(&post(port, "acquire", request).json(200), same.clone(), GRANT);

    let holder = json!({
        "name": "a/b", "held": true, "owner": OWNER[..8], "share": "exclusive", "token": token.to_string(),
        "host": "app-1", "pid": 7, "label": "job", "broken": false,
    });
    let lock = get(port, "lock?name=a%2Fb").json(200);
    has(&lock, holder.clone(), HOLDER);
    has(&lock["holders"][0], holder.clone(), HOLDER);
    let refusal =
        problem(post(port, "acquire", json!({"name": "a/b", "wait": 0})), 409, "contended");
    has(&refusal["holder"], holder, HOLDER);

    let ours = json!({"name": "a/b", "owner": OWNER});
    for ttl in [json!("10m"), json!("1h"), json!("600s"), json!("600"), json!(600), json!(null)] {
        let renewed = post(port, "renew", json!({"name": "a/b", "owner": OWNER, "ttl": ttl}));
        has(&renewed.json(200), same.clone(), GRANT);
    }
    let downgraded = post(port, "downgrade", ours.clone()).json(200);
    has(&downgraded, json!({"name": "a/b", "share": "shared"}), "");
    has(
        &post(port, "release", ours.clone()).json(200),
        json!({"name": "a/b", "released": true}),
        "",
    );
    for route in ["renew", "downgrade", "release"] {
        problem(post(port, route, ours.clone()), 410, "lost");
    }
    has(&get(port, "lock?name=a%2Fb").json(200), json!({"name": "a/b", "held": false}), "");
    let next = send(port, "POST /v1/acquire", &[], r#"{"name":"a/b"}"#).json(200);
    has(&next, json!({"share": "exclusive", "ttl_ms": 30_000}), GRANT);
    assert!(next["token"].as_str().unwrap().parse::<u64>().unwrap() > token);

    problem(send(port, "POST /v1/acquire", &[], "{"), 400, "invalid");
    problem(get(port, "no-such-route"), 404, "invalid");
    problem(get(port, "release"), 405, "invalid");
    problem(post(port, "acquire", json!({"name": ""})), 422, "invalid");
    for path in ["/", "/healthz", "/readyz", "/metrics"] {
        assert_eq!(send(port, &format!("GET {path}"), &[], "").status, 200, "{path}");
    }
}

async fn holders_are_listed_and_broken() {
    let site = Site::new();
    let (_server, port) = site.serve("");
    let port = port.number();
    let acquire = |name: &str, share: &str| {
        post(port, "acquire", json!({"name": name, "share": share, "ttl": "10m", "wait": 0}))
    };
    let readers = [(); 3]
        .map(|()| acquire("x/1", "shared").json(200)["owner"].as_str().unwrap()[..8].to_owned());
    has(&acquire("x/2", "2/3").json(200), json!({"share": "2/3"}), GRANT);
    acquire("y", "exclusive").json(200);
    problem(acquire("x/2", "2/3"), 409, "contended");
    problem(acquire("x/2", "1/4"), 422, "invalid");

    let page = get(port, "locks?prefix=x%2F&limit=1").json(200);
    has(&page, json!({"next": "x/1"}), "locks");
    has(&page["locks"][0]["holders"][2], json!({"owner": readers[2], "share": "shared"}), HOLDER);
    let page = get(port, "locks?prefix=x%2F&after=x%2F1").json(200);
    has(&page, json!({"next": null}), "locks");
    assert_eq!(page["locks"].as_array().unwrap().len(), 1);
    has(&page["locks"][0], json!({"name": "x/2", "share": "2/3"}), HOLDER);

    let broken =
        post(port, "break", json!({"name": "x/1", "holder": readers[1], "now": true})).json(200);
    has(&broken, json!({"name": "x/1", "free": "now"}), "holders");
    has(&broken["holder"], json!({"owner": readers[1]}), HOLDER);
    problem(post(port, "break", json!({"name": "x/1", "holder": readers[1]})), 409, "contended");
    let broken =
        post(port, "break", json!({"name": "x/1", "holders": [readers[0], readers[2]]})).json(200);
    has(&broken, json!({"free": "at_expiry"}), "holder");
    assert_eq!(broken["holders"].as_array().unwrap().len(), 2);
    let nobody = post(port, "break", json!({"name": "free"})).json(200);
    has(&nobody, json!({"holder": null, "holders": []}), "name free");
    for body in ["", "{}"] {
        assert!(send(port, "POST /v1/prune", &[], body).json(200)["pruned"].is_u64());
    }
}

async fn a_waiter_is_listed_and_cancelled() {
    let site = Site::new();
    let (_server, port) = site.serve("");
    let port = port.number();
    post(port, "acquire", json!({"name": "a", "ttl": "10m"})).json(200);
    let ours = json!({"name": "a", "owner": OWNER});
    let request = json!({"name": "a", "owner": OWNER, "share": "shared", "label": "job"});
    let waiter = thread::spawn(move || post(port, "acquire", request));
    let waiters = eventually("the waiter is listed", || {
        Some(get(port, "waiters?name=a").json(200)).filter(|it| it["waiters"][0].is_object())
    });
    has(&waiters, json!({"name": "a"}), "");
    has(&waiters["waiters"][0], json!({"share": "shared"}), "id host pid label");
    has(&post(port, "cancel", ours).json(200), json!({"name": "a", "cancelled": true}), "");
    problem(waiter.join().unwrap(), 409, "contended");
    let nobody = post(port, "cancel", json!({"name": "b", "owner": OWNER})).json(200);
    has(&nobody, json!({"cancelled": false}), "name");
}

async fn a_hold_and_events_are_streamed() {
    let site = Site::new();
    let (_server, port) = site.serve("");
    let port = port.number();
    let mut streams = ["events?name=a", "events?prefix=a"].map(|route| get(port, route));
    let mut expect = |event: &str, values: Value, others: &str| {
        for stream in &mut streams {
            assert!(stream.status == 200 && stream.head.contains("text/event-stream"));
            let start = format!("event: {event}");
            eventually(event, || (stream.line().trim_end() == start).then_some(()));
            let data = eventually(event, || stream.line().strip_prefix("data:").map(str::to_owned));
            has(&serde_json::from_str(&data).unwrap_or_default(), values.clone(), others);
        }
    };
    let event = "name owner share token host pid label reason exact";
    expect("ready", json!({}), "");

    let mut hold = post(port, "hold", json!({"name": "a", "ttl": "10m", "label": "leader"}));
    assert!(hold.status == 200 && hold.head.contains("application/x-ndjson"));
    let mut line = |event: &str| {
        let line =
            || serde_json::from_str::<Value>(&hold.line()).ok().filter(|it| it["event"] == event);
        eventually(event, line)
    };
    let grant = line("granted");
    has(&grant, json!({"name": "a"}), GRANT);
    expect("granted", json!({"name": "a", "token": grant["token"], "label": "leader"}), event);
    has(&line("held"), json!({"name": "a"}), "valid_for_ms");
    post(port, "downgrade", json!({"name": "a", "owner": grant["owner"]})).json(200);
    expect("downgraded", json!({"name": "a", "share": "shared"}), event);
    post(port, "break", json!({"name": "a", "now": true})).json(200);
    expect("lost", json!({"name": "a"}), event);
    has(&line("lost"), json!({"name": "a"}), "");

    post(port, "acquire", json!({"name": "a", "owner": OWNER, "ttl": "10m"})).json(200);
    post(port, "release", json!({"name": "a", "owner": OWNER})).json(200);
    expect("released", json!({"name": "a"}), event);
}

async fn clients_have_their_rights() {
    let site = Site::new();
    // The hash is that of `abc`.
    let clients = r#"
        [[client]]
        name = "billing"
        sha256 = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
        prefixes = ["billing/"]
        rights = ["acquire", "look"]"#;
    fs::write(site.path("clients.toml"), clients).unwrap();
    let (_server, port) = site.serve(
        "--tokens clients.toml --without-tls --request-time 1m --client-waits-max 9 --client-locks-max 1 \
         --client-rate-max 9999 --requests-max 99 --locks-max 99 --connections-max 99",
    );
    let port = port.number();
    let billing =
        |request: &str, body: &str| send(port, request, &["Authorization: Bearer abc"], body);
    problem(get(port, "info"), 401, "unauthenticated");
    let info = json!({"client": "billing", "fenced": true, "prefixes": ["billing/"], "rights": ["acquire", "look"]});
    has(&billing("GET /v1/info", "").json(200), info, "version");
    problem(billing("POST /v1/acquire", r#"{"name":"other"}"#), 403, "forbidden");
    problem(billing("POST /v1/break", r#"{"name":"billing/1"}"#), 403, "forbidden");
    billing("POST /v1/acquire", r#"{"name":"billing/1","ttl":"10m"}"#).json(200);
    let limited = billing("POST /v1/acquire", r#"{"name":"billing/2"}"#);
    assert!(limited.head.contains("retry-after:"));
    problem(limited, 429, "limit");
}
