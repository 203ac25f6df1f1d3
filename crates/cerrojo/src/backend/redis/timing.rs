//! The intervals that the scripts and the waiters share.

use std::time::Duration;

/// The provisional TTL of a handed-over lock, until the waiter renews it.
pub(crate) const PROVISIONAL: Duration = Duration::from_secs(2);
/// How long a waiter goes without a notification before it asks again.
pub const TICK: Duration = Duration::from_secs(10);
/// How long a waiter stays in the queue without a heartbeat.
pub(crate) const QUEUE_TTL: Duration = Duration::from_secs(30);
/// As [`TICK`], for the first waiter in a foreign format, where a release sends no notification.
pub(crate) const POLL: Duration = Duration::from_millis(50);

pub(crate) fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}
