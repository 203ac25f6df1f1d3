//! The testbed's only reader of time: it bounds waits, and delays what a proxy passes on.

use std::{
    io,
    time::{Duration, Instant},
};

/// How long to wait between two looks at something that cannot call us.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

#[allow(clippy::disallowed_methods, reason = "bounds a test's wait; nothing under test uses it")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Looks again and again until `look` finds something, which must be within `limit`.
///
/// A failed look is one that found nothing; the last failure is part of the error.
pub(crate) fn await_that<T>(
    what: &str,
    limit: Duration,
    mut look: impl FnMut() -> io::Result<Option<T>>,
) -> io::Result<T> {
    let start = now();
    loop {
        let looked = now();
        let last = match look() {
            Ok(Some(found)) => return Ok(found),
            Ok(None) => None,
            Err(error) => Some(error),
        };
        if start.elapsed() > limit {
            return Err(late(what, limit, last.as_ref()));
        }
        // A look may start a process, such as psql. Looks must not keep the machine busy.
        pause((looked.elapsed() * 2).clamp(LOOK_EVERY, PAUSE_MAX));
    }
}

fn late(what: &str, limit: Duration, last: Option<&io::Error>) -> io::Error {
    let last = last.map(|error| format!("; at last: {error}")).unwrap_or_default();
    io::Error::new(io::ErrorKind::TimedOut, format!("{what}: not within {limit:?}{last}"))
}

#[allow(clippy::disallowed_methods, reason = "what is waited for cannot call us; bounded")]
fn pause(length: Duration) {
    std::thread::sleep(length);
}
