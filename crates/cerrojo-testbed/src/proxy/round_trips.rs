//! Counts the round trips that an operation takes one after the other, without measuring its time.
//!
//! While it counts, the proxy holds every reply and every handshake. When the traffic has been calm for a while, all that can be
//! sent without a reply has been sent. The proxy then lets the held replies pass together, and that is one round trip.

use std::{
    io,
    time::{Duration, Instant},
};

use super::{Counts, Proxy, pump::Pump};

/// How long no byte must arrive before the held replies pass. It is less than the 40 ms for which Linux delays an ACK, so a
/// request that Nagle's algorithm keeps back costs a round trip, as it does on a network.
const CALM: Duration = Duration::from_millis(20);

/// How often [`fewest_round_trips`] tries at most.
const ATTEMPTS_MAX: usize = 30;

/// A count of round trips that is under way. [`Proxy::count_round_trips`] starts it.
#[derive(Debug)]
#[must_use = "dropping it ends the count"]
pub struct RoundTrips<'a> {
    pub(super) proxy: &'a Proxy,
}

impl RoundTrips<'_> {
    /// Ends the count and returns it. Replies that are still held pass, and do not count: nobody has waited for them.
    ///
    /// # Errors
    ///
    /// When the proxy's thread has failed.
    pub fn stop(self) -> io::Result<u32> {
        self.proxy.tell(Pump::stop_counting)
    }
}

impl Drop for RoundTrips<'_> {
    fn drop(&mut self) {
        // An error means that the thread has ended, and holds nothing.
        drop(self.proxy.tell(Pump::stop_counting));
    }
}

/// Repeats `attempt`, which counts round trips, until its count is `expected` or less, and returns the least count.
///
/// A process that stalls, or a heartbeat that comes in between, can only raise a count. So the least of several is the true one,
/// also on an overloaded machine. It gives up after 30 attempts. See [`Proxy::count_round_trips`] for an example.
pub async fn fewest_round_trips<F: Future<Output = u32>>(
    expected: u32,
    mut attempt: impl FnMut() -> F,
) -> u32 {
    let mut fewest = u32::MAX;
    for _ in 0..ATTEMPTS_MAX {
        fewest = fewest.min(attempt().await);
        if fewest <= expected {
            break;
        }
    }
    fewest
}

/// The thread's side of a count: when the held replies pass next, and how often they have.
#[derive(Debug)]
pub(super) struct Lockstep {
    pub(super) round_trips: u32,
    traffic: Counts,
    calm_since: Instant,
}

impl Lockstep {
    pub(super) fn new(traffic: Counts, now: Instant) -> Self {
        Self { round_trips: 0, traffic, calm_since: now }
    }

    /// When the held replies pass, unless there is more traffic before.
    pub(super) fn due(&self) -> Instant {
        self.calm_since + CALM
    }

    pub(super) fn observe(&mut self, traffic: Counts, now: Instant) {
        if traffic != self.traffic {
            (self.traffic, self.calm_since) = (traffic, now);
        }
    }
}
