//! For how long a member has left all calls unanswered.

use std::time::Duration;

use crate::{clock::Instant, runtime::mutex::Mutex};

/// A slow member is not silent, nor is an idle one. A cancelled call counts with the time that it waited.
#[derive(Debug)]
pub(super) struct Silence(Mutex<Unanswered>);

#[derive(Debug)]
struct Unanswered {
    calls: usize,
    /// Since when the pending calls have had no answer.
    since: Instant,
    /// How long earlier calls have waited.
    before: Duration,
}

impl Default for Silence {
    fn default() -> Self {
        let since = Instant::from_nanos(0);
        Self(Mutex::new(Unanswered { calls: 0, since, before: Duration::ZERO }))
    }
}

impl Silence {
    /// Counts a call until the guard is dropped.
    pub(super) fn begins(&self) -> PendingCall<'_> {
        let mut unanswered = self.0.lock();
        if unanswered.calls == 0 {
            unanswered.since = Instant::now();
        }
        unanswered.calls += 1;
        PendingCall(self)
    }

    pub(super) fn length(&self) -> Duration {
        let unanswered = self.0.lock();
        match unanswered.calls {
            0 => unanswered.before,
            _ => unanswered.before + Instant::now().since(unanswered.since),
        }
    }
}

/// A call that waits for its answer.
pub(super) struct PendingCall<'a>(&'a Silence);

impl PendingCall<'_> {
    pub(super) fn answered(self) {
        let mut unanswered = self.0.0.lock();
        (unanswered.since, unanswered.before) = (Instant::now(), Duration::ZERO);
    }
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        let mut unanswered = self.0.0.lock();
        unanswered.calls -= 1;
        if unanswered.calls == 0 {
            let waited = Instant::now().since(unanswered.since);
            unanswered.before += waited;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn only_the_time_counts_in_which_somebody_waits() {
        let silence = Silence::default();
        for _ in 0..3 {
            let waiting = silence.begins();
            clock::sleep(SECOND).await;
            drop(waiting);
            clock::sleep(SECOND * 10).await;
        }
        assert_eq!(silence.length().as_secs(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn one_answer_ends_it_for_all() {
        let silence = Silence::default();
        let (first, _second) = (silence.begins(), silence.begins());
        clock::sleep(SECOND).await;
        first.answered();
        assert_eq!(silence.length(), Duration::ZERO);
        clock::sleep(SECOND * 2).await;
        assert_eq!(silence.length().as_secs(), 2);
    }
}
