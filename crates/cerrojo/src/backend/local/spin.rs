//! Spins briefly before blocking: an answer usually comes within microseconds, and a wake-up costs more.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use crate::clock::Instant;

/// The longest spin.
const LOOK: Duration = Duration::from_micros(100);
/// How many spins are skipped after one that failed, and at the start. Spinning is a waste on a busy machine, and in a
/// short program.
const PAUSE: u32 = 7;

/// Spins for an answer, and learns whether that pays.
#[derive(Debug)]
pub(super) struct Spin {
    left_out: AtomicU32,
}

impl Default for Spin {
    fn default() -> Self {
        Self { left_out: AtomicU32::new(PAUSE) }
    }
}

impl Spin {
    /// Polls for up to [`LOOK`], unless this spin is skipped.
    pub(super) fn find<T>(&self, mut look: impl FnMut() -> Option<T>) -> Option<T> {
        // A race on the counter costs one spin more or less.
        let left_out = self.left_out.load(Ordering::Relaxed);
        if left_out > 0 {
            self.left_out.store(left_out - 1, Ordering::Relaxed);
            return None;
        }
        let until = Instant::now() + LOOK;
        loop {
            if let Some(found) = look() {
                return Some(found);
            }
            if Instant::now() >= until {
                break;
            }
            std::hint::spin_loop();
        }
        self.left_out.store(PAUSE, Ordering::Relaxed);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn looks_pause_at_first_and_after_one_in_vain() {
        let spin = Spin::default();
        for _ in 0..2 {
            for _ in 0..PAUSE {
                assert_eq!(spin.find(|| Some(7)), None, "left out");
            }
            assert_eq!(spin.find(|| Some(7)), Some(7));
            assert_eq!(spin.find(|| None::<u32>), None);
        }
    }
}
