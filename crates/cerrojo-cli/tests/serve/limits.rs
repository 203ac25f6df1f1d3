//! Each limit refuses clearly, and gives its room back. All servers here have a cap on their memory.

use cerrojo_testbed::Certificates;
use cerrojo_tests::{LONG, lock_server::LockServer};
use libtest_mimic::Trial;
use serde_json::json;

use crate::support::{
    ALL, Answer, Client, Connection, Files, OWNER, beside, curl, entry, launch, long, needing,
    test, until,
};

pub(crate) fn tests() -> Vec<Trial> {
    let mut tests = long([test(an_idle_connection_is_closed)]);
    tests.extend([
        test(a_lock_that_expires_gives_its_room_back),
        test(a_wait_and_a_hold_outlast_the_request_time),
        test(a_slow_body_is_408),
        test(a_connection_without_a_valid_request_is_closed),
        test(a_large_body_is_413),
        test(a_large_head_is_431),
        test(waits_and_event_streams_are_limited_for_each_client),
        test(locks_are_limited_for_each_client),
        needing(&["curl"], without_tokens_each_address_is_a_client),
        test(locks_are_limited_for_all_clients),
        test(a_release_through_another_server_gives_the_room_back),
        test(a_retry_at_the_limits_takes_the_room_of_its_first_request),
        test(the_rate_is_limited_and_renewals_have_their_own),
        test(open_requests_are_limited_and_renewals_have_a_reserve),
        test(waiters_leave_connections_for_holders_and_operators),
        test(holds_of_known_owners_leave_connections_too),
        test(waits_that_change_their_connections_leave_some_too),
        test(a_connection_too_many_is_503),
        test(few_open_files_mean_few_connections),
        needing(&["curl"], with_tls_a_connection_too_many_is_closed),
    ]);
    tests
}

fn capped(arguments: &[&str]) -> (LockServer, Client) {
    let server =
        launch(arguments).memory_cap(256).env("TOKIO_WORKER_THREADS", "2").start().unwrap();
    let client = Client::of(&server);
    (server, client)
}

/// Two entries of the client `app`, and the client `ops`.
fn with_clients(arguments: &[&str]) -> (LockServer, [Client; 3], Files) {
    let (files, bearers) = (Files::new(), ["app-1", "app-2", "ops-1"]);
    let tokens =
        files.put("clients.toml", bearers.map(|bearer| entry(bearer, &[""], ALL)).concat());
    let (server, nobody) = capped(&[arguments, &["--tokens", &tokens]].concat());
    (server, bearers.map(|bearer| nobody.bearing(bearer)), files)
}

#[track_caller]
fn assert_limited(answer: &Answer) {
    answer.problem(429, "limit");
    answer.header("retry-after").unwrap().parse::<u32>().unwrap();
}

#[track_caller]
fn assert_counted(client: &Client, limit: &str) {
    assert!(client.metric("cerrojo_server_refused_total", &[("limit", limit)]) > 0);
}

fn a_large_body_is_413() {
    let (_server, client) = capped(&[]);
    let padded = |length: usize| format!("{:length$}", r#"{"name": "x"}"#);
    client.send("POST /v1/acquire", padded(16 * 1024)).answer().ok();
    client.send("POST /v1/acquire", padded(16 * 1024 + 1)).answer().problem(413, "invalid");

    let start = "POST /v1/acquire HTTP/1.1\r\nHost: localhost\r\n";
    let announced = format!("{start}Content-Length: 1000000000000\r\n\r\n");
    client.connect().send(announced).answer().problem(413, "invalid");
    let chunk = format!("2000\r\n{}\r\n", " ".repeat(0x2000));
    let chunked = format!("{start}Transfer-Encoding: chunked\r\n\r\n{}", chunk.repeat(3));
    client.connect().send(chunked).answer().problem(413, "invalid");
}

fn a_large_head_is_431() {
    let (_server, client) = capped(&[]);
    client.with("Cookie", &"c".repeat(31 * 1024)).get("/v1/info").ok();
    for kibibytes in [33, 40, 100] {
        let answer = client.with("Cookie", &"c".repeat(kibibytes * 1024)).get("/v1/info");
        assert_eq!(answer.status, 431);
    }
}

/// After a stall the server may close a connection before it has read the request.
fn admitted(client: &Client) -> Connection {
    let mut admitted = None;
    until("a request is in time", || {
        let mut connection = client.send("GET /v1/info", "");
        admitted = connection.try_answer().is_ok().then_some(connection);
        admitted.is_some()
    });
    admitted.unwrap()
}

fn a_slow_body_is_408() {
    let (_server, client) = capped(&["--request-time", "1s"]);
    let request = client.request("POST /v1/acquire", r#"{"name": "x"}"#);
    let answer = admitted(&client).send(&request[..request.len() - 1]).answer();
    answer.problem(408, "invalid");
    assert_eq!(answer.header("connection"), Some("close"));
}

fn a_connection_without_a_valid_request_is_closed() {
    let (_server, [app, ..], _files) = with_clients(&["--request-time", "1s"]);
    let (mut known, mut silent, mut slow) = (admitted(&app), app.connect(), app.connect());
    slow.send("GET /v1/info HTTP/1.1\r\nHost: local");
    let (stranger, mut knocking) = (app.bearing("wrong"), app.connect());
    until("wrong credentials do not keep a connection", || {
        knocking.send(stranger.request("GET /v1/info", "")).try_answer().is_err()
    });
    assert!(silent.is_closed_soon() && slow.is_closed_soon());
    known.send(app.request("GET /v1/info", "")).answer().ok();
}

fn a_wait_and_a_hold_outlast_the_request_time() {
    let (_server, client) = capped(&["--request-time", "1s"]);
    let mut hold = admitted(&client);
    hold.send(client.request("POST /v1/hold", r#"{"name": "x", "ttl": "10m"}"#));
    let mut hold = hold.stream("application/x-ndjson");
    hold.expect("granted");
    let wait = client.request("POST /v1/acquire", r#"{"name": "x", "wait": "2s"}"#);
    admitted(&client).send(wait).answer().problem(409, "contended");
    hold.expect("held");
}

fn an_idle_connection_is_closed() {
    let (_server, client) = capped(&[]);
    let grant = client.take("x");
    let mut waiter = client.queue("acquire", &json!({"name": "x"}));
    let mut idle = admitted(&client);
    assert!((0..150 / LONG.as_secs()).any(|_| idle.is_closed_soon()));
    client.release(&grant).ok();
    waiter.answer().ok();
}

fn waits_and_event_streams_are_limited_for_each_client() {
    let (_server, [app, same_app, ops], _files) = with_clients(&["--client-waits-max", "2"]);
    let (grant, fields) = (app.take("x"), json!({"name": "x"}));
    let (waiter, _events) = (app.queue("acquire", &fields), same_app.events(""));
    assert_limited(&app.post("acquire", &fields));
    assert_limited(&same_app.post("hold", &fields));
    assert_limited(&app.get("/v1/events"));
    assert_counted(&ops, "waits");
    app.renew(&grant).ok();
    app.take("one attempt is no wait");
    let _other = ops.queue("acquire", &fields);
    drop(waiter);
    until("there is room", || app.post("acquire", &json!({"name": "y"})).status == 200);
}

fn locks_are_limited_for_each_client() {
    let (_server, [app, same_app, ops], _files) = with_clients(&["--client-locks-max", "3"]);
    ops.take("theirs");
    app.attempt("theirs").problem(409, "contended");
    let named = json!({"name": "a", "ttl": "10m", "owner": OWNER});
    let grant = app.post("acquire", &named).ok();
    let (hold, _) = same_app.hold(&json!({"name": "b", "ttl": "10m"}));
    let waiter = app.queue("acquire", &json!({"name": "theirs"}));
    assert_limited(&app.attempt("c"));
    assert_counted(&ops, "client_locks");
    assert_eq!(ops.look("c")["held"], false);
    // A retry and a renewal need no more room.
    app.post("acquire", &named).ok();
    app.renew(&grant).ok();

    app.release(&grant).ok();
    app.take("c");
    drop((hold, waiter));
    for name in ["d", "e"] {
        until("there is room", || app.attempt(name).status == 200);
    }
    assert_limited(&app.attempt("f"));
    ops.post("break", &json!({"name": "c", "now": true})).ok();
    app.take("f");
}

fn a_retry_at_the_limits_takes_the_room_of_its_first_request() {
    let (_server, [app, _, ops], _files) =
        with_clients(&["--client-locks-max", "1", "--client-waits-max", "1"]);
    let (grant, named) = (ops.take("x"), json!({"name": "x", "ttl": "10m", "owner": OWNER}));
    let mut first = app.queue("acquire", &named);
    let mut retry = app.begin("acquire", &named);
    first.answer().problem(503, "unavailable");
    ops.await_waiting(1);
    assert_limited(&app.attempt("y"));
    ops.release(&grant).ok();
    retry.answer().ok();
    assert_limited(&app.attempt("y"));
}

fn a_release_through_another_server_gives_the_room_back() {
    let (server, client) = capped(&["--client-locks-max", "1"]);
    let (_other, second) = beside(&server);
    let grant = client.take("x");
    assert_limited(&client.attempt("y"));
    second.release(&grant).ok();
    until("there is room", || client.attempt("y").status == 200);
}

fn a_lock_that_expires_gives_its_room_back() {
    let (_server, client) = capped(&["--client-locks-max", "1", "--locks-max", "1"]);
    // A stall can outlast this TTL, so the answer may be any.
    client.post("acquire", &json!({"name": "x", "ttl": "1s"}));
    until("there is room", || client.attempt("y").status == 200);
}

fn without_tokens_each_address_is_a_client() {
    let (server, client) = capped(&["--client-locks-max", "1"]);
    client.take("x");
    assert_limited(&client.attempt("y"));
    let acquire = format!("{}/v1/acquire", server.url());
    curl(&acquire, &["--interface", "127.0.0.2", "-d", r#"{"name": "y"}"#]).unwrap().ok();
    assert_eq!(client.look("y")["host"], "127.0.0.2");
}

fn locks_are_limited_for_all_clients() {
    let (_server, [app, _, ops], _files) = with_clients(&["--locks-max", "2"]);
    let grant = app.take("a");
    app.take("b");
    assert_limited(&ops.attempt("c"));
    assert_counted(&ops, "locks");
    app.release(&grant).ok();
    ops.take("c");
}

fn the_rate_is_limited_and_renewals_have_their_own() {
    let (_server, [app, _, ops], _files) = with_clients(&["--client-rate-max", "3"]);
    let grant = app.take("x");
    let mut connection = app.send("GET /v1/lock?name=x", "");
    connection.send(app.request("GET /v1/lock?name=x", "").repeat(99));
    let answers: Vec<_> = (0..100).map(|_| connection.answer()).collect();
    assert_limited(answers.iter().find(|answer| answer.status != 200).unwrap());
    app.renew(&grant).ok();
    app.release(&grant).ok();
    assert_counted(&ops, "rate");
    until("the client is served again", || app.get("/v1/info").status == 200);
}

fn open_requests_are_limited_and_renewals_have_a_reserve() {
    let (_server, [app, _, ops], _files) = with_clients(&["--requests-max", "3"]);
    let (grant, fields) = (app.take("x"), json!({"name": "x", "owner": OWNER}));
    let mut waiter = app.queue("acquire", &fields);
    let _open = (ops.events(""), ops.hold(&json!({"name": "y", "ttl": "10m"})));
    assert_limited(&ops.attempt("z"));
    assert_limited(&ops.get("/v1/events"));
    has_room(&ops, &grant);
    // A wait that goes on takes no more room.
    let mut retry = app.begin("acquire", &fields);
    std::mem::swap(&mut waiter, &mut retry);
    retry.answer().problem(503, "unavailable");
    assert_eq!(app.post("cancel", &fields).ok()["cancelled"], true);
    waiter.answer().problem(409, "contended");
    until("there is room", || ops.attempt("z").status == 200);
    assert_counted(&ops, "requests");
}

/// What must work however many clients wait.
#[track_caller]
fn has_room(client: &Client, grant: &serde_json::Value) {
    for target in ["/healthz", "/readyz", "/metrics", "/v1/locks", "/v1/waiters?name=x"] {
        assert_eq!(client.get(target).status, 200, "{target}");
    }
    client.renew(grant).ok();
    client.post("break", &json!({"name": "another"})).ok();
}

// Proves: bounded-cost
fn waiters_leave_connections_for_holders_and_operators() {
    let server = launch(&[]).open_files(256).start().unwrap();
    let client = Client::of(&server);
    let (grant, mut open) = (client.take("x"), Vec::new());
    let refused = || client.metric("cerrojo_server_refused_total", &[("limit", "connections")]);
    let ask = || client.begin("acquire", &json!({"name": "x", "ttl": "10m"}));
    let mut first = ask();
    client.await_places("x", 1);
    for count in 2..=140 {
        open.push(ask());
        until("it waits or is refused", || {
            client.metric("cerrojo_waiters", &[]) + refused() == count
        });
    }
    let mut last = open.pop().unwrap();
    assert_limited(&last.answer());
    assert!(last.is_closed_soon());
    // Clients that keep their connections do not use up the reserve either.
    for _ in 0..100 {
        let mut idle = client.send("GET /v1/info", "");
        idle.answer().ok();
        open.push(idle);
    }
    has_room(&client, &grant);
    client.release(&client.take("one attempt")).ok();
    client.release(&grant).ok();
    first.answer().ok();
}

// Proves: bounded-cost
fn holds_of_known_owners_leave_connections_too() {
    let (_server, client) = capped(&["--connections-max", "80"]);
    let grants: Vec<_> = (0..76).map(|number| client.take(&format!("x{number}"))).collect();
    let fields =
        |at: usize| json!({"name": grants[at]["name"], "owner": grants[at]["owner"], "ttl": "10m"});
    // The reserve begins after 60 connections, and its last half after 70.
    let _holds: Vec<_> = (0..64).map(|at| client.hold(&fields(at))).collect();
    let _more: Vec<_> = (64..76).map(|at| client.begin("hold", &fields(at))).collect();
    until("six are refused", || {
        client.metric("cerrojo_server_refused_total", &[("limit", "connections")]) >= 6
    });
    has_room(&client, &grants[75]);
}

/// A proxy with a pool sends a wait's next request on a new connection, and gives the old one to a newcomer.
// Proves: bounded-cost
fn waits_that_change_their_connections_leave_some_too() {
    let (_server, client) = capped(&["--connections-max", "80"]);
    // The reserve begins after 60 connections, and its last half after 70.
    let mut pool: Vec<_> = (0..60).map(|_| admitted(&client)).collect();
    let (grant, fields) = (
        client.take("x"),
        |at: usize| json!({"name": "x", "ttl": "10m", "owner": format!("{:08x}{:024x}", at + 1, 1)}),
    );
    let wait = |at| client.request("POST /v1/acquire", fields(at).to_string());
    let last = pool.split_off(50);
    for (at, connection) in pool.iter_mut().enumerate() {
        connection.send(wait(at));
    }
    // A look counts as an open request too, so the last ones are streams, which answer at once.
    client.await_waiting(50);
    let listen = |mut connection: Connection| {
        connection.send(client.request("GET /v1/events", ""));
        connection.stream("text/event-stream")
    };
    let _streams: Vec<_> = last.into_iter().map(listen).collect();
    let _moved = client.begin("acquire", &fields(0));
    pool[0].answer().problem(503, "unavailable");
    assert_limited(&pool[0].send(wait(60)).answer());

    let _more: Vec<_> = (1..13).map(|at| client.begin("acquire", &fields(at))).collect();
    until("three more are refused", || {
        client.metric("cerrojo_server_refused_total", &[("limit", "connections")]) >= 4
    });
    has_room(&client, &grant);
    // Without `Connection: close`, a proxy would send its next request on a connection that is being closed.
    assert_eq!(client.get("/healthz").header("connection"), Some("close"));
}

fn a_connection_too_many_is_503() {
    let (_server, client) = capped(&["--connections-max", "5", "--request-time", "5m"]);
    let mut open = vec![admitted(&client)];
    open.extend((1..5).map(|_| client.connect()));
    client.connect().answer().problem(503, "limit");
    let metrics = open[0].send(client.request("GET /metrics", "")).answer().body;
    assert!(metrics.contains("cerrojo_server_refused_total{limit=\"connections\"} 1"), "{metrics}");
    drop(open);
    until("there is room", || client.get("/v1/info").status == 200);
}

fn few_open_files_mean_few_connections() {
    let server = launch(&["--request-time", "5m"]).open_files(400).start().unwrap();
    let client = Client::of(&server);
    let mut first = admitted(&client);
    // These connections send nothing, and so may take the reserve too.
    let _silent: Vec<_> = (0..300).map(|_| client.connect()).collect();
    client.connect().answer().problem(503, "limit");
    // The store still has the files that it needs.
    first.send(client.request("POST /v1/acquire", r#"{"name": "x"}"#)).answer().ok();
}

fn with_tls_a_connection_too_many_is_closed() {
    let certificates = Certificates::new().unwrap();
    let paths = [certificates.server(), certificates.server_key(), certificates.authority()];
    let [cert, key, ca] = paths.each_ref().map(|path| path.to_str().unwrap());
    let limits = ["--connections-max", "2", "--request-time", "5m"];
    let (server, client) = capped(&[&limits[..], &["--tls-cert", cert, "--tls-key", key]].concat());
    let open = [client.connect(), client.connect()];
    assert!(client.connect().is_closed_soon());
    drop(open);
    until("there is room", || {
        curl(&format!("{}/healthz", server.url()), &["--cacert", ca]).is_ok()
    });
}
