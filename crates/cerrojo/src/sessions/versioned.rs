//! Calls that name a version of an entry, and find another one: a removal reports that, and a guarded write is
//! repeated.

use crate::{
    LockName, Result,
    clock::Instant,
    spi::{CALL_LIMIT, not_held},
};

/// The outcome of removing an entry by its owner id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Removal {
    Done,
    /// The owner has no entry.
    Absent,
    /// The entry has this version, and another one was meant.
    Stays(u64),
}

impl Removal {
    /// As [`SessionStore::remove_version`](super::SessionStore::remove_version) answers.
    pub(crate) fn answer(self, name: &LockName) -> Result<Option<u64>> {
        match self {
            Self::Done => Ok(None),
            Self::Absent => Err(not_held(name)),
            Self::Stays(version) => Ok(Some(version)),
        }
    }
}

/// The repeats of one write.
#[derive(Debug, Default)]
pub(crate) struct Repeats {
    end: Option<Instant>,
}

impl Repeats {
    /// Whether to repeat an attempt that did nothing. Repeats have no pause, and end `CALL_LIMIT` (5 s) after the first
    /// such attempt, so even a distant store gets a second one.
    pub(crate) fn allows_another(&mut self) -> bool {
        let now = Instant::now();
        now < *self.end.get_or_insert(now + CALL_LIMIT)
    }
}
