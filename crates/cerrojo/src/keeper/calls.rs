//! Single calls to the store: their time limits, the meaning of their results, and the pauses before they are retried.

use std::time::Duration;

use crate::{
    Error, ErrorKind, LockName, Result, Ttl,
    clock::{self, Instant},
    runtime::backoff::{Backoff, Pauses},
    spi::{BoxLease, CALL_LIMIT},
};

/// The longest pause before a retry, so that a long lease is not left alone for hours.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The first pause before a release or detach is retried. It is short, because a program often ends soon after that call.
const RELEASE_PAUSE: Duration = Duration::from_millis(50);

/// The outcome of a renewal.
#[derive(Debug)]
pub(super) enum Renewal {
    Renewed,
    /// Whether the lease is still ours is unknown.
    Failed(Error),
    Lost(Cause),
}

/// Why a lease is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Refused,
    /// The store at this address is not the one that granted the lease.
    AnotherStore,
    SessionEnded,
    ValidityEnded,
}

impl Cause {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::AnotherStore => "another_store",
            Self::SessionEnded => "session_ended",
            Self::ValidityEnded => "validity_ended",
        }
    }
}

/// Renews once, for a lease that is about to go to another process.
pub(super) async fn renew_once(lease: &mut BoxLease, name: &LockName) -> Result<()> {
    match renew(lease).await {
        Renewal::Failed(error) => Err(error),
        Renewal::Lost(_) => Err(lost_error(name)),
        Renewal::Renewed => Ok(()),
    }
}

/// Renews once, with a time limit.
pub(super) async fn renew(lease: &mut BoxLease) -> Renewal {
    match clock::within(attempt_limit(lease.ttl()), lease.renew()).await {
        Ok(Ok(())) => Renewal::Renewed,
        Ok(Err(error)) if error.kind() == ErrorKind::Lost => Renewal::Lost(Cause::Refused),
        Ok(Err(error)) if error.kind() == ErrorKind::Corrupt => Renewal::Lost(Cause::AnotherStore),
        Ok(Err(error)) => Renewal::Failed(error),
        Err(elapsed) => Renewal::Failed(no_answer(elapsed)),
    }
}

pub(super) fn no_answer(elapsed: clock::Elapsed) -> Error {
    Error::new(ErrorKind::Indeterminate, "a renewal had no answer in time").with_source(elapsed)
}

/// A call whose outcome is unknown if the store does not answer in time.
pub(crate) async fn limited<T>(what: &str, call: impl Future<Output = Result<T>>) -> Result<T> {
    clock::within(CALL_LIMIT, call).await.unwrap_or_else(|elapsed| {
        let message = format!("{what}: the store did not answer within {CALL_LIMIT:?}");
        Err(Error::new(ErrorKind::Indeterminate, message).with_source(elapsed))
    })
}

/// The error of a failed read. A read changes nothing, so its outcome is never unknown.
pub(crate) fn did_nothing(error: Error) -> Error {
    match error.kind() {
        ErrorKind::Indeterminate => Error::new(ErrorKind::Unavailable, error.to_string()),
        _ => error,
    }
}

/// A renewal that takes longer is given up, so that there is time for another.
pub(super) fn attempt_limit(ttl: Ttl) -> Duration {
    (ttl.get() / 3).max(Duration::from_millis(100)).min(CALL_LIMIT)
}

/// Whether a release or detach has a known outcome: done, or not held.
pub(super) fn is_known(result: &Result<()>) -> bool {
    result.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::Lost)
}

/// The pauses between failed renewals of one lease. They double from TTL/30 to TTL/6, and the retries end with the lease's
/// validity.
pub(super) fn pauses(ttl: Ttl) -> Pauses {
    Pauses { first: ttl.get() / 30, max: (ttl.get() / 6).min(PAUSE_MAX) }
}

/// Sleeps until a release or detach may be retried. The [`pauses`] begin at [`RELEASE_PAUSE`] or less. False: `end` has come.
pub(super) async fn wait_for_retry(backoff: &mut Backoff, ttl: Ttl, end: Instant) -> bool {
    let mut pauses = pauses(ttl);
    pauses.first = pauses.first.min(RELEASE_PAUSE);
    clock::sleep(backoff.next(pauses).min(end.remaining())).await;
    Instant::now() < end
}

pub(crate) fn lost_error(name: &LockName) -> Error {
    Error::new(
        ErrorKind::Lost,
        format!("the lease of `{name}` is lost: stop touching what it protects"),
    )
}
