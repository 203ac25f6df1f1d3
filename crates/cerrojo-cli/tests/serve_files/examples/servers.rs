//! The servers of the cases, and questions to them about the lock.

use std::{fmt::Write, thread, time::Duration};

use cerrojo_testbed::{Proxy, RedisServer, Request};
use cerrojo_tests::{block_until, lock_server::LockServer};
use serde_json::{Value, json};

use super::scene::NAME;
use crate::support::cerrojo;

/// A server on an embedded store of its own.
pub(crate) fn server() -> LockServer {
    LockServer::start(cerrojo(), &[]).unwrap()
}

/// Two servers on one embedded store. Drop the second one first.
pub(crate) fn two_servers() -> (LockServer, LockServer) {
    let first = server();
    let second = server_on(first.store().unwrap());
    (first, second)
}

fn server_on(store: &str) -> LockServer {
    LockServer::start(cerrojo(), &["--store", store]).unwrap()
}

/// Two servers on Redis. On an embedded store, a frozen server could stop the other one.
pub(crate) struct Pair {
    pub(crate) faulty: LockServer,
    pub(crate) healthy: LockServer,
    /// The proxy between the faulty server and the store.
    pub(crate) link: Proxy,
    _store: RedisServer,
}

impl Pair {
    pub(crate) fn start() -> Self {
        let store = RedisServer::start().unwrap();
        let link = Proxy::start(store.port()).unwrap();
        let [faulty, healthy] =
            [link.address(), store.address()].map(|store| server_on(&format!("redis://{store}")));
        Self { faulty, healthy, link, _store: store }
    }
}

pub(crate) fn port(server: &LockServer) -> u16 {
    server.address().rsplit_once(':').unwrap().1.parse().unwrap()
}

/// A proxy in front of the server, and its URL.
pub(crate) fn proxy(server: &LockServer) -> (Proxy, String) {
    let proxy = Proxy::start(port(server)).unwrap();
    let url = format!("http://{}", proxy.address());
    (proxy, url)
}

pub(crate) fn post(server: &LockServer, path: &str, mut fields: Value) -> Value {
    fields["name"] = NAME.into();
    let body = fields.to_string().into_bytes();
    ask(server, &Request { body, ..Request::new("POST", &format!("/v1/{path}")) })
}

/// Takes the lock, and returns what releases it.
pub(crate) fn take(server: &LockServer) -> impl FnOnce() {
    let owner = post(server, "acquire", json!({"ttl": 600}))["owner"].clone();
    move || assert_eq!(post(server, "release", json!({"owner": owner}))["released"], true)
}

pub(crate) fn lock(server: &LockServer) -> Value {
    get(server, "lock")
}

pub(crate) fn waiter(server: &LockServer, label: &str) -> Option<Value> {
    let answer = get(server, "waiters");
    answer["waiters"].as_array()?.iter().find(|waiter| waiter["label"] == label).cloned()
}

#[track_caller]
pub(crate) fn await_waiter(server: &LockServer, label: &str) {
    block_until(&format!("{label} waits"), || waiter(server, label).is_some());
}

/// Waits while the present holder keeps the lock for so much longer.
#[track_caller]
pub(crate) fn stays_held(server: &LockServer, seconds: u64) {
    let first = lock(server);
    assert_eq!(first["held"], true);
    for _ in 0..seconds {
        // Time itself is the subject.
        thread::sleep(Duration::from_secs(1));
        let lock = lock(server);
        assert_eq!((&lock["owner"], &lock["token"]), (&first["owner"], &first["token"]));
    }
}

fn get(server: &LockServer, path: &str) -> Value {
    let mut target = format!("/v1/{path}?name=");
    NAME.bytes().for_each(|byte| write!(target, "%{byte:02x}").unwrap());
    ask(server, &Request::new("GET", &target))
}

/// Asks the server without curl, since dozens of cases poll at once.
fn ask(server: &LockServer, request: &Request) -> Value {
    serde_json::from_slice(request.send(port(server)).unwrap().body()).unwrap()
}
