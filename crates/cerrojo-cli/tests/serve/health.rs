//! The start, the probes, and the errors of a store that fails.

use std::{fs, net::TcpListener};

use cerrojo_testbed::{Direction, Port, Proxy, RedisServer};
use libtest_mimic::Trial;
use serde_json::json;

use crate::rig::{Client, OWNER, launch, needing, refusal, serve, serve_on, test, until};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        needing(&["redis-server"], a_server_without_its_store_is_healthy_but_not_ready),
        needing(&["redis-server"], a_lost_answer_of_the_store_is_indeterminate),
        test(a_removed_store_is_corrupt),
        test(port_0_picks_a_free_port),
        test(a_start_without_its_port_or_store_fails_and_says_why),
    ]
}

fn port_0_picks_a_free_port() {
    for launch in
        [launch(&["--listen", "127.0.0.1:0"]), launch(&["--listen", "localhost:0"]).plain()]
    {
        let server = launch.start().unwrap();
        assert_eq!(Client::of(&server).get("/readyz").status, 200);
    }
}

fn a_start_without_its_port_or_store_fails_and_says_why() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    assert!(refusal(&["--listen", &address]).contains(&address));
    assert!(refusal(&["--listen", "127.0.0.1:port"]).contains("--listen"));

    let nobody = Port::reserve().unwrap();
    let message = refusal(&["--store", &format!("redis://:hush-hush@{}", nobody.address())]);
    assert!(message.contains("refused") && !message.contains("hush-hush"), "{message}");
}

fn a_server_without_its_store_is_healthy_but_not_ready() {
    let redis = RedisServer::start().unwrap();
    let (_server, client) = serve_on(&format!("redis://{}?call_limit_ms=5000", redis.address()));
    client.await_metric("cerrojo_server_store_up", &[], 1);
    redis.kill().unwrap();
    until("the server is not ready", || client.get("/readyz").status == 503);
    client.await_metric("cerrojo_server_store_up", &[], 0);
    assert_eq!(client.get("/healthz").status, 200);
    client.attempt("x").problem(503, "unavailable");
    client.get("/v1/lock?name=x").problem(503, "unavailable");

    redis.restart().unwrap();
    until("the server is ready", || client.get("/readyz").status == 200);
    until("the lock is granted", || client.attempt("x").status == 200);
}

fn a_lost_answer_of_the_store_is_indeterminate() {
    let redis = RedisServer::start().unwrap();
    let proxy = Proxy::start(redis.port()).unwrap();
    let (_server, client) = serve_on(&format!("redis://{}?call_limit_ms=5000", proxy.address()));
    let (_direct, second) = serve_on(&format!("redis://{}?call_limit_ms=20000", redis.address()));
    // Now Redis has the script.
    client.take("warm");
    let fields = json!({"name": "x", "ttl": "10m", "wait": 0, "owner": OWNER});
    // The server reads the holder first. The fewest bytes that let that reply pass cut the next one, which is the grant.
    let is_unknown = |bytes| {
        until("the store answers", || client.get("/v1/lock?name=x").status == 200);
        proxy.cut_after(Direction::ToClient, bytes).unwrap();
        let answer = client.post("acquire", &fields);
        proxy.heal().unwrap();
        if answer.status == 504 && second.look("x")["held"] == true {
            return Some(answer);
        }
        second.post("break", &json!({"name": "x", "now": true})).ok();
        None
    };
    let answer = (0..16).cycle().take(160).find_map(is_unknown);
    answer.unwrap().problem(504, "indeterminate");

    until("the store answers", || client.get("/v1/lock?name=x").status == 200);
    // The server does not release what the client may have got elsewhere.
    assert_eq!(second.look("x")["held"], true);
    assert_eq!(client.post("acquire", &fields).ok()["owner"], OWNER);
}

fn a_removed_store_is_corrupt() {
    let (server, client) = serve(&[]);
    client.take("x");
    fs::remove_dir_all(server.store().unwrap().trim_start_matches("local:")).unwrap();
    until("the server notices", || client.attempt("x").status != 409);
    client.attempt("y").problem(500, "corrupt");
    until("the server is not ready", || client.get("/readyz").status == 503);
}
