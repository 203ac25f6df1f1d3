//! The time limit of one call, and the pauses between its requests.

use std::time::Duration;

use super::error::{Answer, Cause, RequestError};
use crate::{
    clock::{self, Instant},
    runtime::{
        backoff::{Backoff, Pauses},
        rng,
    },
};

const AFTER_CONFLICT: Pauses = Pauses::millis(2, 250);
const AFTER_FAILURE: Pauses = Pauses::millis(50, 1_600);
/// Google takes one write a second to an object. Up to a quarter is added at random.
const AFTER_RATE_LIMIT: Duration = Duration::from_secs(1);

/// Retries the requests of one call until the call's time limit.
///
/// The pause doubles from 2 ms to 250 ms after a conflict, and from 50 ms to 1.6 s after a 5xx or no answer. After a 429 it is
/// about 1 s.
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
        if pause + self.limit / 10 >= self.end.remaining() {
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
