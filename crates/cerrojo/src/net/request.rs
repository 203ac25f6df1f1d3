//! Why a single request to a store has failed, and when it is retried.

use std::{error::Error as StdError, io, time::Duration};

use crate::{
    Error, ErrorKind,
    clock::{self, Instant},
    runtime::{
        backoff::{Backoff, Pauses},
        rng,
    },
};

/// Why a request has failed. That decides whether it is sent again, and whether a write may have been made.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The condition was not met, or another write was under way: 412 or 409. A first copy of the request may have been written.
    Conflict,
    /// 429: too many requests, and this one was not made. It is sent again after a pause.
    RateLimited,
    /// 503 and the like. A gateway may answer so after the write.
    Overloaded,
    /// The request may have been sent, and may still arrive.
    NoAnswer,
    /// The 404 page of a server that has never answered as a store. It may pass; if it lasts, the address is wrong.
    Foreign,
    /// A write was made, but not synced. A read shows it although a power loss may undo it, so no further try can settle this.
    NotDurable,
    /// The request was certainly not sent.
    Unreachable,
    /// Wrong settings, missing rights, or an unsuitable store.
    Invalid,
    /// The store holds something that it must not. Its leases count as lost.
    Corrupt,
}

/// A failed request. Its text has no secret, and does not name the store.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub struct RequestError {
    pub(crate) cause: Cause,
    text: String,
    pub(crate) retry_after: Duration,
    /// The write would have removed a holder whose guarded transaction is open.
    pub(crate) is_guarded: bool,
}

/// The result of one request.
pub type Answer<T> = Result<T, RequestError>;

impl RequestError {
    /// An error with this text, which says what has happened and what the user can do.
    pub fn new(cause: Cause, text: impl Into<String>) -> Self {
        Self { cause, text: text.into(), retry_after: Duration::ZERO, is_guarded: false }
    }

    pub(crate) fn invalid(text: impl Into<String>) -> Self {
        Self::new(Cause::Invalid, text)
    }

    /// The error for a write or deletion whose condition was not met.
    #[must_use]
    pub fn conflict() -> Self {
        Self::new(Cause::Conflict, "other clients keep changing the object: try again")
    }

    /// The conflict of a write that would remove a holder whose guarded transaction is open.
    pub(crate) fn guarded(text: impl Into<String>) -> Self {
        Self { is_guarded: true, ..Self::new(Cause::Conflict, text) }
    }

    /// Makes the call pause for at least this long before its next request.
    #[must_use]
    pub fn retry_after(self, pause: Duration) -> Self {
        Self { retry_after: pause, ..self }
    }

    /// Whether a write with this error may have been made, or may still be made.
    pub(crate) fn is_unclear(&self) -> bool {
        matches!(
            self.cause,
            Cause::Overloaded | Cause::NoAnswer | Cause::Foreign | Cause::NotDurable
        )
    }

    /// The error of a call that has certainly changed nothing.
    pub(crate) fn at(self, place: &str) -> Error {
        let kind = match self.cause {
            Cause::Invalid | Cause::Foreign => ErrorKind::Invalid,
            Cause::Corrupt => ErrorKind::Corrupt,
            _ => ErrorKind::Unavailable,
        };
        Error::new(kind, format!("{place}: {self}")).with_retry_after(self.retry_after)
    }

    /// The error of a call that may have written.
    pub(crate) fn unknown_at(self, place: &str) -> Error {
        let message = format!("{place}: it is unknown whether a write took effect: {self}");
        Error::new(ErrorKind::Indeterminate, message).with_retry_after(self.retry_after)
    }
}

impl From<String> for RequestError {
    fn from(text: String) -> Self {
        Self::invalid(text)
    }
}

/// Converts the error of a file operation that has changed nothing.
impl From<io::Error> for RequestError {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind::*;
        let is_lasting = matches!(
            error.kind(),
            PermissionDenied | ReadOnlyFilesystem | NotADirectory | InvalidFilename | Unsupported
        );
        Self::new(if is_lasting { Cause::Invalid } else { Cause::Unreachable }, error.to_string())
    }
}

/// The error and all its causes.
pub(crate) fn chain<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |error| (*error).source())
}

const AFTER_CONFLICT: Pauses = Pauses::millis(2, 250);
const AFTER_FAILURE: Pauses = Pauses::millis(50, 1_600);
/// Google takes one write a second to an object. Up to a quarter is added at random.
const AFTER_RATE_LIMIT: Duration = Duration::from_secs(1);

/// Retries the requests of one call until the call's time limit.
///
/// The pause doubles from 2 ms to 250 ms after a conflict, and from 50 ms to 1.6 s after a 5xx or no answer. After a 429 it is
/// about 1 s. It is never shorter than the server has asked for.
#[derive(Clone)]
pub(crate) struct Patience {
    limit: Duration,
    end: Instant,
    conflicts: Backoff,
    failures: Backoff,
}

impl Patience {
    pub(crate) fn of(limit: Duration) -> Self {
        let (conflicts, failures) = Default::default();
        Self { limit, end: Instant::now() + limit, conflicts, failures }
    }

    pub(crate) fn is_half_over(&self) -> bool {
        self.end.remaining() < self.limit / 2
    }

    /// One request, in the time that is left.
    pub(crate) async fn bound<T>(&self, request: impl Future<Output = Answer<T>>) -> Answer<T> {
        clock::until(self.end, request).await.unwrap_or_else(|_| {
            Err(RequestError::new(Cause::NoAnswer, format!("no answer within {:?}", self.limit)))
        })
    }

    /// Pauses before the next try. Returns the error if it will not pass, or too little time would be left.
    pub(crate) async fn after(&mut self, error: RequestError) -> Answer<()> {
        let pause = match error.cause {
            Cause::Conflict => self.conflicts.next(AFTER_CONFLICT),
            Cause::RateLimited => AFTER_RATE_LIMIT * 3 / 4 + rng::jitter(AFTER_RATE_LIMIT / 2),
            Cause::Overloaded | Cause::NoAnswer | Cause::Foreign => {
                self.failures.next(AFTER_FAILURE)
            }
            Cause::NotDurable | Cause::Unreachable | Cause::Invalid | Cause::Corrupt => {
                return Err(error);
            }
        };
        let pause = pause.max(error.retry_after);
        if pause.saturating_add(self.limit / 10) >= self.end.remaining() {
            return Err(error);
        }
        clock::sleep(pause).await;
        Ok(())
    }

    /// Repeats a request that does no harm twice.
    pub(crate) async fn repeat<T, F>(&mut self, request: impl Fn() -> F) -> Answer<T>
    where
        F: Future<Output = Answer<T>>,
    {
        loop {
            match self.bound(request()).await {
                Err(error) => self.after(error).await?,
                answer => return answer,
            }
        }
    }
}
