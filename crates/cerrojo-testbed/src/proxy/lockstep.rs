//! The thread's side of a count of round trips.
//!
//! While it counts, the proxy holds every reply and every handshake. When the traffic has been calm for a while, all that can be
//! sent without a reply has been sent. The proxy then lets the held replies pass together, and that is one round trip.

use std::time::{Duration, Instant};

use super::pipe::Counts;

/// How long no byte must arrive before the held replies pass. It is less than the 40 ms for which Linux delays an ACK, so a
/// request that Nagle's algorithm keeps back costs a round trip, as it does on a network.
const CALM: Duration = Duration::from_millis(20);

/// How long nothing passes after the expected round trips. A client of ZooKeeper gives up its connection after 667 ms of silence.
const PAUSE: Duration = Duration::from_millis(400);

/// When the held replies pass next, and how often they have.
#[derive(Debug)]
pub(super) struct Lockstep {
    pub(super) round_trips: u32,
    expected: u32,
    traffic: Counts,
    calm_since: Instant,
    paused_until: Instant,
}

impl Lockstep {
    pub(super) fn new(expected: u32, traffic: Counts, now: Instant) -> Self {
        Self { round_trips: 0, expected, traffic, calm_since: now, paused_until: now }
    }

    /// When the held replies pass, unless there is more traffic before.
    pub(super) fn due(&self) -> Instant {
        self.paused_until.max(self.calm_since + CALM)
    }

    pub(super) fn count(&mut self, now: Instant) {
        self.round_trips += 1;
        if self.round_trips == self.expected {
            self.paused_until = now + PAUSE;
        }
    }

    pub(super) fn observe(&mut self, traffic: Counts, now: Instant) {
        if traffic != self.traffic {
            (self.traffic, self.calm_since) = (traffic, now);
        }
    }
}
