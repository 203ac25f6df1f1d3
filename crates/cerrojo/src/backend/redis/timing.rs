//! The times that client and scripts share: the waiters' intervals, and the deadline of an acquire by the server's clock.
//!
//! Without that deadline, a delayed request could take the lock after its owner has released it or given up. The client reads the
//! server's clock from INFO and from each grant. All nodes of a cluster share one reading.

use std::time::Duration;

use redis::Value;

use crate::{
    clock::Instant,
    net::late_requests::ServerClock,
    runtime::{mutex::Mutex, rng},
};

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

/// How often a request is sent that the server takes for late. The nodes of a cluster have different clocks.
pub(super) const SENDS_MAX: u32 = 3;

/// What a client knows of its server's clock.
#[derive(Debug, Default)]
pub(crate) struct Deadlines(Mutex<Option<ServerClock>>);

impl Deadlines {
    /// The server's clock has just shown this time since 1970.
    pub(super) fn note(&self, time: Duration) {
        let micros = i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
        *self.0.lock() = Some(ServerClock { read_at: Instant::now(), micros });
    }

    /// In ms of the server's clock. Without a reading it is 0, and the server's refusal brings one.
    pub(super) fn at(&self, until: Instant) -> u64 {
        let micros = self.0.lock().map_or(0, |clock| clock.at(until));
        u64::try_from(micros / 1000).unwrap_or_default()
    }

    /// Whether a script that begins with `lua/deadline.lua` has refused a request as late. That answer and a grant tell the time.
    ///
    /// Such an answer has itself come in time, so our reading was too old, and the request can be sent again.
    pub(super) fn is_late(&self, answer: &Value) -> bool {
        let late_at = late_at(answer);
        let ms = match (late_at, answer) {
            (Some(ms), _) | (None, &Value::Int(ms @ 2..)) => ms,
            _ => return false,
        };
        self.note(Duration::from_millis(ms.unsigned_abs()));
        late_at.is_some()
    }
}

/// The server's time, if this is the refusal of `lua/deadline.lua`.
pub(super) fn late_at(answer: &Value) -> Option<i64> {
    match answer.as_sequence() {
        Some([Value::Int(3), Value::Int(ms)]) => Some(*ms),
        _ => None,
    }
}
