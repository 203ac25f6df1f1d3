//! How long a guarded write is repeated while others keep changing the version that it names.

use crate::{clock::Instant, spi::CALL_LIMIT};

/// The repeats of one write.
#[derive(Debug, Default)]
pub(crate) struct Repeats {
    end: Option<Instant>,
}

impl Repeats {
    /// After an attempt that did nothing: whether to make another. The time counts from the first such attempt, so even a
    /// distant store gets a second one.
    pub(crate) fn allows_another(&mut self) -> bool {
        let now = Instant::now();
        now < *self.end.get_or_insert(now + CALL_LIMIT)
    }
}
