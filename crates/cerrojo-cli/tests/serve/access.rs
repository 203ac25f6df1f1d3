//! Who may do what, how the file of `--tokens` may be written, and what happens when it changes.

use std::{fs, os::unix::fs::symlink};

use cerrojo_tests::lock_server::LockServer;
use libtest_mimic::Trial;
use serde_json::{Value, json};

use crate::support::{
    ALL, Answer, Client, Files, OWNER, STRANGER, await_log, beside, entry, launch, logged, refusal,
    serve, test, text, until,
};

/// Each request that names a lock, and its right.
const ON_A_NAME: [(&str, &str); 14] = [
    ("acquire", "acquire"),
    ("hold", "acquire"),
    ("renew", "acquire"),
    ("downgrade", "acquire"),
    ("release", "acquire"),
    ("cancel", "acquire"),
    ("lock", "look"),
    ("waiters", "look"),
    ("events", "look"),
    ("break", "break"),
    ("once", "acquire"),
    ("start", "acquire"),
    ("finish", "acquire"),
    ("forget", "break"),
];

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test(every_request_needs_a_known_bearer_token),
        test(the_page_and_the_probes_need_no_credentials),
        test(every_request_needs_its_right),
        test(every_request_keeps_to_the_prefixes),
        test(lists_show_only_the_clients_prefixes),
        test(events_show_only_the_clients_prefixes),
        test(only_who_may_look_is_told_the_holder),
        test(jobs_are_shown_within_the_prefixes_and_their_hosts_to_who_may_look),
        test(secrets_are_shown_to_nobody_else),
        test(other_web_sites_are_refused_on_loopback),
        test(a_bearer_token_is_rotated_without_a_restart),
        test(a_wrong_or_missing_file_leaves_the_last_good_one),
        test(a_removed_client_keeps_its_holds_and_waits_and_loses_its_events),
        test(a_swapped_link_is_a_change),
        test(a_file_is_read_as_people_save_it),
        test(a_wrong_file_stops_the_start_and_says_why),
    ]
}

fn clients() -> String {
    [
        entry("admin-k3y", &[""], ALL),
        entry("billing-k3y", &["billing/", "shared/"], ALL),
        entry("acquire-k3y", &[""], &["acquire"]),
        entry("look-k3y", &[""], &["look"]),
        entry("break-k3y", &[""], &["break"]),
    ]
    .concat()
}

/// A server that demands credentials, and a client that has none yet.
fn guarded() -> (LockServer, Client, Files) {
    let files = Files::new();
    let (server, client) = serve(&["--tokens", &files.put("clients.toml", clients())]);
    (server, client, files)
}

/// The lock must be held by another owner, so that no request stays open but that for events.
fn ask(client: &Client, request: &str, name: &str) -> Answer {
    match request {
        "acquire" | "hold" => client.post(request, &json!({"name": name, "wait": 0})),
        "once" => client.post(request, &json!({"name": name, "key": "k", "wait": 0})),
        "start" => client.post(request, &json!({"name": name, "key": "k", "owner": STRANGER})),
        "finish" => client.post(request, &json!({"name": name, "exit_code": 0, "owner": STRANGER})),
        "forget" => client.post(request, &json!({"name": name, "all": true})),
        "break" => client.post(request, &json!({"name": name})),
        "lock" | "waiters" | "events" => client.get(&format!("/v1/{request}?name={name}")),
        _ => client.post(request, &json!({"name": name, "owner": STRANGER})),
    }
}

#[track_caller]
fn assert_allowed(client: &Client, request: &str, name: &str) {
    if request == "events" {
        client.events(&format!("?name={name}"));
    } else {
        let answer = ask(client, request, name);
        assert!([200, 409, 410].contains(&answer.status), "{request}: {answer:?}");
    }
}

fn every_request_needs_a_known_bearer_token() {
    let (_server, nobody, _files) = guarded();
    let file = clients();
    let hash = file.split('"').find(|word| word.len() == 64).unwrap();
    let wrong =
        ["admin-k3", "admin-k3yy", "ADMIN-K3Y", "", hash].map(|bearer| nobody.bearing(bearer));
    let bare = nobody.with("Authorization", "admin-k3y");
    for client in wrong.iter().chain([&nobody, &bare]) {
        let named = ON_A_NAME.map(|(request, _)| ask(client, request, "x"));
        let others = ["/v1/locks", "/v1/jobs", "/v1/job?name=x", "/v1/info", "/metrics"]
            .map(|target| client.get(target));
        for answer in named.iter().chain(&others).chain([&client.post("prune", &json!({}))]) {
            answer.problem(401, "unauthenticated");
            assert!(answer.header("www-authenticate").unwrap().starts_with("Bearer"));
        }
    }
    let info = nobody.with("Authorization", "bearer billing-k3y").get("/v1/info").ok();
    assert_eq!(
        (text(&info["client"]), &info["prefixes"]),
        ("billing", &json!(["billing/", "shared/"]))
    );
}

fn jobs_are_shown_within_the_prefixes_and_their_hosts_to_who_may_look() {
    let (_server, nobody, _files) = guarded();
    let [admin, billing, runner] =
        ["admin-k3y", "billing-k3y", "acquire-k3y"].map(|it| nobody.bearing(it));
    let long_ago =
        |name| json!({"name": name, "per": "1h", "since": "2020-01-01T00:00:00Z", "host": "app-1"});
    let owners = ["billing/run", "shop/run"]
        .map(|name| admin.post("once", &long_ago(name)).ok()["grant"]["owner"].clone());
    for target in ["/v1/jobs", "/metrics", "/v1/job?name=billing/run"] {
        until("the job is shown", || billing.get(target).body.contains("billing/run"));
        let body = billing.get(target).body;
        assert!(!body.contains("shop/run") && !body.contains(text(&owners[0])), "{body}");
    }
    billing.get("/v1/job?name=shop/run").problem(403, "forbidden");
    runner.get("/v1/jobs").problem(403, "forbidden");
    for (client, may_look) in [(admin, true), (runner, false)] {
        let behind = client.post("once", &json!({"name": "shop/run", "per": "1h"}));
        let answers = [
            client.get("/v1/job?name=shop/run"),
            client.post("once", &long_ago("shop/run")),
            behind,
        ];
        assert_eq!(
            answers.map(|it| (it.status, it.body.contains("app-1"))),
            [200, 200, 409].map(|it| (it, may_look))
        );
    }
}

fn the_page_and_the_probes_need_no_credentials() {
    let (_server, nobody, _files) = guarded();
    for target in ["/", "/openapi.json", "/healthz", "/readyz"] {
        assert_eq!(nobody.get(target).status, 200, "{target}");
    }
}

fn every_request_needs_its_right() {
    let (_server, nobody, _files) = guarded();
    nobody.bearing("admin-k3y").take("x");
    for &has in ALL {
        let client = nobody.bearing(&format!("{has}-k3y"));
        for (request, needs) in ON_A_NAME {
            if has == needs {
                assert_allowed(&client, request, "x");
            } else {
                ask(&client, request, "x").problem(403, "forbidden");
            }
        }
        let status = |needs| if has == needs { 200 } else { 403 };
        assert_eq!(client.get("/v1/locks").status, status("look"));
        assert_eq!(client.get("/metrics").status, status("look"));
        assert_eq!(client.post("prune", &json!({})).status, status("break"));
        assert_eq!(client.get("/v1/info").ok()["rights"], json!([has]));
    }
}

fn every_request_keeps_to_the_prefixes() {
    let (_server, nobody, _files) = guarded();
    let (admin, billing) = (nobody.bearing("admin-k3y"), nobody.bearing("billing-k3y"));
    for name in ["billing/x", "shared/x"] {
        admin.take(name);
        for (request, _) in ON_A_NAME {
            assert_allowed(&billing, request, name);
        }
    }
    for name in ["billing", "Billing/x", "shop/billing/x"] {
        let grant = admin.take(name);
        for (request, _) in ON_A_NAME {
            ask(&billing, request, name).problem(403, "forbidden");
        }
        billing.release(&grant).problem(403, "forbidden");
        admin.renew(&grant).ok();
    }
    billing.post("prune", &json!({})).problem(403, "forbidden");
}

fn lists_show_only_the_clients_prefixes() {
    let (_server, nobody, _files) = guarded();
    let (admin, billing) = (nobody.bearing("admin-k3y"), nobody.bearing("billing-k3y"));
    for name in ["a-secret", "billing/1", "billing/2", "c-secret", "shared/1", "z-secret"] {
        admin.take(name);
    }
    let (mut names, mut after) = (Vec::new(), Some(String::new()));
    while let Some(parameter) = after {
        let page = billing.get(&format!("/v1/locks?limit=1{parameter}")).ok();
        assert!(!page.to_string().contains("secret"), "{page}");
        names.extend(page["locks"].as_array().unwrap().iter().map(|lock| lock["name"].clone()));
        after = page["next"].as_str().map(|next| format!("&after={next}"));
    }
    assert_eq!(Value::from(names), json!(["billing/1", "billing/2", "shared/1"]));
    for query in ["prefix=c", "prefix=", "after=billing/2", "after=shared/1"] {
        assert!(!billing.get(&format!("/v1/locks?{query}")).body.contains("secret"));
    }
}

fn events_show_only_the_clients_prefixes() {
    let (server, nobody, _files) = guarded();
    let (_other, second) = beside(&server);
    let mut events = nobody.bearing("billing-k3y").events("");
    for (client, suffix) in [(&nobody.bearing("admin-k3y"), "exact"), (&second, "listed")] {
        client.take(&format!("a-secret/{suffix}"));
        let grant = client.take(&format!("billing/{suffix}"));
        assert_eq!(events.event().1["name"], grant["name"]);
    }
}

fn only_who_may_look_is_told_the_holder() {
    let (_server, nobody, _files) = guarded();
    let admin = nobody.bearing("admin-k3y");
    let fields =
        json!({"name": "x", "ttl": "10m", "owner": OWNER, "host": "app-1", "label": "plans"});
    admin.post("acquire", &fields).ok();
    assert_eq!(admin.attempt("x").problem(409, "contended")["holder"]["label"], "plans");
    let problem = nobody.bearing("acquire-k3y").attempt("x").problem(409, "contended");
    for secret in ["app-1", "plans", &OWNER[..8]] {
        assert!(!problem.to_string().contains(secret), "{problem}");
    }
}

fn secrets_are_shown_to_nobody_else() {
    let files = Files::new();
    let launch = launch(&["--tokens", &files.put("clients.toml", clients())]);
    let server = launch.env("CERROJO_LOG", "trace").start().unwrap();
    let admin = Client::of(&server).bearing("admin-k3y");
    let mut events = admin.events("");
    let (_hold, grant) = admin.hold(&json!({"name": "x", "ttl": "10m", "owner": OWNER}));
    let _waiter = admin.queue("acquire", &json!({"name": "x", "owner": STRANGER}));
    admin.renew(&grant).ok();
    admin.bearing("wrong-k3y").renew(&grant).problem(401, "unauthenticated");
    admin.post("renew", &json!({"name": "x", "owner": OWNER, "ttl": 0})).problem(422, "invalid");

    let targets = ["/v1/lock?name=x", "/v1/locks", "/v1/waiters?name=x", "/v1/info", "/metrics"];
    let mut shown = targets.map(|target| admin.get(target).body).concat();
    shown += &admin.attempt("x").body;
    shown += &admin.post("break", &json!({"name": "x", "now": true})).body;
    while events.event().0 != "lost" {}
    await_log(&server, "break", "ok");
    shown += &(events.seen + &server.log());
    assert!(shown.contains(&OWNER[..8]));
    for secret in [&OWNER[8..], &STRANGER[8..], "k3y"] {
        assert!(!shown.contains(secret), "{secret} is in {shown}");
    }
}

fn other_web_sites_are_refused_on_loopback() {
    let (server, client) = serve(&[]);
    let port = server.address().rsplit_once(':').unwrap().1;
    for origin in ["https://site.example", "null", "http://127.0.0.1:1", "http://localhost.example"]
    {
        client.with("Origin", origin).attempt("x").problem(403, "forbidden");
    }
    // A site whose name has come to mean 127.0.0.1.
    for host in ["site.example", "localhost.example", "127.0.0.1.example"] {
        let rebound = client.with("Host", &format!("{host}:{port}"));
        rebound.get("/v1/locks").problem(403, "forbidden");
        rebound
            .with("Origin", &format!("http://{host}:{port}"))
            .attempt("x")
            .problem(403, "forbidden");
    }
    assert_eq!(client.look("x")["held"], false);
    for host in ["127.0.0.1", "localhost", "[::1]"] {
        let page = client.with("Host", &format!("{host}:{port}"));
        page.with("Origin", &format!("http://{host}:{port}")).take(host);
    }
}

fn admin(bearer: &str) -> String {
    entry(bearer, &[""], ALL)
}

#[track_caller]
fn await_status(client: &Client, status: u16) {
    until(&format!("the status is {status}"), || client.get("/v1/info").status == status);
}

fn a_bearer_token_is_rotated_without_a_restart() {
    let files = Files::new();
    let path = files.put("clients.toml", admin("app-old"));
    let (_server, nobody) = serve(&["--tokens", &path]);
    let (old, new) = (nobody.bearing("app-old"), nobody.bearing("app-new"));
    let grant = old.take("x");
    let mut kept_alive = old.send("GET /v1/info", "");
    kept_alive.answer().ok();

    // The file is changed in place, as `cat >>` does it.
    fs::write(&path, admin("app-old") + &admin("app-new")).unwrap();
    await_status(&new, 200);
    old.renew(&grant).ok();
    files.put("clients.toml", admin("app-new"));
    await_status(&old, 401);
    kept_alive.send(old.request("GET /v1/info", "")).answer().problem(401, "unauthenticated");
    new.release(&grant).ok();
    new.await_reload("tokens", "ok");
}

fn a_wrong_or_missing_file_leaves_the_last_good_one() {
    let files = Files::new();
    let path = files.put("clients.toml", admin("app-old"));
    let (server, nobody) = serve(&["--tokens", &path]);
    let old = nobody.bearing("app-old");
    let warnings = || {
        let about_it =
            logged(&server).into_iter().filter(|line| line.to_string().contains("clients.toml"));
        about_it.filter(|line| line["level"] == "WARN").count()
    };
    files.put("clients.toml", "[[client]\n");
    old.await_reload("tokens", "failed");
    until("a warning names the file", || warnings() > 0);
    let before = warnings();
    fs::remove_file(&path).unwrap();
    until("another warning names the file", || warnings() > before);
    old.take("x");
    files.put("clients.toml", admin("app-new"));
    await_status(&nobody.bearing("app-new"), 200);
    files.put("clients.toml", "client = []\n");
    await_status(&nobody.bearing("app-new"), 401);
}

fn a_removed_client_keeps_its_holds_and_waits_and_loses_its_events() {
    let files = Files::new();
    let (_server, nobody) =
        serve(&["--tokens", &files.put("clients.toml", admin("app-1") + &admin("ops-1"))]);
    let (app, ops) = (nobody.bearing("app-1"), nobody.bearing("ops-1"));
    let (_hold, grant) = app.hold(&json!({"name": "x", "ttl": "10m"}));
    let mut waiter = app.queue("acquire", &json!({"name": "x"}));
    let mut events = app.events("");
    files.put("clients.toml", admin("ops-1"));
    await_status(&app, 401);
    assert_eq!(ops.look("x")["token"], grant["token"]);
    ops.post("break", &json!({"name": "x", "now": true})).ok();
    waiter.answer().ok();
    events.await_end();
    assert!(!events.seen.contains("lost"), "{}", events.seen);
}

/// Kubernetes updates a mounted secret in this way.
fn a_swapped_link_is_a_change() {
    let files = Files::new();
    symlink(files.put("first", admin("app-old")), files.path("clients.toml")).unwrap();
    symlink(files.put("second", admin("app-new")), files.path("link")).unwrap();
    let (_server, nobody) = serve(&["--tokens", &files.path("clients.toml")]);
    fs::rename(files.path("link"), files.path("clients.toml")).unwrap();
    await_status(&nobody.bearing("app-new"), 200);
}

fn hash_in(file: &str) -> &str {
    file.split('"').find(|word| word.len() == 64).unwrap()
}

fn a_file_is_read_as_people_save_it() {
    let (files, plain) = (Files::new(), admin("app-1"));
    for saved in [
        format!("\u{feff}{}", plain.replace('\n', "\r\n")),
        format!("# Año 2027\n\n{}", plain.replace('\n', " \t\n\n  ").replace('"', "'").trim_end()),
        // This is how PowerShell's Get-FileHash prints a hash.
        plain.replace(hash_in(&plain), &hash_in(&plain).to_uppercase()),
    ] {
        let (_server, nobody) = serve(&["--tokens", &files.put("clients.toml", &saved)]);
        assert_eq!(nobody.bearing("app-1").get("/v1/info").ok()["client"], "app", "{saved}");
    }
}

fn a_wrong_file_stops_the_start_and_says_why() {
    let (files, plain) = (Files::new(), admin("app-1"));
    let hash = hash_in(&plain);
    let utf16 = format!("\u{feff}{plain}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let wrong: [(Vec<u8>, &str); 9] = [
        (plain.replace("prefixes", "prefix").into(), "prefix"),
        (plain.replace("[[client]]", "[[clients]]").into(), "clients"),
        (plain.replace("look", "read").into(), "read"),
        (plain.replace(hash, "the-bearer-itself").into(), "sha256"),
        (plain.replace(hash, &hash[1..]).into(), "sha256"),
        (plain.replace(&format!("sha256 = \"{hash}\""), "").into(), "sha256"),
        (plain.replace("\"app\"", "“app”").into(), "line 2"),
        ((plain.clone() + &plain.replace("app", "copy")).into(), "line 6"),
        (utf16, "UTF-8"),
    ];
    for (content, word) in wrong {
        let message = refusal(&["--tokens", &files.put("wrong.toml", content)]);
        assert!(message.contains("wrong.toml") && message.contains(word), "{word}: {message}");
        assert!(!message.contains("the-bearer-itself"), "{message}");
    }
    assert!(refusal(&["--tokens", &files.path("missing.toml")]).contains("missing.toml"));
}
