//! Pauses between retries.

use std::time::Duration;

use super::rng;

/// Counts failures in a row. The pause doubles with each of them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backoff {
    failures: u32,
}

/// The first and the longest pause of a [`Backoff`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pauses {
    pub(crate) first: Duration,
    pub(crate) max: Duration,
}

impl Pauses {
    pub(crate) const fn millis(first: u64, max: u64) -> Self {
        Self { first: Duration::from_millis(first), max: Duration::from_millis(max) }
    }
}

impl Backoff {
    /// Counts a failure and returns the pause after it. Jitter takes off up to a half.
    pub(crate) fn next(&mut self, pauses: Pauses) -> Duration {
        rng::jitter(self.next_exact(pauses))
    }

    /// Counts a failure and returns the pause after it, without jitter.
    pub(crate) fn next_exact(&mut self, pauses: Pauses) -> Duration {
        let pause = pauses.first.saturating_mul(2_u32.saturating_pow(self.failures));
        self.failures = self.failures.saturating_add(1);
        pause.min(pauses.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_and_stay_there() {
        let mut backoff = Backoff::default();
        for millis in [20, 40, 80].into_iter().chain([100; 100]) {
            let (pause, whole) =
                (backoff.next(Pauses::millis(20, 100)), Duration::from_millis(millis));
            assert!((whole / 2..=whole).contains(&pause), "{pause:?} for {whole:?}");
        }
    }
}
