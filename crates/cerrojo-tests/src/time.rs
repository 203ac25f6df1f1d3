//! Durations, and waiting for a condition within a time limit.

use std::{future::Future, time::Duration};

use cerrojo::{ErrorKind, Instant, Result, Ttl, clock};

use crate::test::Outcome;

/// Longer than anything takes on a busy machine; it only bounds a test that fails.
pub const LONG: Duration = Duration::from_secs(40);

pub fn ttl(millis: u64) -> Ttl {
    Ttl::millis(millis).unwrap()
}

pub fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The result of `work`, which must come within [`LONG`].
pub async fn soon<T>(what: &str, work: impl Future<Output = T>) -> Outcome<T> {
    clock::within(LONG, work).await.map_err(|_| format!("{what}: not within {LONG:?}").into())
}

/// Polls until the condition holds, for [`LONG`] at most. An error counts as "not yet".
pub async fn eventually(what: &str, mut is_so: impl FnMut() -> Outcome<bool>) -> Outcome {
    let end = Instant::now() + LONG;
    loop {
        let start = Instant::now();
        if is_true(is_so(), what, end)? {
            return Ok(());
        }
        pause_after_look(start).await;
    }
}

/// As [`eventually`], for an async condition.
pub async fn until(what: &str, mut is_so: impl AsyncFnMut() -> Outcome<bool>) -> Outcome {
    let end = Instant::now() + LONG;
    loop {
        let start = Instant::now();
        if is_true(is_so().await, what, end)? {
            return Ok(());
        }
        pause_after_look(start).await;
    }
}

/// Pauses longer after a slow check. A check may start a process, such as psql, and must not keep the machine busy.
async fn pause_after_look(start: Instant) {
    clock::sleep((Instant::now().since(start) * 2).clamp(millis(10), millis(200))).await;
}

/// As [`eventually`], for a test without a runtime. A check may start a process, so the pauses grow.
#[track_caller]
#[allow(clippy::disallowed_methods, reason = "it blocks a thread of its own")]
pub fn block_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let start = Instant::now();
    loop {
        // Read before the look, so that a stall cannot fail the last one.
        let waited = Instant::now().since(start);
        if is_so() {
            return;
        }
        assert!(waited <= LONG, "not within {LONG:?}: {what}");
        std::thread::sleep((waited / 8).clamp(millis(5), millis(200)));
    }
}

fn is_true(seen: Outcome<bool>, what: &str, end: Instant) -> Outcome<bool> {
    match seen {
        Ok(true) => Ok(true),
        seen if Instant::now() >= end => {
            Err(format!("not within {LONG:?}: {what}: {seen:?}").into())
        }
        _ => Ok(false),
    }
}

/// Connects with up to ten retries, because a busy machine can miss a short time limit.
pub async fn connected<T, F>(connect: impl Fn() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let mut tries = 10;
    loop {
        match connect().await {
            Err(error) if error.kind() != ErrorKind::Invalid && tries > 0 => tries -= 1,
            connected => return connected,
        }
    }
}
