//! The locks that scenarios compare with Cerrojo's: PostgreSQL's advisory lock and etcd's own lock.

use std::{
    io::{self, BufRead, BufReader, Write},
    net::TcpStream,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use cerrojo::{Instant, Wait};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use super::messages::{Lock, Refusal, Reply, Setup, Status};
use crate::history::{Answer, Ask, Done, Event, HistoryFile, Op, Outcome, Sure};

/// PostgreSQL's session advisory lock.
pub(super) struct Advisory {
    journal: Journal,
    session: Session,
}

struct Session {
    client: Client,
    lock: String,
    runtime: Runtime,
}

impl Advisory {
    pub(super) fn connect(setup: &Setup) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let connected = runtime.block_on(tokio_postgres::connect(&setup.url, NoTls));
        let (client, connection) = connected.map_err(io::Error::other)?;
        drop(runtime.spawn(connection));
        let session = Session { client, lock: setup.lock.clone(), runtime };
        Ok(Self { journal: Journal::new(setup)?, session })
    }
}

impl Lock for Advisory {
    fn acquire(&mut self, wait: Wait) -> io::Result<Reply> {
        let function = if wait == Wait::No { "pg_try_advisory_lock" } else { "pg_advisory_lock" };
        self.journal.acquire(|| {
            Ok(match self.session.call(function)? {
                true => Reply::Granted { token: None, expired_ms: None },
                false => Reply::Refused { refusal: Refusal::Taken },
            })
        })
    }

    fn status(&self) -> Status {
        self.journal.status()
    }

    fn release(&mut self) -> io::Result<()> {
        self.journal.release(Op::Release, || {
            let was_held = self.session.call("pg_advisory_unlock")?;
            Ok(if was_held { Outcome::Ok } else { Outcome::Refused })
        })
    }
}

impl Session {
    /// Calls an advisory lock function, and returns false only if the function does. A simple query needs no prepared
    /// statement, which a pooler may lose.
    fn call(&self, function: &str) -> io::Result<bool> {
        let query = format!("SELECT {function}(hashtext('{}'))", self.lock.replace('\'', "''"));
        let answer = self.runtime.block_on(self.client.simple_query(&query));
        let is_no = |message: &SimpleQueryMessage| match message {
            SimpleQueryMessage::Row(row) => matches!(row.try_get(0), Ok(Some("f"))),
            _ => false,
        };
        Ok(!answer.map_err(io::Error::other)?.iter().any(is_no))
    }
}

/// etcd's `v3lockpb.Lock`. This client trusts the answer of `Lock`, and never asks about its lease.
pub(super) struct EtcdLockApi {
    journal: Journal,
    setup: Setup,
    /// What the last `Lock` returned.
    key: Value,
}

impl EtcdLockApi {
    pub(super) fn new(setup: &Setup) -> io::Result<Self> {
        Ok(Self { journal: Journal::new(setup)?, setup: setup.clone(), key: Value::Null })
    }
}

impl Lock for EtcdLockApi {
    /// Always waits, since etcd's API cannot try.
    fn acquire(&mut self, _: Wait) -> io::Result<Reply> {
        self.journal.acquire(|| match lock(&self.setup) {
            Ok(key) => {
                self.key = key;
                Ok(Reply::Granted { token: None, expired_ms: None })
            }
            Err(error) if error.to_string().contains("session is expired") => {
                Ok(Reply::Refused { refusal: Refusal::Expired })
            }
            Err(error) => Err(error),
        })
    }

    fn status(&self) -> Status {
        self.journal.status()
    }

    /// `Unlock` succeeds also for a key that is gone, so it counts as a clean-up.
    fn release(&mut self) -> io::Result<()> {
        let unlock = || call_gateway(&self.setup.url, "lock/unlock", &json!({ "key": self.key }));
        self.journal.release(Op::Abandon, || unlock().map(|_| Outcome::Ok))
    }
}

fn lock(setup: &Setup) -> io::Result<Value> {
    let ttl = json!({ "TTL": setup.ttl_ms.div_ceil(1000) });
    let lease = call_gateway(&setup.url, "lease/grant", &ttl)?;
    let name = encode(setup.lock.as_bytes());
    let request = json!({ "name": name, "lease": lease.get("ID") });
    let answer = call_gateway(&setup.url, "lock/lock", &request)?;
    answer.get("key").cloned().ok_or_else(|| io::Error::other(format!("no key in {answer}")))
}

/// Calls a method of etcd's JSON gateway, such as `lease/grant`, without a time limit. A failure has the server's message.
fn call_gateway(address: &str, method: &str, request: &Value) -> io::Result<Value> {
    let (mut stream, body) = (TcpStream::connect(address)?, request.to_string());
    let head = format!("POST /v3/{method} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
    stream.write_all((head + &body).as_bytes())?;
    let mut stream = BufReader::new(stream);
    (&mut stream).lines().map_while(Result::ok).find(String::is_empty);
    // The server may close the connection seconds later, so only one value is read.
    let answer = serde_json::Deserializer::from_reader(stream).into_iter::<Value>().next();
    let answer = answer.ok_or(io::ErrorKind::UnexpectedEof)??;
    match answer.get("message").and_then(Value::as_str) {
        Some(message) => Err(io::Error::other(message)),
        None => Ok(answer),
    }
}

/// Bytes as the gateway takes them: base64.
fn encode(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Records a lock that has no recorder of its own. Its holder is sure from the grant to the release.
struct Journal {
    history: HistoryFile,
    client: String,
    name: String,
    /// The id of the last call.
    id: u64,
    /// The owner of the lock that is held.
    owner: Option<String>,
}

impl Journal {
    fn new(setup: &Setup) -> io::Result<Self> {
        let history = HistoryFile::append_to(&setup.history)?;
        let (client, name) = (setup.client.clone(), setup.lock.clone());
        Ok(Self { history, client, name, id: 0, owner: None })
    }

    fn status(&self) -> Status {
        Status { is_sure: self.owner.is_some(), ..Status::default() }
    }

    fn acquire(&mut self, call: impl FnOnce() -> io::Result<Reply>) -> io::Result<Reply> {
        let owner = format!("{}/{}", self.client, self.id);
        self.ask(Op::Acquire, &owner)?;
        let reply = call().unwrap_or_else(|error| Reply::Failed { why: error.to_string() });
        self.answer(match reply {
            Reply::Granted { .. } => Outcome::Ok,
            Reply::Refused { .. } => Outcome::Refused,
            _ => Outcome::Unknown,
        })?;
        if matches!(reply, Reply::Granted { .. }) {
            let (client, name) = (self.client.clone(), self.name.clone());
            self.owner = Some(owner.clone());
            let sure = Sure { at_ns: now(), client, name, owner, until_ns: None };
            self.history.add(&[Event::Sure(sure)])?;
        }
        Ok(reply)
    }

    /// Records a release. `op` is `Release` if the store's answer tells whether the lock was held, and `Abandon` otherwise.
    fn release(&mut self, op: Op, call: impl FnOnce() -> io::Result<Outcome>) -> io::Result<()> {
        let Some(owner) = self.owner.take() else { return Ok(()) };
        let (client, name) = (self.client.clone(), self.name.clone());
        let done = Done { at_ns: now(), client, name, owner: owner.clone() };
        self.history.add(&[Event::Done(done)])?;
        self.ask(op, &owner)?;
        self.answer(call().unwrap_or(Outcome::Unknown))
    }

    fn ask(&mut self, op: Op, owner: &str) -> io::Result<()> {
        self.id += 1;
        let (client, name, owner) = (self.client.clone(), self.name.clone(), Some(owner.into()));
        let ask = Ask { at_ns: now(), client, id: self.id, op, name, owner, ..Ask::default() };
        self.history.add(&[Event::Ask(ask)])
    }

    fn answer(&self, outcome: Outcome) -> io::Result<()> {
        let (client, id) = (self.client.clone(), self.id);
        let answer = Answer { at_ns: now(), client, id, outcome, ..Answer::default() };
        self.history.add(&[Event::Answer(answer)])
    }
}

fn now() -> u64 {
    Instant::now().as_nanos()
}
