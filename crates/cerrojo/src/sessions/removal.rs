//! The outcome of removing an entry by its owner id.

use crate::{LockName, Result, spi::not_held};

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
