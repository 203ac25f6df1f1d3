//! The examples on the real server.

use cerrojo_trials::lock_server::LockServer;
use serde_json::json;

use super::{
    language::Example,
    running::{HOLDING, LOST, Running},
};
use cerrojo_trials::block_until;

use crate::{
    api::serve,
    secrets::{FIRST, SECOND, Secrets},
};

/// It needs escapes in JSON.
const NAME: &str = r#"a "token":"1" \ & é"#;

/// No trial outlasts this TTL, so only a release frees the lock.
const ENDLESS: u64 = 600;
/// A trial can wait for its renewal, and it outlasts a stall of 9 s.
const MEDIUM: u64 = 15;
/// A trial can wait for its end. A stall may end it before the work starts, which these trials allow.
const SHORT: u64 = 3;

fn start(example: &Example, server: &LockServer, ttl_seconds: u64) -> Running {
    Running::start(&mut example.command(server.url(), NAME, ttl_seconds))
}

pub(crate) fn two_copies_exclude_each_other(example: &Example) {
    let (server, api) = serve(&[]);
    let mut first = start(example, &server, ENDLESS);
    let first_token = first.holds();
    let mut second = start(example, &server, ENDLESS);
    block_until("the second waits", || api.about("/v1/waiters", NAME)["waiters"][0].is_object());
    assert_eq!(api.about("/v1/lock", NAME)["token"], first_token.to_string());
    first.finishes_with(first_token);
    let second_token = second.holds();
    assert!(second_token > first_token);
    second.finishes_with(second_token);
    block_until("the release", || api.about("/v1/lock", NAME)["held"] == false);
}

pub(crate) fn sees_a_broken_lock_as_lost(example: &Example) {
    let (server, api) = serve(&[]);
    let mut holder = start(example, &server, MEDIUM);
    holder.holds();
    assert_eq!(api.post("/v1/break", &json!({"name": NAME, "now": true}))["free"], "now");
    let loss = holder.await_line(&[LOST]);
    assert!(loss.contains(r#""lost""#), "{loss}");
    stops(example, holder);
    assert_eq!(api.about("/v1/lock", NAME)["held"], false);
}

pub(crate) fn keeps_its_lock_while_the_server_restarts(example: &Example) {
    let (mut server, api) = serve(&[]);
    let mut holder = start(example, &server, MEDIUM);
    let token = holder.holds();
    assert!(server.terminate().unwrap().success());
    holder.await_line(&["retrying"]);
    let before = server.log().len();
    server.restart().unwrap();
    block_until("it is back", || server.log()[before..].contains(r#""outcome":"ok""#));
    // This time it is killed.
    server.restart().unwrap();
    block_until("the first lease would have ended", || {
        let lock = api.about("/v1/lock", NAME);
        assert_eq!(lock["token"], token.to_string(), "{}", server.log());
        lock["held_for_ms"].as_u64().unwrap() > MEDIUM * 1000
    });
    holder.finishes_with(token);
}

pub(crate) fn signals_the_loss_while_the_server_is_silent(example: &Example) {
    let (server, _) = serve(&[]);
    let mut holder = start(example, &server, SHORT);
    if holder.await_line(&[HOLDING, LOST, "failed"]).starts_with(HOLDING) {
        server.stop().unwrap();
        holder.await_line(&[LOST]);
        server.cont().unwrap();
    }
    stops(example, holder);
}

pub(crate) fn does_no_work_after_a_pause_past_the_validity(example: &Example) {
    let (server, api) = serve(&[]);
    let mut holder = start(example, &server, SHORT);
    if holder.await_line(&[HOLDING, LOST, "failed"]).starts_with(HOLDING) {
        holder.process.freeze().unwrap();
        block_until("the lease ends", || api.about("/v1/lock", NAME)["held"] == false);
        holder.process.say("late").unwrap();
        holder.process.thaw().unwrap();
    }
    holder.fails();
}

pub(crate) fn frees_the_lock_when_it_is_killed(example: &Example) {
    let (server, api) = serve(&[]);
    let mut holder = start(example, &server, SHORT);
    holder.await_line(&[HOLDING, LOST, "failed"]);
    holder.process.kill().unwrap();
    block_until("the lease ends", || api.about("/v1/lock", NAME)["held"] == false);
}

pub(crate) fn sends_its_bearer_token_over_tls(example: &Example) {
    let secrets = Secrets::new();
    let [cert, key, clients] =
        ["tls.crt", "tls.key", "clients.toml"].map(|name| secrets.path(name));
    let (server, _) = serve(&["--tls-cert", &cert, "--tls-key", &key, "--tokens", &clients]);
    let start = |[bearer, _]: [&str; 2]| {
        let mut command = example.command(server.url(), NAME, ENDLESS);
        Running::start(command.env("CA", secrets.path("ca.crt")).env("CERROJO_BEARER", bearer))
    };
    let mut known = start(FIRST);
    let token = known.holds();
    known.finishes_with(token);
    let said = start(SECOND).fails();
    assert!(said.contains("unauthenticated") && !said.contains(HOLDING), "{said}");
}

/// After a loss. The shell example ends by itself, and the others refuse the next step.
fn stops(example: &Example, mut holder: Running) {
    if example.ends_its_work() {
        holder.await_end();
    }
    holder.fails();
}
