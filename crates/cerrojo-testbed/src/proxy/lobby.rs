//! Clients that wait for their connection to the server.
//!
//! A proxy accepts every client, which a network does not. Between the members of a cluster that matters: a server
//! would wait for the first words of a peer that is cut off, and a client would not retry a server that is about to listen.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use super::connection::Connection;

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
    /// Each with the instant at which it is given up.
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
