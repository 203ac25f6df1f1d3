//! The errors of fences that are kept in files.

use std::{io, path::PathBuf, time::Duration};

use super::{OtherLock, ReadOnly, Stale};
use crate::StoreId;

/// Why an access to a fenced file or log was not made.
#[non_exhaustive]
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The holder has been overtaken. Nothing was changed; do nothing more for it.
    #[error(transparent)]
    Stale(#[from] Stale),
    /// A reader has tried to write. Nothing was changed.
    #[error(transparent)]
    ReadOnly(#[from] ReadOnly),
    /// The token is from another store than the earlier ones, so it cannot be compared. Nothing was changed.
    ///
    /// When the store was replaced on purpose, tell the fence by `adopt`.
    #[error(
        "the fence of {} accepts tokens of {}, but this token is from {}: if the store was \
         replaced, the fence has to adopt the new one first (`cerrojo fence adopt`, or `adopt` in Rust)", path.display(), name(*expected), name(*presented)
    )]
    OtherStore {
        /// The file with the fence's state.
        path: PathBuf,
        /// The store that the fence knows.
        expected: Option<StoreId>,
        /// The store that was named with the token.
        presented: Option<StoreId>,
    },
    /// Another client held the lock of the side file until our deadline. It is at work, or frozen. Nothing was changed.
    #[error("{} is still locked after {waited:?}: another client is using the fence, or is frozen", path.display())]
    Busy {
        /// The side file whose lock is held.
        path: PathBuf,
        /// How long we waited.
        waited: Duration,
    },
    /// The path leads to something that is not a regular file, or to one that has another name with another fence. Nothing was changed.
    #[error("{} is {what}, and only a regular file with one name can be fenced", path.display())]
    NotAFile {
        /// The path of the file.
        path: PathBuf,
        /// The kind of file.
        what: &'static str,
    },
    /// The file that should hold a fence's state holds something else. Nothing was changed.
    #[error("{} is not the state file of a fence: name another file", path.display())]
    NotAState {
        /// The path of the file.
        path: PathBuf,
    },
    /// The file that was to be fenced is itself the state of a fence. Nothing was changed.
    #[error(
        "{0} is the state file of a fence, and cannot be fenced itself: if it should protect \
         a file of this name, move it to {0}.fence",
        path.display()
    )]
    IsAState {
        /// The path of the file.
        path: PathBuf,
    },
    /// A file of the fence contradicts itself. Nothing was changed, and nothing is admitted until an operator repairs
    /// it.
    #[error("{} is damaged: {why}", path.display())]
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// What is wrong, and what to do.
        why: &'static str,
    },
    /// The operating system refused. A file that was to be replaced is the old or the new, whole; the fence was never lowered.
    #[error("cannot {what} {}", path.display())]
    Io {
        /// The action that failed.
        what: &'static str,
        /// The path of the file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The fence is bound to another lock name. Nothing was changed.
    #[error(transparent)]
    OtherLock(#[from] OtherLock),
    /// The file is a fenced log, whose records a write would remove. It was not changed.
    #[error("{} is a fenced log, and a write would remove its records: append to it, or rename it first", path.display())]
    IsALog {
        /// The path of the file.
        path: PathBuf,
    },
}

impl FileError {
    /// Turns an I/O error at `path` into [`FileError::Io`], as the argument of `map_err`.
    pub(super) fn io(
        what: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { what, path: path.into(), source }
    }
}

fn name(store: Option<StoreId>) -> String {
    store.map_or_else(|| "an unnamed store".to_owned(), |store| format!("store {store}"))
}
