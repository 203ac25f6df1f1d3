//! Counts the round trips that an operation takes one after the other, without measuring its time.

use std::io;

use super::{Proxy, pump::Pump};

/// How often [`steady_round_trips`] tries at most.
const ATTEMPTS_MAX: usize = 30;
/// How many counts may be too low by accident.
const TOO_LOW_MAX: usize = 2;

/// A count of round trips that is under way. [`Proxy::count_round_trips`] starts it.
#[derive(Debug)]
#[must_use = "dropping it ends the count"]
pub struct RoundTrips<'a> {
    proxy: &'a Proxy,
}

impl Proxy {
    /// Counts round trips from now until [`RoundTrips::stop`]: how often the clients have to wait for the server, one wait after
    /// the other.
    ///
    /// Requests that are sent without a wait for each other's replies are one round trip, also on several connections. So is a request
    /// with the message that it causes to another client. TCP's handshake is one, though the client's `connect` returns at once: its first
    /// bytes wait instead. Each round trip takes at least 20 ms meanwhile, so keep the client's own timers longer than the whole count.
    ///
    /// On a busy machine a count can be wrong, so a test makes several:
    ///
    /// ```no_run
    /// # use cerrojo_testbed::{Proxy, steady_round_trips};
    /// # async fn test(proxy: Proxy, acquire: impl AsyncFn()) {
    /// let steady = steady_round_trips(1, || async {
    ///     let round_trips = proxy.count_round_trips().unwrap();
    ///     let _guard = acquire().await;
    ///     round_trips.stop().unwrap()
    /// });
    /// assert_eq!(steady.await, 1);
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// When it counts already; see [`Proxy::delay`].
    pub fn count_round_trips(&self) -> io::Result<RoundTrips<'_>> {
        self.count_round_trips_expecting(u32::MAX)
    }

    /// As [`Proxy::count_round_trips`], for an operation whose end is seen late, such as one in another process.
    ///
    /// Its client may go on with calls that the operation does not wait for. So after the `expected` round trips no reply passes
    /// for 0.4 s, and the count can be stopped meanwhile. A further one that the operation does wait for passes then, and counts. The other
    /// calls can fill a lower count up to `expected`, so it is an upper bound.
    ///
    /// # Errors
    ///
    /// When it counts already; see [`Proxy::delay`].
    pub fn count_round_trips_expecting(&self, expected: u32) -> io::Result<RoundTrips<'_>> {
        self.tell(move |pump| pump.start_counting(expected))??;
        Ok(RoundTrips { proxy: self })
    }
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

/// Repeats `attempt`, which counts round trips, until its count is `expected`, and returns that. After three lower counts, or 30
/// attempts, it returns the least.
///
/// A client that stalls, or a heartbeat that comes in between, raises a count. If the proxy or the server stalls until Linux sends
/// a delayed ACK, a request that Nagle's algorithm kept back joins the round trip before it, and the count is too low.
/// See [`Proxy::count_round_trips`] for an example.
pub async fn steady_round_trips<F: Future<Output = u32>>(
    expected: u32,
    mut attempt: impl FnMut() -> F,
) -> u32 {
    let (mut fewest, mut too_low) = (u32::MAX, 0);
    for _ in 0..ATTEMPTS_MAX {
        let count = attempt().await;
        if count == expected {
            return count;
        }
        (fewest, too_low) = (fewest.min(count), too_low + usize::from(count < expected));
        if too_low > TOO_LOW_MAX {
            break;
        }
    }
    fewest
}
