//! The requests of the protocol, each on a connection of its own.

use cerrojo_tests::lock_server::LockServer;
use serde_json::{Value, json};

use super::{Answer, Connection, Stream, until};

/// Owner ids for tests that name one.
pub(crate) const OWNER: &str = "5f0c6a1e9b7d4c28a3e1f09b6d2c7e44";
pub(crate) const STRANGER: &str = "77aa11bb22cc33dd44ee55ff66009988";

#[derive(Clone)]
pub(crate) struct Client {
    address: String,
    headers: Vec<(&'static str, String)>,
}

impl Client {
    pub(crate) fn of(server: &LockServer) -> Self {
        Self::at(server.address())
    }

    pub(crate) fn at(address: &str) -> Self {
        Self { address: address.to_owned(), headers: vec![("Host", address.to_owned())] }
    }

    /// A copy of this client that sends this header, in place of an earlier one of its name.
    pub(crate) fn with(&self, name: &'static str, value: &str) -> Self {
        let mut client = self.clone();
        client.headers.retain(|(key, _)| *key != name);
        client.headers.push((name, value.to_owned()));
        client
    }

    pub(crate) fn bearing(&self, bearer: &str) -> Self {
        self.with("Authorization", &format!("Bearer {bearer}"))
    }

    pub(crate) fn connect(&self) -> Connection {
        Connection::open(&self.address).unwrap()
    }

    /// The bytes of a request, which `start` begins with its method and target.
    pub(crate) fn request(&self, start: &str, body: impl AsRef<[u8]>) -> Vec<u8> {
        let headers = self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n"));
        let (headers, length) = (headers.collect::<String>(), body.as_ref().len());
        let head = format!("{start} HTTP/1.1\r\n{headers}Content-Length: {length}\r\n\r\n");
        [head.as_bytes(), body.as_ref()].concat()
    }

    /// Sends a request, and leaves its answer to the caller.
    pub(crate) fn send(&self, start: &str, body: impl AsRef<[u8]>) -> Connection {
        let mut connection = self.connect();
        connection.send(self.request(start, body));
        connection
    }

    pub(crate) fn begin(&self, request: &str, fields: &Value) -> Connection {
        self.send(&format!("POST /v1/{request}"), fields.to_string())
    }

    #[track_caller]
    pub(crate) fn post(&self, request: &str, fields: &Value) -> Answer {
        self.begin(request, fields).answer()
    }

    #[track_caller]
    pub(crate) fn get(&self, target: &str) -> Answer {
        self.send(&format!("GET {target}"), "").answer()
    }

    /// One attempt, with a TTL that no test outlasts.
    #[track_caller]
    pub(crate) fn attempt(&self, name: &str) -> Answer {
        self.post("acquire", &json!({"name": name, "ttl": "10m", "wait": 0}))
    }

    #[track_caller]
    pub(crate) fn take(&self, name: &str) -> Value {
        self.attempt(name).ok()
    }

    #[track_caller]
    pub(crate) fn renew(&self, grant: &Value) -> Answer {
        self.post("renew", &json!({"name": grant["name"], "owner": grant["owner"], "ttl": "10m"}))
    }

    #[track_caller]
    pub(crate) fn release(&self, grant: &Value) -> Answer {
        self.post("release", &json!({"name": grant["name"], "owner": grant["owner"]}))
    }

    #[track_caller]
    pub(crate) fn look(&self, name: &str) -> Value {
        self.get(&format!("/v1/lock?name={}", encoded(name))).ok()
    }

    /// The open answer, and its first line.
    #[track_caller]
    pub(crate) fn hold(&self, fields: &Value) -> (Stream, Value) {
        let mut hold = self.begin("hold", fields).stream("application/x-ndjson");
        let grant = hold.expect("granted");
        (hold, grant)
    }

    /// The events after `ready`.
    #[track_caller]
    pub(crate) fn events(&self, query: &str) -> Stream {
        let mut events =
            self.send(&format!("GET /v1/events{query}"), "").stream("text/event-stream");
        assert_eq!(events.event().0, "ready");
        events
    }

    /// Asks for a held lock, and returns once the request waits. A later one may still overtake it: see [`Self::await_places`].
    #[track_caller]
    pub(crate) fn queue(&self, request: &str, fields: &Value) -> Connection {
        let before = self.waiting();
        let waiter = self.begin(request, fields);
        self.await_waiting(before + 1);
        waiter
    }

    #[track_caller]
    pub(crate) fn await_waiting(&self, count: u64) {
        until(&format!("{count} requests wait"), || self.waiting() == count);
    }

    /// A request that waits has its place only once the store shows it.
    #[track_caller]
    pub(crate) fn await_places(&self, name: &str, count: usize) {
        let shown = || self.get(&format!("/v1/waiters?name={name}")).ok();
        until("the store shows the waiters", || {
            shown()["waiters"].as_array().unwrap().len() == count
        });
    }

    #[track_caller]
    pub(crate) fn await_free(&self, name: &str) {
        until("the lock is free", || self.look(name)["held"] == false);
    }

    /// Returns once the end of the lease has moved.
    #[track_caller]
    pub(crate) fn await_renewal(&self, name: &str) {
        let end = || {
            let holder = self.look(name);
            assert_eq!(holder["held"], true);
            holder["held_for_ms"].as_u64().unwrap() + holder["ends_in_ms"].as_u64().unwrap()
        };
        let before = end();
        until("the lease is renewed", || end() > before + 1000);
    }

    /// The sum of the series that have this name and all these labels.
    #[track_caller]
    pub(crate) fn metric(&self, name: &str, labels: &[(&str, &str)]) -> u64 {
        let page = self.get("/metrics");
        assert_eq!(page.status, 200, "{page:?}");
        let has =
            |line: &str, (key, value): &(&str, &str)| line.contains(&format!("{key}={value:?}"));
        let named = page.body.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
        let series = named.filter(|line| labels.iter().all(|label| has(line, label)));
        series.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }

    #[track_caller]
    pub(crate) fn await_metric(&self, name: &str, labels: &[(&str, &str)], value: u64) {
        until(&format!("{name}{labels:?} is {value}"), || self.metric(name, labels) == value);
    }

    /// Returns once the server has read such a file again, with this outcome.
    #[track_caller]
    pub(crate) fn await_reload(&self, file: &str, outcome: &str) {
        let labels = [("file", file), ("outcome", outcome)];
        let reloads = || self.metric("cerrojo_server_reloads_total", &labels);
        until(&format!("a reload has {labels:?}"), || reloads() > 0);
    }

    fn waiting(&self) -> u64 {
        self.metric("cerrojo_waiters", &[])
    }
}

/// A value for a query.
pub(crate) fn encoded(value: &str) -> String {
    value.bytes().map(|byte| format!("%{byte:02X}")).collect()
}
