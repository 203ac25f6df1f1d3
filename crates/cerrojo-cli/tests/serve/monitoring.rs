//! The log on stderr, and `/metrics`.

use std::{
    io::{self, BufRead, BufReader, PipeReader, PipeWriter},
    thread,
};

use cerrojo_testbed::{Port, Process};
use cerrojo_tests::LONG;
use libtest_mimic::Trial;
use serde_json::{Value, json};

use crate::support::{
    ALL, Client, Files, OWNER, await_log, cerrojo, entry, first_column, launch, logged, serve,
    test, text, until,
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
        test(two_busy_servers_on_one_pipe_lose_no_line_and_mix_none),
        test(requests_are_counted_by_their_outcome),
        test(gauges_rise_and_come_back),
        test(the_manual_has_every_metric),
        test(a_client_cannot_make_new_series),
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

/// A server that has logged so many long lines.
fn logging(stderr: PipeWriter, lines: usize) -> (Process, Client) {
    let port = Port::reserve().unwrap();
    let mut command = cerrojo("memory:", &["--json", "serve", "--listen", &port.address()]);
    let server = Process::spawn(command.stderr(stderr)).unwrap();
    server.line(LONG).unwrap();
    let client = Client::at(&port.address());
    let renew = json!({"name": "x".repeat(512), "owner": OWNER}).to_string();
    let (mut connection, renew) = (client.connect(), client.request("POST /v1/renew", renew));
    for _ in 0..lines {
        assert_eq!(connection.send(&renew).answer().status, 410);
    }
    (server, client)
}

/// A server that has logged more than its pipe and its queue hold.
fn flooded() -> (Process, Client, PipeReader) {
    let (log, stderr) = io::pipe().unwrap();
    let (server, client) = logging(stderr, 1500);
    (server, client, log)
}

/// The pipe is full at first, so both servers have many lines to write at once.
fn two_busy_servers_on_one_pipe_lose_no_line_and_mix_none() {
    let (log, stderr) = io::pipe().unwrap();
    let servers = [stderr.try_clone().unwrap(), stderr].map(|stderr| logging(stderr, 800).0);
    let reader = thread::spawn(|| Vec::from_iter(BufReader::new(log).lines().map(Result::unwrap)));
    for mut server in servers {
        server.terminate().unwrap();
        server.wait(LONG).unwrap();
    }
    let parse = |line: &String| serde_json::from_str(line).unwrap_or_else(|_| panic!("{line}"));
    let lines: Vec<Value> = reader.join().unwrap().iter().map(parse).collect();
    assert_eq!(lines.iter().filter(|line| line["request"] == "renew").count(), 1600);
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

fn requests_are_counted_by_their_outcome() {
    let (_server, client) = serve(&[]);
    let grant = client.take("x");
    client.attempt("x");
    client.attempt("x");
    drop(client.queue("acquire", &json!({"name": "x"})));
    client.await_waiting(0);
    client.release(&grant);
    client.renew(&grant);
    client.look("x");

    for (request, outcome, count) in [
        ("acquire", "ok", 1),
        ("acquire", "contended", 2),
        ("acquire", "gone", 1),
        ("release", "ok", 1),
        ("renew", "lost", 1),
        ("lock", "ok", 1),
    ] {
        let labels = [("request", request), ("outcome", outcome)];
        client.await_metric("cerrojo_server_requests_total", &labels, count);
    }
    client.await_metric(
        "cerrojo_server_request_seconds_bucket",
        &[("request", "renew"), ("le", "+Inf")],
        1,
    );
    client.await_metric(
        "cerrojo_acquisitions_total",
        &[("backend", "local"), ("outcome", "granted")],
        1,
    );
}

fn gauges_rise_and_come_back() {
    let (_server, client) = serve(&[]);
    let grant = client.take("x");
    // The request for the metrics may count itself.
    let open_requests = || client.metric("cerrojo_server_open_requests", &[]);
    until("no other request is open", || open_requests() <= 1);
    let hold = client.hold(&json!({"name": "y", "ttl": "10m"}));
    let open = (hold, client.events(""), client.queue("acquire", &json!({"name": "x"})));
    client.await_metric("cerrojo_server_locks", &[], 2);
    client.await_metric("cerrojo_server_connections", &[], 4);
    until("three other requests are open", || (3..=4).contains(&open_requests()));

    drop(open);
    client.await_waiting(0);
    client.release(&grant).ok();
    client.await_metric("cerrojo_server_locks", &[], 0);
    client.await_metric("cerrojo_server_connections", &[], 1);
    until("no other request is open", || open_requests() <= 1);
    client.await_metric("cerrojo_hold_seconds_count", &[], 1);
}

fn the_manual_has_every_metric() {
    let (_server, client) = serve(&[]);
    drop(client.hold(&json!({"name": "x"})));
    let pages = ["docs/server/operations.md", "docs/watching.md"];
    let documented = pages.map(|page| first_column(page, "Name")).concat();
    let page = client.get("/metrics");
    assert!(page.header("content-type").unwrap().starts_with("text/plain"));
    for line in page.body.lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
        let (name, kind) = line.split_once(' ').unwrap();
        assert!(documented.iter().any(|row| row == name) && kind != "summary", "{line}");
    }
}

fn a_client_cannot_make_new_series() {
    let (_server, client) = serve(&[]);
    client.take("made-up");
    client.get("/v1/made-up");
    client.send("MADE-UP /v1/lock", "").answer();
    assert!(!client.get("/metrics").body.to_lowercase().contains("made-up"));
}
