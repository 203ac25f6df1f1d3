//! One client's ways to the servers, and the faults on them.
//!
//! Each fault calls `go` at the moment at which the client is to take its step.

use std::{io, time::Duration};

use cerrojo_testbed::{Direction, Proxy};

use crate::interrupt::sleep;

/// Time for a request to reach its proxy.
pub(super) const SENT_WITHIN: Duration = Duration::from_millis(50);

/// The round trips to servers that are far away: in the next region, on another continent, behind a satellite.
pub(super) const ROUND_TRIPS_MS: [u64; 5] = [0, 30, 100, 300, 800];

#[derive(Debug)]
pub(super) struct Links {
    /// Each proxy with its usual round trip, which applies again after a fault.
    proxies: Vec<(Proxy, Duration)>,
}

/// How a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Fin,
    Reset,
}

impl Links {
    /// Starts a link to each port, each with the next of `round_trips`.
    pub(super) fn new(
        ports: &[u16],
        round_trips: impl Iterator<Item = Duration>,
    ) -> io::Result<Self> {
        let proxies =
            ports.iter().zip(round_trips).map(|(port, trip)| Ok((Proxy::start(*port)?, trip)));
        let links = Self { proxies: proxies.collect::<io::Result<_>>()? };
        links.heal().map(|()| links)
    }

    pub(super) fn ports(&self) -> Vec<u16> {
        self.proxies.iter().map(|(proxy, _)| proxy.port()).collect()
    }

    /// The longest round trip.
    pub(super) fn distance(&self) -> Duration {
        self.proxies.iter().map(|(_, round_trip)| *round_trip).max().unwrap_or_default()
    }

    pub(super) fn each(&self, act: impl Fn(&Proxy) -> io::Result<()>) -> io::Result<()> {
        self.proxies.iter().try_for_each(|(proxy, _)| act(proxy))
    }

    /// Ends all faults.
    pub(super) fn heal(&self) -> io::Result<()> {
        self.each(Proxy::heal)?;
        self.delay(self.proxies.iter().map(|(_, round_trip)| *round_trip))
    }

    /// Gives each link the next of these round trips, until it is healed.
    pub(super) fn delay(&self, round_trips: impl Iterator<Item = Duration>) -> io::Result<()> {
        self.proxies.iter().zip(round_trips).try_for_each(|((proxy, _), round_trip)| {
            proxy.delay(Direction::ToServer, round_trip / 2)?;
            proxy.delay(Direction::ToClient, round_trip / 2)
        })
    }

    /// Nothing passes for so long, and nothing is lost.
    pub(super) fn stall(
        &self,
        length: Duration,
        go: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        self.each(|proxy| {
            proxy.hold(Direction::ToServer).and_then(|()| proxy.hold(Direction::ToClient))
        })?;
        go()?;
        sleep(length)?;
        self.heal()
    }

    /// Ends all connections, and refuses new ones for so long.
    pub(super) fn cut(&self, ending: Ending, away: Duration) -> io::Result<()> {
        if !away.is_zero() {
            self.each(Proxy::refuse)?;
        }
        self.each(if ending == Ending::Fin { Proxy::cut } else { Proxy::reset })?;
        sleep(away)?;
        self.heal()
    }

    /// After so many round trips, what the client sends on its open connections stays in the network until it is healed.
    pub(super) fn strand(
        &self,
        round_trips: u32,
        go: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        if round_trips == 0 {
            return self.each(Proxy::strand).and_then(|()| go());
        }
        // Each reply waits in the proxy, so that the next request cannot slip through.
        let delay = |length| move |proxy: &Proxy| proxy.delay(Direction::ToClient, length);
        self.each(delay(SENT_WITHIN))?;
        go()?;
        sleep((SENT_WITHIN + self.distance() / 2).mul_f64(f64::from(round_trips) - 0.3))?;
        self.each(Proxy::strand)?;
        self.each(delay(Duration::ZERO))
    }

    /// The step's request is done. Its connection ends in place of the reply, or after a silence of this length.
    pub(super) fn lose_reply(
        &self,
        silence: Option<Duration>,
        go: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        self.each(|proxy| match silence {
            Some(_) => proxy.hold(Direction::ToClient),
            None => proxy.cut_after(Direction::ToClient, 0),
        })?;
        go()?;
        sleep(silence.unwrap_or(SENT_WITHIN * 4 + self.distance()))?;
        if silence.is_some() {
            self.each(Proxy::cut)?;
        }
        self.heal()
    }
}
