//! The lines on stderr.

use std::{
    io::{self, BufRead, BufReader, PipeReader},
    thread,
};

use cerrojo_testbed::{Port, Process};
use cerrojo_tests::LONG;
use libtest_mimic::Trial;
use serde_json::{Value, json};

use crate::rig::{
    ALL, Client, Files, OWNER, await_log, cerrojo, entry, launch, logged, serve, test, text, until,
};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test(each_request_that_may_change_something_is_one_line),
        test(a_line_says_who_did_what),
        test(a_break_is_one_line_that_says_all),
        test(a_name_cannot_forge_a_line),
        test(the_level_warn_turns_the_lines_off),
        test(a_log_that_nobody_reads_does_not_stop_the_server),
        test(dropped_lines_are_counted),
    ]
}

fn each_request_that_may_change_something_is_one_line() {
    let (mut server, client) = serve(&[]);
    let grant = client.take("x");
    client.attempt("x");
    client.attempt("");
    for target in ["/v1/lock?name=x", "/v1/locks", "/v1/info", "/metrics", "/healthz", "/"] {
        client.get(target);
    }
    client.renew(&grant);
    client.post("cancel", &json!({"name": "x", "owner": OWNER}));
    client.release(&grant);
    client.release(&grant);
    client.post("break", &json!({"name": "x"}));
    client.post("prune", &json!({}));
    drop(client.hold(&json!({"name": "x"})));
    client.await_free("x");
    server.terminate().unwrap();

    let lines = logged(&server).into_iter().filter(|line| line["request"].is_string());
    let (ends, lines): (Vec<_>, Vec<_>) = lines.partition(|line| line["request"] == "hold_end");
    let told =
        lines.iter().map(|line| format!("{} {}", text(&line["request"]), text(&line["outcome"])));
    let expected = "acquire ok, acquire contended, acquire invalid, renew ok, cancel ok, release ok, \
        release lost, break ok, prune ok, hold ok";
    assert_eq!((told.collect::<Vec<_>>().join(", ").as_str(), ends.len()), (expected, 1));
}

fn a_line_says_who_did_what() {
    let files = Files::new();
    let (server, nobody) =
        serve(&["--tokens", &files.put("clients.toml", entry("app-1", &["x"], ALL))]);
    let app = nobody.bearing("app-1");
    let grant = app.post("acquire", &json!({"name": "x", "owner": OWNER})).ok();
    let line = await_log(&server, "acquire", "ok");
    assert!(line["client"] == "app" && text(&line["peer"]).starts_with("127.0.0.1"), "{line}");
    assert!(line["lock"] == "x" && line["owner"] == OWNER[..8], "{line}");
    assert!(line["token"] == grant["token"] && line["elapsed_ms"].is_number(), "{line}");
    app.attempt("y");
    assert_eq!(await_log(&server, "acquire", "forbidden")["client"], "app");
    nobody.attempt("x");
    assert!(await_log(&server, "acquire", "unauthenticated")["peer"].is_string());
}

fn a_break_is_one_line_that_says_all() {
    let (mut server, client) = serve(&[]);
    let readers =
        [(); 2].map(|()| client.post("acquire", &json!({"name": "x", "share": "shared"})).ok());
    let owners = readers.each_ref().map(|grant| &text(&grant["owner"])[..8]);
    client.post("break", &json!({"name": "x", "now": true, "holders": owners})).ok();
    server.terminate().unwrap();
    let lines = logged(&server).into_iter().filter(|line| line["lock"] == "x");
    let [line] = &lines.filter(|line| line["request"] != "acquire").collect::<Vec<_>>()[..] else {
        panic!("{}", server.log())
    };
    assert!(line["client"] == "127.0.0.1" && line["now"] == true, "{line}");
    assert_eq!(line["holders"], owners.join(","));
}

fn a_name_cannot_forge_a_line() {
    let server = launch(&[]).plain().env("CERROJO_LOG", "info").start().unwrap();
    let client = Client::of(&server);
    let field = client.take(r#"a" outcome="forged"#);
    client.post("break", &json!({"name": field["name"]})).ok();
    client.attempt("x\nforged\u{1b}[31m");
    client.post("acquire", &json!({"name": "x", "y\nforged": 1}));
    client.post("acquire", &json!({"name": "x", "label": "y\nforged\u{1b}[31m"}));
    client.take("last");
    until("the last request is logged", || server.log().contains("last"));
    let log = server.log();
    assert!(!log.contains("\nforged") && !log.contains('\u{1b}'), "{log}");
    assert!(!log.contains(r#"outcome="forged"#), "{log}");
}

fn the_level_warn_turns_the_lines_off() {
    let mut server = launch(&[]).env("CERROJO_LOG", "warn").start().unwrap();
    let client = Client::of(&server);
    client.release(&client.take("x")).ok();
    server.terminate().unwrap();
    assert_eq!(server.log(), "");
}

/// A server that has logged more than its pipe and its queue hold.
fn flooded() -> (Process, Client, PipeReader) {
    let (port, (log, stderr)) = (Port::reserve().unwrap(), io::pipe().unwrap());
    let mut command = cerrojo("memory:", &["--json", "serve", "--listen", &port.address()]);
    let server = Process::spawn(command.stderr(stderr)).unwrap();
    server.line(LONG).unwrap();
    let client = Client::at(&port.address());
    let renew = json!({"name": "x".repeat(512), "owner": OWNER}).to_string();
    let (mut connection, renew) = (client.connect(), client.request("POST /v1/renew", renew));
    for _ in 0..1500 {
        assert_eq!(connection.send(&renew).answer().status, 410);
    }
    (server, client, log)
}

fn a_log_that_nobody_reads_does_not_stop_the_server() {
    let (mut server, _, _log) = flooded();
    server.terminate().unwrap();
    assert!(server.wait(LONG).unwrap().success());
}

fn dropped_lines_are_counted() {
    let (_server, client, log) = flooded();
    let mut lines = BufReader::new(log).lines().map(Result::unwrap);
    let reader = thread::spawn(move || lines.find(|line| line.contains("lines are missing")));
    until("the log tells of the gap", || {
        client.post("prune", &json!({})).ok();
        reader.is_finished()
    });
    let notice = reader.join().unwrap().unwrap();
    assert!(serde_json::from_str::<Value>(&notice).is_ok(), "{notice}");
}
