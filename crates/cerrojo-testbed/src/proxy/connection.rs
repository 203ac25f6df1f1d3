//! A client's connection with the matching one to the server, and the lobby in which clients wait for the latter.
//!
//! A proxy accepts every client, which a network does not. Between the members of a cluster that matters, so they need the
//! lobby: a server would wait for the first bytes of a peer that is cut off, and a client would not retry a server that is
//! about to listen.

use std::{
    io,
    net::{Ipv4Addr, Shutdown, SocketAddr, SocketAddrV4, TcpStream},
    os::fd::{AsFd, AsRawFd, RawFd},
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags},
    io::Errno,
    net::{AddressFamily, SocketFlags, SocketType, connect, socket_with},
};

use super::{
    lockstep::Lockstep,
    pipe::{Flow, Pipe, Rule, Verdict},
};

/// The rules of both directions.
#[derive(Debug, Default)]
pub(super) struct Rules {
    pub(super) to_server: Rule,
    pub(super) to_client: Rule,
    /// There is one while round trips are counted.
    pub(super) lockstep: Option<Lockstep>,
}

impl Rules {
    /// Whether bytes pass both ways.
    pub(super) fn are_open(&self) -> bool {
        self.to_server.flow == Flow::Open && self.to_client.flow == Flow::Open
    }
}

#[derive(Debug)]
pub(super) struct Connection {
    client: TcpStream,
    server: TcpStream,
    to_server: Pipe,
    to_client: Pipe,
}

impl Connection {
    /// Takes a client and begins to connect to the server.
    pub(super) fn open(client: TcpStream, port: u16) -> io::Result<Self> {
        Self::between(client, start_connecting(port)?)
    }

    fn between(client: TcpStream, server: TcpStream) -> io::Result<Self> {
        client.set_nonblocking(true)?;
        // A client at a unix socket has no such option, and needs none.
        drop(client.set_nodelay(true));
        server.set_nonblocking(true)?;
        server.set_nodelay(true)?;
        Ok(Self { client, server, to_server: Pipe::default(), to_client: Pipe::default() })
    }

    /// Sends the server these bytes before those of the client.
    fn greet(&mut self, greeting: &[u8], now: Instant) {
        if !greeting.is_empty() {
            self.to_server.keep(greeting, now);
        }
    }

    /// The events to poll for. An end of which nothing is wanted is left out: it would report its hang-up again and
    /// again.
    pub(super) fn interests(&self, rules: &Rules, now: Instant) -> Vec<PollFd<'_>> {
        let client = interest(&self.to_server, &self.to_client, &rules.to_client, now);
        let server = interest(&self.to_client, &self.to_server, &rules.to_server, now);
        let ends = [(&self.client, client), (&self.server, server)];
        let wanted = ends.into_iter().filter(|(_, flags)| !flags.is_empty());
        wanted.map(|(end, flags)| PollFd::from_borrowed_fd(end.as_fd(), flags)).collect()
    }

    /// The next instant at which something is to be passed on.
    pub(super) fn due(&self, rules: &Rules) -> Option<Instant> {
        let dues = [self.to_server.due(&rules.to_server), self.to_client.due(&rules.to_client)];
        dues.into_iter().flatten().min()
    }

    /// Moves the bytes that can be moved, and returns whether the connection is still open. Only sockets that are `ready` are read.
    pub(super) fn move_on(&mut self, rules: &mut Rules, ready: &[RawFd], now: Instant) -> bool {
        if self.to_server.wants_to_read() && ready.contains(&self.client.as_raw_fd()) {
            self.to_server.read(&self.client, &mut rules.to_server, now);
        }
        if self.to_client.wants_to_read() && ready.contains(&self.server.as_raw_fd()) {
            let has_replied = self.to_client.read(&self.server, &mut rules.to_client, now);
            self.to_client.awaits_round_trip |= has_replied && rules.lockstep.is_some();
        }
        let verdicts = [
            self.to_server.write(&self.server, &mut rules.to_server, now),
            self.to_client.write(&self.client, &mut rules.to_client, now),
        ];
        if verdicts.contains(&Verdict::Reset) {
            self.reset();
            return false;
        }
        if verdicts.contains(&Verdict::Cut) {
            self.cut();
            return false;
        }
        !(self.to_server.is_closed() && self.to_client.is_closed())
    }

    /// Keeps the first requests back for the round trip of TCP's handshake.
    pub(super) fn await_handshake(&mut self) {
        self.to_server.awaits_round_trip = true;
    }

    pub(super) fn awaits_round_trip(&self) -> bool {
        self.to_server.awaits_round_trip || self.to_client.awaits_round_trip
    }

    pub(super) fn end_round_trip(&mut self) {
        self.to_server.awaits_round_trip = false;
        self.to_client.awaits_round_trip = false;
    }

    /// Keeps requests back, or lets them flow again.
    pub(super) fn strand(&mut self, is_stranded: bool) {
        self.to_server.is_stranded = is_stranded;
    }

    /// Ends the connection in order.
    pub(super) fn cut(&self) {
        for end in [&self.client, &self.server] {
            // A socket that is already closed is no error.
            drop(end.shutdown(Shutdown::Both));
        }
    }

    /// Makes both sockets send RST when they are closed.
    pub(super) fn reset(&self) {
        for end in [&self.client, &self.server] {
            // A socket that is already closed is no error.
            let _ = rustix::net::sockopt::set_socket_linger(end, Some(Duration::ZERO));
        }
    }
}

/// The events of interest at one end: the pipe that begins there, and the one that ends there.
fn interest(from: &Pipe, to: &Pipe, to_rule: &Rule, now: Instant) -> PollFlags {
    let mut flags = PollFlags::empty();
    flags.set(PollFlags::IN, from.wants_to_read());
    flags.set(PollFlags::OUT, to.due(to_rule).is_some_and(|due| due <= now));
    flags
}

/// Until it is connected, reading and writing say that there is nothing yet; a refusal reads as an error.
fn start_connecting(port: u16) -> io::Result<TcpStream> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, flags, None)?;
    match connect(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)) {
        Ok(()) | Err(Errno::INPROGRESS) => Ok(TcpStream::from(socket)),
        Err(error) => Err(error.into()),
    }
}

/// How often a server that does not listen is tried.
const RETRY: Duration = Duration::from_millis(20);

/// How a proxy between two members treats new connections.
#[derive(Debug, Default)]
pub(crate) struct Reception {
    /// What the server gets before the client's first byte.
    pub(crate) greeting: Vec<u8>,
    /// For how long a server that does not listen is tried again.
    pub(crate) patience: Duration,
}

#[derive(Debug)]
pub(super) struct Lobby {
    reception: Reception,
    /// The waiting clients, each with the instant at which it is given up.
    waiting: Vec<(TcpStream, Instant)>,
}

impl Lobby {
    pub(super) fn new(reception: Reception) -> Self {
        Self { reception, waiting: Vec::new() }
    }

    pub(super) fn enter(&mut self, client: TcpStream, now: Instant) {
        self.waiting.push((client, now + self.reception.patience));
    }

    /// When to try again.
    pub(super) fn due(&self, now: Instant) -> Option<Instant> {
        (!self.waiting.is_empty()).then(|| now + RETRY)
    }

    /// Connects those for whom the server listens, and hangs up on those who have waited too long.
    pub(super) fn admit(&mut self, port: u16, now: Instant) -> Vec<Connection> {
        let (address, mut admitted) = (SocketAddr::from((Ipv4Addr::LOCALHOST, port)), Vec::new());
        for (client, end) in std::mem::take(&mut self.waiting) {
            match TcpStream::connect_timeout(&address, RETRY) {
                Ok(server) => admitted.extend(self.join(client, server, now)),
                Err(_) if now < end => self.waiting.push((client, end)),
                Err(_) => {}
            }
        }
        admitted
    }

    pub(super) fn clear(&mut self) {
        self.waiting.clear();
    }

    fn join(&self, client: TcpStream, server: TcpStream, now: Instant) -> Option<Connection> {
        let mut connection = Connection::between(client, server).ok()?;
        connection.greet(&self.reception.greeting, now);
        Some(connection)
    }
}
