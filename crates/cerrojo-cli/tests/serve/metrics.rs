//! `/metrics`

use libtest_mimic::Trial;
use serde_json::json;

use crate::rig::{first_column, serve, test, until};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test(requests_are_counted_by_their_outcome),
        test(gauges_rise_and_come_back),
        test(the_manual_has_every_metric),
        test(a_client_cannot_make_new_series),
    ]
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
