//! The storage's threads. They record each access in the order in which it is done.

use std::{
    collections::HashMap,
    io::{self, BufRead, BufReader, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
};

use cerrojo::{
    Instant,
    fence::{Fence, PresentedToken},
};

use super::messages::{Reply, Request};
use crate::history::{Answer, Ask, Event, HistoryFile, Nanos, Op, Outcome, Value};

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
