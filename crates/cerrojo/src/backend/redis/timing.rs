//! The intervals that the scripts and the waiters share.

use std::time::Duration;

use crate::runtime::rng;

/// The provisional TTL of a handed-over lock, until the waiter renews it.
pub(crate) const PROVISIONAL: Duration = Duration::from_secs(2);
/// How long a waiter goes without a notification before it asks again.
pub const TICK: Duration = Duration::from_secs(3);
/// How long a waiter stays in the queue without a heartbeat.
pub(crate) const QUEUE_TTL: Duration = Duration::from_secs(6);
/// As [`TICK`], for the first waiter in a foreign format, where a release sends no notification.
pub(crate) const POLL: Duration = Duration::from_millis(50);

/// The pause before a waiter's next request: five sixths of [`TICK`] at least, so that it asks seldom.
pub(crate) fn next_tick() -> Duration {
    TICK * 2 / 3 + rng::jitter(TICK / 3)
}

pub(crate) fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}
