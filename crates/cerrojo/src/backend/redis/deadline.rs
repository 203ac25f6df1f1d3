//! The deadline of an acquisition, by the server's clock.
//!
//! Without it, a request that was delayed could take the lock after its owner has released it or given up.

use std::time::Duration;

use redis::Value;

use crate::{clock::Instant, net::late_requests::ServerClock, runtime::mutex::Mutex};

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
        let (is_late, ms) = match (answer, answer.as_sequence()) {
            (_, Some([Value::Int(3), Value::Int(ms)])) => (true, ms),
            (Value::Int(ms @ 2..), _) => (false, ms),
            _ => return false,
        };
        self.note(Duration::from_millis(ms.unsigned_abs()));
        is_late
    }
}
