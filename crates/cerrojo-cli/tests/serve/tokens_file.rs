//! The file of `--tokens`: how it may be written, and what happens when it changes.

use std::{fs, os::unix::fs::symlink};

use libtest_mimic::Trial;
use serde_json::json;

use crate::rig::{ALL, Client, Files, entry, logged, refusal, serve, test, until};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test(a_bearer_token_is_rotated_without_a_restart),
        test(a_wrong_or_missing_file_leaves_the_last_good_one),
        test(a_removed_client_keeps_its_holds_and_waits_and_loses_its_events),
        test(a_swapped_link_is_a_change),
        test(a_file_is_read_as_people_save_it),
        test(a_wrong_file_stops_the_start_and_says_why),
    ]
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

    // In place, as `cat >>` does it.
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
        // As PowerShell's Get-FileHash prints it.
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
        ((plain.clone() + &plain.replace("app", "twin")).into(), "line 6"),
        (utf16, "UTF-8"),
    ];
    for (content, word) in wrong {
        let message = refusal(&["--tokens", &files.put("wrong.toml", content)]);
        assert!(message.contains("wrong.toml") && message.contains(word), "{word}: {message}");
        assert!(!message.contains("the-bearer-itself"), "{message}");
    }
    assert!(refusal(&["--tokens", &files.path("missing.toml")]).contains("missing.toml"));
}
