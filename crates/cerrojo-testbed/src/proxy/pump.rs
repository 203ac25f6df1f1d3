//! The proxy's thread: it waits for sockets, for orders and for what is due, and moves bytes.

use std::{
    fmt, io,
    net::{Ipv4Addr, TcpListener, TcpStream},
    num::NonZero,
    os::{
        fd::{AsFd, AsRawFd, OwnedFd, RawFd},
        unix::net::UnixListener,
    },
    path::Path,
    sync::mpsc::{Receiver, Sender},
    time::Instant,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    net::{SocketFlags, accept_with},
    thread::set_current_timer_slack,
};

use super::{
    connection::{Connection, Lobby, Reception, Rules},
    lockstep::Lockstep,
    pipe::{Counts, Direction, Rule},
};
use crate::{port::Port, time::now};

/// Something to be done by the thread.
pub(super) type Order = Box<dyn FnOnce(&mut Pump) + Send>;

struct Watch {
    wanted: Box<dyn Fn(&Counts) -> bool + Send>,
    reached: Sender<Counts>,
}

pub(super) struct Pump {
    port: Port,
    target: u16,
    listener: Option<OwnedFd>,
    /// Only a proxy between two members has one.
    lobby: Option<Lobby>,
    connections: Vec<Connection>,
    rules: Rules,
    seen: u64,
    watches: Vec<Watch>,
    has_ended: bool,
}

impl Pump {
    pub(super) fn new(port: Port, target: u16) -> io::Result<Self> {
        let listener = Some(listen(&port)?);
        Ok(Self {
            port,
            target,
            listener,
            lobby: None,
            connections: Vec::new(),
            rules: Rules::default(),
            seen: 0,
            watches: Vec::new(),
            has_ended: false,
        })
    }

    pub(super) fn run(&mut self, orders: &Receiver<Order>, bell: &OwnedFd) {
        // By default Linux wakes a thread up to 50 µs late, which is a fifth of one way of a 0.5 ms round trip. If the call
        // fails, delays are only less precise.
        let _ = set_current_timer_slack(NonZero::new(1));
        while !self.has_ended {
            let Ok(ready) = self.wait(bell) else { return };
            if ready.contains(&bell.as_raw_fd()) {
                silence(bell);
                orders.try_iter().for_each(|order| order(self));
            }
            if self.listener.as_ref().is_some_and(|it| ready.contains(&it.as_raw_fd())) {
                self.welcome();
            }
            self.admit();
            self.move_all(&ready);
            self.keep_step();
            self.tell_watches();
        }
    }

    /// Sleeps until there is something to do, and returns the descriptors that are ready.
    fn wait(&self, bell: &OwnedFd) -> io::Result<Vec<RawFd>> {
        let now = now();
        let mut wanted = vec![PollFd::new(bell, PollFlags::IN)];
        wanted.extend(self.listener.as_ref().map(|it| PollFd::new(it, PollFlags::IN)));
        wanted.extend(self.connections.iter().flat_map(|it| it.interests(&self.rules, now)));
        let due = self.connections.iter().filter_map(|it| it.due(&self.rules));
        let retry =
            self.lobby.as_ref().filter(|_| self.rules.are_open()).and_then(|it| it.due(now));
        // Data that is due already waits for its socket.
        let next = due.chain(retry).filter(|due| *due > now).min();
        let next = next.into_iter().chain(self.end_of_round_trip()).min();
        match poll(&mut wanted, timeout(next, now)?.as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let ready = wanted.iter().filter(|it| !it.revents().is_empty());
        Ok(ready.map(|it| it.as_fd().as_raw_fd()).collect())
    }

    fn welcome(&mut self) {
        while let Some(Ok(client)) = self.listener.as_ref().map(next_client) {
            self.seen += 1;
            match &mut self.lobby {
                Some(lobby) => lobby.enter(client, now()),
                // A client for which there is no connection to the server is hung up on.
                None => {
                    let Ok(mut connection) = Connection::open(client, self.target) else {
                        continue;
                    };
                    if self.rules.lockstep.is_some() {
                        connection.await_handshake();
                    }
                    self.connections.push(connection);
                }
            }
        }
    }

    /// A handshake needs both directions.
    fn admit(&mut self) {
        if let Some(lobby) = self.lobby.as_mut().filter(|_| self.rules.are_open()) {
            self.connections.extend(lobby.admit(self.target, now()));
        }
    }

    pub(super) fn receive(&mut self, reception: Reception) {
        self.lobby = Some(Lobby::new(reception));
    }

    pub(super) fn listen_at(&mut self, socket: &Path) -> io::Result<()> {
        let listener = UnixListener::bind(socket)?;
        listener.set_nonblocking(true)?;
        self.listener = Some(listener.into());
        Ok(())
    }

    fn move_all(&mut self, ready: &[RawFd]) {
        let now = now();
        self.connections.retain_mut(|connection| connection.move_on(&mut self.rules, ready, now));
    }

    pub(super) fn start_counting(&mut self, expected: u32) -> io::Result<()> {
        if self.rules.lockstep.is_some() {
            return Err(io::Error::other("the proxy counts round trips already"));
        }
        self.rules.lockstep = Some(Lockstep::new(expected, self.counts(), now()));
        Ok(())
    }

    pub(super) fn stop_counting(&mut self) -> u32 {
        self.connections.iter_mut().for_each(Connection::end_round_trip);
        self.rules.lockstep.take().map_or(0, |lockstep| lockstep.round_trips)
    }

    /// When the round trip that is being counted ends, if anything waits for that.
    fn end_of_round_trip(&self) -> Option<Instant> {
        let lockstep = self.rules.lockstep.as_ref()?;
        self.connections.iter().any(Connection::awaits_round_trip).then(|| lockstep.due())
    }

    /// Ends the round trip that is being counted, once the traffic is calm.
    fn keep_step(&mut self) {
        let (counts, now) = (self.counts(), now());
        let Some(lockstep) = &mut self.rules.lockstep else { return };
        lockstep.observe(counts, now);
        if lockstep.due() <= now && self.connections.iter().any(Connection::awaits_round_trip) {
            lockstep.count(now);
            self.connections.iter_mut().for_each(Connection::end_round_trip);
            // What was held leaves before a later reply can hold it again.
            self.move_all(&[]);
        }
    }

    fn tell_watches(&mut self) {
        let counts = self.counts();
        // Whether anyone still waits is no concern of ours.
        self.watches.retain(|watch| {
            !(watch.wanted)(&counts) || {
                let _ = watch.reached.send(counts);
                false
            }
        });
    }

    pub(super) fn counts(&self) -> Counts {
        Counts {
            connections_seen: self.seen,
            connections_open: u64::try_from(self.connections.len()).unwrap_or(u64::MAX),
            to_server: self.rules.to_server.bytes,
            to_client: self.rules.to_client.bytes,
        }
    }

    pub(super) fn watch(
        &mut self,
        wanted: impl Fn(&Counts) -> bool + Send + 'static,
        reached: Sender<Counts>,
    ) {
        self.watches.push(Watch { wanted: Box::new(wanted), reached });
    }

    pub(super) fn rule(&mut self, direction: Direction) -> &mut Rule {
        match direction {
            Direction::ToServer => &mut self.rules.to_server,
            Direction::ToClient => &mut self.rules.to_client,
        }
    }

    pub(super) fn strand(&mut self, is_stranded: bool) {
        self.connections.iter_mut().for_each(|connection| connection.strand(is_stranded));
    }

    pub(super) fn cut(&mut self) {
        self.connections.drain(..).for_each(|connection| connection.cut());
    }

    pub(super) fn reset(&mut self) {
        self.lobby.iter_mut().for_each(Lobby::clear);
        self.connections.drain(..).for_each(|connection| connection.reset());
    }

    pub(super) fn refuse(&mut self) {
        if let Some(listener) = self.listener.take() {
            // A child that is just being started has a copy, which would listen on. An error means that nobody listens.
            let _ = rustix::net::shutdown(&listener, rustix::net::Shutdown::Both);
        }
    }

    pub(super) fn accept(&mut self) -> io::Result<()> {
        if self.listener.is_none() {
            self.listener = Some(listen(&self.port)?);
        }
        Ok(())
    }

    pub(super) fn lead_to(&mut self, target: u16) {
        self.target = target;
    }

    pub(super) fn heal(&mut self) -> io::Result<()> {
        for direction in [Direction::ToServer, Direction::ToClient] {
            let rule = self.rule(direction);
            *rule = Rule { bytes: rule.bytes, ..Rule::default() };
        }
        self.strand(false);
        self.accept()
    }

    pub(super) fn end(&mut self) {
        self.has_ended = true;
    }
}

impl fmt::Debug for Pump {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pump").field("counts", &self.counts()).finish_non_exhaustive()
    }
}

fn listen(port: &Port) -> io::Result<OwnedFd> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port.number()))?;
    listener.set_nonblocking(true)?;
    Ok(listener.into())
}

/// Accepts a client. A unix socket is wrapped as a `TcpStream` too, since it is read and written alike.
fn next_client(listener: &OwnedFd) -> io::Result<TcpStream> {
    Ok(accept_with(listener, SocketFlags::CLOEXEC)?.into())
}

fn timeout(next: Option<Instant>, now: Instant) -> io::Result<Option<Timespec>> {
    let left = next.map(|next| next.saturating_duration_since(now));
    left.map(|left| Timespec::try_from(left).map_err(io::Error::other)).transpose()
}

fn silence(bell: &OwnedFd) {
    // A bell that has not rung is no error.
    let _ = rustix::io::read(bell.as_fd(), &mut [0u8; 8]);
}
