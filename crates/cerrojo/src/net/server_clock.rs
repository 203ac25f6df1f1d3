//! A lower bound on the server's clock, so that a request can carry a deadline.
//!
//! Otherwise a delayed request could run after its caller has given up and released. Only the server's clock decides.
//! If it jumps, requests are refused as late, or late ones pass.

use std::time::Duration;

use crate::clock::Instant;

/// By how much the rates of two clocks may differ.
const DRIFT: u32 = 1_000;

/// A reading: at `read_at` by our clock the server's showed `micros`, or more.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServerClock {
    pub(crate) read_at: Instant,
    /// Since the epoch.
    pub(crate) micros: i64,
}

impl ServerClock {
    /// The server's time at our instant `until`, or earlier, never later. After a long idle time the first request may
    /// so be refused as late. Its answer brings a new reading, and it is retried.
    pub(crate) fn at(self, until: Instant) -> i64 {
        let ahead = until.since(self.read_at);
        self.micros.saturating_add(micros(ahead - ahead / DRIFT))
    }
}

fn micros(length: Duration) -> i64 {
    i64::try_from(length.as_micros()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_may_be_done_until_its_asker_gives_it_up() {
        let clock = ServerClock { read_at: Instant::now(), micros: 5_000_000 };
        let until = |after| Instant::now() + Duration::from_secs(after);
        assert_eq!(clock.at(until(2)), 6_998_000);
        crate::clock::sleep(Duration::from_secs(30_000)).await;
        let shown = ServerClock { read_at: Instant::now(), micros: 30_005_000_000 };
        assert!(clock.at(until(2)) < shown.micros, "a request after a night is late at first");
        assert!(shown.at(until(2)) > shown.micros, "and is done by the new reading");
        assert_eq!(ServerClock { micros: i64::MAX, ..clock }.at(until(2)), i64::MAX);
    }
}
