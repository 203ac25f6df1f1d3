//! The pause between connection attempts, so that many callers do not flood a server that refuses them.

use std::sync::Arc;

use crate::{
    clock::Instant,
    runtime::backoff::{Backoff, Pauses},
};

/// A failed connection attempt is retried when a call needs a connection, but not before this pause is over. The pause
/// doubles from 10 ms to 1 s, without jitter. Concurrent calls share one attempt, each within its own time limit.
pub(crate) const RECONNECT: Pauses = Pauses::millis(10, 1_000);

/// A failed connection attempt. All callers get its error until the pause is over.
pub(crate) struct FailedAttempt<E> {
    pub(crate) error: Arc<E>,
    pub(crate) backoff: Backoff,
    retry_at: Instant,
}

impl<E> FailedAttempt<E> {
    /// `before` is the back-off of the previous attempt, if that failed too.
    pub(crate) fn new(error: E, before: Option<Backoff>) -> Self {
        let mut backoff = before.unwrap_or_default();
        let retry_at = Instant::now() + backoff.next_exact(RECONNECT);
        Self { error: Arc::new(error), backoff, retry_at }
    }

    pub(crate) fn is_pausing(&self) -> bool {
        Instant::now() < self.retry_at
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::clock;

    #[tokio::test(start_paused = true)]
    async fn the_pause_doubles_with_each_failure_up_to_a_second() {
        let mut before = None;
        for millis in [10, 20, 40, 80, 160, 320, 640, 1_000, 1_000] {
            let failed = FailedAttempt::new((), before);
            clock::sleep(Duration::from_millis(millis - 3)).await;
            assert!(failed.is_pausing(), "{millis}");
            clock::sleep(Duration::from_millis(3)).await;
            assert!(!failed.is_pausing(), "{millis}");
            before = Some(failed.backoff);
        }
    }
}
