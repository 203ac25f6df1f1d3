//! The resource that the locks protect: counters behind a TCP port, each with a fence.
//!
//! Clients and the storage exchange JSON lines. The storage records the accesses in the order in which it does them.

use std::{
    collections::HashMap,
    io::{self, BufRead, BufReader, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

use cerrojo::{
    Instant,
    fence::{Fence, PresentedToken},
};
use serde::{Deserialize, Serialize};

use crate::history::{Answer, Ask, Event, HistoryFile, Nanos, Op, Outcome, Value};

/// A counter, as one holder addresses it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Counter {
    pub(crate) name: String,
    /// Without a token, the access skips the fence.
    pub(crate) token: Option<u64>,
    /// Whether the holder only reads, and has others beside it.
    #[serde(default)]
    pub(crate) is_shared: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct Request {
    client: String,
    sent_ns: Nanos,
    counter: Counter,
    /// For a write: the value that the client has read. The new value is one more. The storage does not compare it.
    after: Option<u64>,
}

/// The counter's value after the access; `None` if the fence refused the token.
type Reply = Option<u64>;

/// A blocking connection. After an error the outcome is unknown, and the next access connects again.
#[derive(Debug)]
pub(crate) struct Link {
    client: String,
    port: u16,
    limit: Duration,
    stream: Option<BufReader<TcpStream>>,
}

impl Link {
    /// `limit` is how long it waits for an answer.
    pub(crate) fn new(client: &str, port: u16, limit: Duration) -> Self {
        Self { client: client.to_owned(), port, limit, stream: None }
    }

    /// The value; `None` if the fence refuses the token.
    pub(crate) fn read(&mut self, counter: &Counter) -> io::Result<Option<u64>> {
        self.ask(counter, None)
    }

    /// Writes one more than the value that was `read`, and returns that; `None` if the fence refuses the token.
    pub(crate) fn write_next(&mut self, counter: &Counter, read: u64) -> io::Result<Option<u64>> {
        self.ask(counter, Some(read))
    }

    fn ask(&mut self, counter: &Counter, after: Option<u64>) -> io::Result<Reply> {
        let mut stream = self.stream.take().map_or_else(|| self.connect(), Ok)?;
        let (client, sent_ns) = (self.client.clone(), Instant::now().as_nanos());
        let request = Request { client, sent_ns, counter: counter.clone(), after };
        stream.get_mut().write_all((serde_json::to_string(&request)? + "\n").as_bytes())?;
        let mut line = String::new();
        stream.read_line(&mut line)?;
        let reply = serde_json::from_str(&line)?;
        self.stream = Some(stream);
        Ok(reply)
    }

    fn connect(&self) -> io::Result<BufReader<TcpStream>> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(self.limit))?;
        Ok(BufReader::new(stream))
    }
}

/// A running storage on 127.0.0.1. Once it is dropped, it takes no more accesses.
#[derive(Debug)]
pub(crate) struct Storage {
    port: u16,
    counters: Arc<Mutex<Counters>>,
}

#[derive(Debug)]
struct Counters {
    /// `None` once the storage has ended.
    history: Option<HistoryFile>,
    by_name: HashMap<String, (Fence, u64)>,
    accesses: u64,
    last_ns: Nanos,
}

/// Keeps the storage's ids apart from those of a client's own recorder.
const FIRST_ID: u64 = 1 << 48;

impl Storage {
    pub(crate) fn start(history: HistoryFile) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let port = listener.local_addr()?.port();
        let counters =
            Counters { history: Some(history), by_name: HashMap::new(), accesses: 0, last_ns: 0 };
        let counters = Arc::new(Mutex::new(counters));
        let shared = Arc::clone(&counters);
        thread::Builder::new().name("storage".into()).spawn(move || accept(&listener, &shared))?;
        Ok(Self { port, counters })
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    /// How many accesses have arrived, refused ones too.
    pub(crate) fn accesses(&self) -> u64 {
        lock(&self.counters).accesses
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        lock(&self.counters).history = None;
        // Wakes the thread that accepts.
        drop(TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)));
    }
}

fn lock(counters: &Mutex<Counters>) -> MutexGuard<'_, Counters> {
    counters.lock().unwrap_or_else(PoisonError::into_inner)
}

fn accept(listener: &TcpListener, counters: &Arc<Mutex<Counters>>) {
    for stream in listener.incoming().take_while(|_| lock(counters).history.is_some()).flatten() {
        let counters = Arc::clone(counters);
        // An error ends one connection, as a fault of the network does.
        drop(thread::Builder::new().spawn(move || serve(&stream, &counters)));
    }
}

fn serve(mut stream: &TcpStream, counters: &Mutex<Counters>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    for line in BufReader::new(stream).lines() {
        let reply = lock(counters).access(serde_json::from_str(&line?)?)?;
        stream.write_all((serde_json::to_string(&reply)? + "\n").as_bytes())?;
    }
    Ok(())
}

impl Counters {
    /// An access that cannot be recorded is not done.
    fn access(&mut self, request: Request) -> io::Result<Reply> {
        let history = self.history.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        let name = request.counter.name.clone();
        let (mut fence, value) = self.by_name.get(&name).copied().unwrap_or_default();
        let token = request.counter.token.map(PresentedToken::try_from).transpose();
        let only_reads = request.counter.is_shared && request.after.is_none();
        let is_admitted = token.map_err(io::Error::other)?.is_none_or(|token| {
            if only_reads { fence.admit_read(token) } else { fence.admit(token) }.is_ok()
        });
        let reply = is_admitted.then(|| request.after.map_or(value, |read| read + 1));
        // No two accesses share a time, so that their order is plain.
        self.last_ns = Instant::now().as_nanos().max(self.last_ns + 1);
        history.add(&events(request, reply, self.last_ns, FIRST_ID + self.accesses))?;
        self.by_name.insert(name, (fence, reply.unwrap_or(value)));
        self.accesses += 1;
        Ok(reply)
    }
}

fn events(request: Request, reply: Reply, at_ns: Nanos, id: u64) -> [Event; 2] {
    let Request { client, sent_ns, counter, after } = request;
    let text = |number: u64| Value(number.to_string());
    let answer = Answer {
        at_ns,
        client: client.clone(),
        id,
        outcome: if reply.is_some() { Outcome::Ok } else { Outcome::Refused },
        value: reply.filter(|_| after.is_none()).map(text),
        ..Answer::default()
    };
    let ask = Ask {
        at_ns,
        client,
        id,
        op: if after.is_some() { Op::Write } else { Op::Read },
        name: counter.name,
        token: counter.token,
        value: after.map(|read| text(read + 1)),
        replaces: after.map(text),
        sent_ns: Some(sent_ns),
        ..Ask::default()
    };
    [Event::Ask(ask), Event::Answer(answer)]
}
