//! A TCP proxy that breaks the network on purpose, and counts round trips.

mod connection;
mod lockstep;
mod pipe;
mod pump;
mod round_trips;

use std::{
    io,
    os::fd::OwnedFd,
    path::PathBuf,
    sync::{
        Arc,
        mpsc::{Sender, channel},
    },
    thread::JoinHandle,
    time::Duration,
};

use rustix::event::{EventfdFlags, eventfd};

pub(crate) use self::connection::Reception;
pub use self::pipe::{Bytes, Counts, Direction};
use self::pump::{Order, Pump};
pub use self::round_trips::{RoundTrips, steady_round_trips};
use crate::port::Port;

/// A TCP proxy in front of a port of 127.0.0.1, on a port of its own.
///
/// It passes all on, in order, half-closed connections included, until it is told otherwise; each fault is in force
/// when its call returns. One thread, named after the port, serves all connections, sleeps while there
/// is nothing to do, and ends when the proxy is dropped: that closes all connections.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    orders: Sender<Order>,
    bell: Arc<OwnedFd>,
    thread: Option<JoinHandle<()>>,
}

impl Proxy {
    /// Starts a proxy in front of `port`, where a server need not listen yet.
    ///
    /// # Errors
    ///
    /// When there is no free port.
    pub fn start(port: u16) -> io::Result<Self> {
        let front = Port::reserve()?;
        let bell = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
        let (orders, received) = channel();
        let own = front.number();
        let mut pump = Pump::new(front, port)?;
        let pump_bell = Arc::clone(&bell);
        let thread = std::thread::Builder::new()
            .name(format!("proxy-{own}"))
            .spawn(move || pump.run(&received, &pump_bell))?;
        Ok(Self { port: own, orders, bell, thread: Some(thread) })
    }

    /// Starts a proxy between two members of a cluster. While it holds anything back, new connections do not reach the server.
    pub(crate) fn between_members(port: u16, reception: Reception) -> io::Result<Self> {
        let proxy = Self::start(port)?;
        proxy.tell(|pump| pump.receive(reception))?;
        Ok(proxy)
    }

    /// Listens at a unix socket instead of its port.
    pub(crate) fn listen_at(&self, socket: PathBuf) -> io::Result<()> {
        self.tell(move |pump| pump.listen_at(&socket))?
    }

    /// The proxy's own port on 127.0.0.1, the same until it is dropped.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The proxy's own address, of the form `127.0.0.1:6379`.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Bytes that arrive from now on are passed on that much later, in order; zero ends it for later ones.
    ///
    /// # Errors
    ///
    /// As all faults: when the proxy's thread has failed.
    pub fn delay(&self, direction: Direction, delay: Duration) -> io::Result<()> {
        self.tell(move |pump| pump.rule(direction).delay = delay)
    }

    /// Keeps bytes back, also the end of a stream: the connection is half open. Up to 1 MiB for each connection, then
    /// its sender has to wait.
    ///
    /// # Errors
    ///
    /// See [`Proxy::delay`].
    pub fn hold(&self, direction: Direction) -> io::Result<()> {
        self.tell(move |pump| pump.rule(direction).flow = pipe::Flow::Held)
    }

    /// Keeps back what goes to the server on the connections that are open now, until [`heal`](Proxy::heal): a request that comes late, after the
    /// answer to its repetition on a new connection.
    ///
    /// # Errors
    ///
    /// See [`Proxy::delay`].
    pub fn strand(&self) -> io::Result<()> {
        self.tell(|pump| pump.strand(true))
    }

    /// Swallows bytes, also those that are being held: what comes after [`flow`](Proxy::flow) has a hole before it.
    ///
    /// # Errors
    ///
    /// See [`Proxy::delay`].
    pub fn swallow(&self, direction: Direction) -> io::Result<()> {
        self.tell(move |pump| pump.rule(direction).flow = pipe::Flow::Swallowed)
    }

    /// Ends holding and swallowing: what was kept goes first.
    ///
    /// # Errors
    ///
    /// See [`Proxy::delay`].
    pub fn flow(&self, direction: Direction) -> io::Result<()> {
        self.tell(move |pump| pump.rule(direction).flow = pipe::Flow::Open)
    }

    /// Lets `bytes` more bytes pass in this direction, and then ends the connection that carried the last of them. With 0, it
    /// ends the connection whose byte is next, before that byte. This happens once.
    ///
    /// With 0 towards the client, the server does what is asked next and the client never hears.
    ///
    /// # Errors
    ///
    /// See [`Proxy::delay`].
    pub fn cut_after(&self, direction: Direction, bytes: u64) -> io::Result<()> {
        self.tell(move |pump| pump.rule(direction).cut_after = Some(bytes))
    }

    /// Ends all connections now, in order (FIN); what is on its way is lost.
    ///
    /// # Errors
    ///
    /// See [`Proxy::delay`].
    pub fn cut(&self) -> io::Result<()> {
        self.tell(Pump::cut)
    }

    /// Ends all connections now with RST, at both ends.
    ///
    /// # Errors
    ///
    /// See [`Proxy::delay`].
    pub fn reset(&self) -> io::Result<()> {
        self.tell(Pump::reset)
    }

    /// Refuses new connections; those that are open stay.
    ///
    /// # Errors
    ///
    /// See [`Proxy::delay`].
    pub fn refuse(&self) -> io::Result<()> {
        self.tell(Pump::refuse)
    }

    /// Accepts new connections again.
    ///
    /// # Errors
    ///
    /// See [`Proxy::delay`], and when the port cannot be listened on.
    pub fn accept(&self) -> io::Result<()> {
        self.tell(Pump::accept)?
    }

    /// Leads new connections to another port from now on, as a name does after a failover; those that are open stay.
    ///
    /// # Errors
    ///
    /// See [`Proxy::delay`].
    pub fn lead_to(&self, port: u16) -> io::Result<()> {
        self.tell(move |pump| pump.lead_to(port))
    }

    /// Ends all faults; what was held flows.
    ///
    /// # Errors
    ///
    /// As [`Proxy::accept`].
    pub fn heal(&self) -> io::Result<()> {
        self.tell(Pump::heal)?
    }

    /// The traffic so far.
    ///
    /// # Errors
    ///
    /// See [`Proxy::delay`].
    pub fn counts(&self) -> io::Result<Counts> {
        self.tell(|pump| pump.counts())
    }

    /// Waits until its counts are as wanted, and returns them: that a request has passed, that a reply has arrived and
    /// is held, that a connection was made or has gone.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::TimedOut`] when they are not within `limit`; see [`Proxy::delay`].
    pub fn await_counts(
        &self,
        limit: Duration,
        wanted: impl Fn(&Counts) -> bool + Send + 'static,
    ) -> io::Result<Counts> {
        let (reached, wait) = channel();
        self.tell(move |pump| pump.watch(wanted, reached))?;
        wait.recv_timeout(limit).map_err(|_| {
            let counts = self.counts();
            io::Error::new(io::ErrorKind::TimedOut, format!("not within {limit:?}: {counts:?}"))
        })
    }

    /// Has the thread do something, and waits until it is done.
    fn tell<T: Send + 'static>(
        &self,
        order: impl FnOnce(&mut Pump) -> T + Send + 'static,
    ) -> io::Result<T> {
        let (done, answer) = channel();
        // Whether anyone still waits for the answer is no concern of the thread's.
        let order: Order = Box::new(move |pump| drop(done.send(order(pump))));
        self.orders.send(order).map_err(|_| ended())?;
        ring(&self.bell)?;
        answer.recv().map_err(|_| ended())
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // An error means that the thread has ended already.
        drop(self.tell(Pump::end));
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

fn ring(bell: &OwnedFd) -> io::Result<()> {
    Ok(rustix::io::write(bell, &1u64.to_ne_bytes()).map(drop)?)
}

fn ended() -> io::Error {
    io::Error::other("the proxy's thread has ended")
}
