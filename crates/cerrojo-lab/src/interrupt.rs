//! Ends a run in order at SIGINT, SIGTERM or SIGHUP, so that its servers and folders go too.

use std::{
    io, process,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use cerrojo::Instant;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

/// The longest that a wait goes on after a signal.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The exit code after a signal.
pub(crate) const EXIT_CODE: u8 = 130;

static HAS_COME: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// How long a run may take to end by itself after a signal. A server that is starting does not look at signals.
const GRACE: Duration = Duration::from_secs(3);

/// From now on a signal fails every [`check`]. However the lab ends, its servers, children and folders go too.
pub(crate) fn listen() -> io::Result<()> {
    cerrojo_testbed::sweep_at_exit()?;
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&HAS_COME))?;
    }
    let end_after_grace = || {
        while sleep(GRACE).is_ok() {}
        let end = Instant::now() + GRACE;
        while Instant::now() < end {
            thread::park_timeout(end.remaining());
        }
        process::exit(EXIT_CODE.into());
    };
    thread::Builder::new().spawn(end_after_grace).map(drop)
}

pub(crate) fn has_come() -> bool {
    HAS_COME.load(Ordering::Relaxed)
}

pub(crate) fn check() -> io::Result<()> {
    if has_come() { Err(io::Error::other("interrupted")) } else { Ok(()) }
}

/// Lets time pass, where the time itself is the point: a pause, or a TTL that must end.
pub(crate) fn sleep(length: Duration) -> io::Result<()> {
    sleep_until(Instant::now() + length)
}

#[allow(clippy::disallowed_methods, reason = "the lab's own threads have no executor")]
pub(crate) fn sleep_until(end: Instant) -> io::Result<()> {
    while Instant::now() < end {
        check()?;
        std::thread::sleep(end.remaining().min(LOOK_EVERY));
    }
    check()
}

/// Calls `look` every few milliseconds until it finds something, for at most `limit`.
pub(crate) fn await_that<T>(
    what: &str,
    limit: Duration,
    mut look: impl FnMut() -> io::Result<Option<T>>,
) -> io::Result<T> {
    let end = Instant::now() + limit;
    loop {
        let is_last = Instant::now() >= end;
        match look()? {
            Some(found) => return Ok(found),
            None if is_last => {
                let message = format!("waited {limit:?} in vain for {what}");
                return Err(io::Error::new(io::ErrorKind::TimedOut, message));
            }
            None => sleep(Duration::from_millis(5))?,
        }
    }
}
