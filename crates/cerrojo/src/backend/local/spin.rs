//! Spins briefly before blocking: an answer usually comes within microseconds, and a wake-up costs more.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use crate::clock::Instant;

/// The longest spin.
const SPIN_MAX: Duration = Duration::from_micros(100);
/// How many spins are skipped after one that failed, and at the start. Spinning is a waste on a busy machine, and in a
/// short program.
const SKIPS: u32 = 7;

/// Spins for an answer, and learns whether that pays.
#[derive(Debug)]
pub(super) struct Spin {
    skips: AtomicU32,
}

impl Default for Spin {
    fn default() -> Self {
        Self { skips: AtomicU32::new(SKIPS) }
    }
}

impl Spin {
    /// Polls for up to [`SPIN_MAX`], unless this spin is skipped.
    pub(super) fn find<T>(&self, mut poll: impl FnMut() -> Option<T>) -> Option<T> {
        // A race on the counter costs one spin more or less.
        let skips = self.skips.load(Ordering::Relaxed);
        if skips > 0 {
            self.skips.store(skips - 1, Ordering::Relaxed);
            return None;
        }
        let until = Instant::now() + SPIN_MAX;
        loop {
            if let Some(found) = poll() {
                return Some(found);
            }
            if Instant::now() >= until {
                break;
            }
            std::hint::spin_loop();
        }
        self.skips.store(SKIPS, Ordering::Relaxed);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spins_are_skipped_at_first_and_after_a_failure() {
        let spin = Spin::default();
        for _ in 0..2 {
            for _ in 0..SKIPS {
                assert_eq!(spin.find(|| Some(7)), None, "left out");
            }
            assert_eq!(spin.find(|| Some(7)), Some(7));
            assert_eq!(spin.find(|| None::<u32>), None);
        }
    }
}
