//! The errors of this store, and their kinds.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use rusqlite::ErrorCode;

use crate::{Error, ErrorKind};

#[derive(Debug, thiserror::Error)]
pub(super) enum LocalError {
    #[error("cannot {what} {path}")]
    Io {
        what: &'static str,
        path: PathBuf,
        #[source]
        error: io::Error,
    },
    #[error(
        "{path} is on {filesystem}, which other machines may share: a store must be on a disk of this machine"
    )]
    Shared { path: PathBuf, filesystem: &'static str },
    #[error(
        "other users can access {path} (mode {mode:03o}), and could release any lock: run \
         chmod 700 on it, or use a subfolder such as {path}/locks"
    )]
    NotPrivate { path: PathBuf, mode: u32 },
    #[error(
        "{path} belongs to user {owner}, not to {user}: a store serves only one user. Use a \
         folder that you own, or a subfolder such as {path}/locks"
    )]
    NotOurs { path: PathBuf, owner: u32, user: u32 },
    #[error("{0} is not a folder: a store needs a folder of its own")]
    NotAFolder(PathBuf),
    #[error(
        "the store was created by a newer version (schema {found}, this program supports \
         {known}): upgrade this program"
    )]
    NewerSchema { found: i64, known: i64 },
    #[error("the file locks.db is not a lock store (application id {0:#x})")]
    Foreign(i64),
    #[error(
        "the database is damaged ({0}): stop every program that uses it, and move the folder \
         away. Fences must then adopt the new store"
    )]
    Damaged(String),
    #[error(
        "the store has been used in another time namespace since the last boot, so clocks cannot be compared"
    )]
    TimeNamespace,
    #[error("a database file was replaced or removed while in use: restart this process")]
    Replaced,
    #[error(
        "this process was forked after the store was opened: open the store after the fork, in each process"
    )]
    Forked,
    #[error("no reserved tokens are left, and reserving more has failed: the disk may be full")]
    NoTokens,
    #[error("the name is in use with {0} permits")]
    OtherTotal(u32),
    #[error("an operator has removed this waiter")]
    WaiterRemoved,
    #[error("too many requests are waiting for the disk or for the store's write lock")]
    Overloaded,
    #[error("the store's worker thread has ended")]
    WorkerEnded,
    #[error(
        "no answer within {limit:?}: a stopped process may hold the store's write lock, or the disk may hang"
    )]
    NoAnswer { limit: std::time::Duration, started: bool },
    #[error("the commit failed")]
    Commit(#[source] rusqlite::Error),
    #[error("the commit could not be synced to the disk")]
    NotSynced(#[source] std::io::Error),
    #[error("a database call failed")]
    Sql(#[from] rusqlite::Error),
    #[error("a record cannot be read: {0}")]
    LeaseRow(String),
    #[error("another request of the same transaction failed, and everything was rolled back")]
    RolledBack,
    #[error(transparent)]
    Batch(#[from] Arc<LocalError>),
}

pub(super) type Outcome<T> = Result<T, LocalError>;

impl LocalError {
    /// For `map_err`: "cannot `what` `path`".
    pub(super) fn io<E: Into<io::Error>>(
        what: &'static str,
        path: &Path,
    ) -> impl Fn(E) -> Self + Copy {
        move |error| Self::Io { what, path: path.to_owned(), error: error.into() }
    }

    /// The error that the user sees, naming the store.
    pub(super) fn at(self, folder: &Path) -> Error {
        Error::new(
            self.kind(),
            format!("local store {}: {self}{}", folder.display(), self.advice()),
        )
        .telling(self)
    }

    /// Marks the error as one of a commit, which may have taken effect.
    pub(super) fn into_commit(self) -> Self {
        match self {
            Self::Sql(error) => Self::Commit(error),
            other => other,
        }
    }

    fn kind(&self) -> ErrorKind {
        match self {
            Self::Shared { .. }
            | Self::NotPrivate { .. }
            | Self::NotOurs { .. }
            | Self::NotAFolder(_)
            | Self::NewerSchema { .. }
            | Self::Foreign(_)
            | Self::TimeNamespace
            | Self::OtherTotal(_)
            | Self::WaiterRemoved
            | Self::Forked => ErrorKind::Invalid,
            Self::Io { error, .. } if error.kind() == io::ErrorKind::PermissionDenied => {
                ErrorKind::Invalid
            }
            Self::Damaged(_) | Self::LeaseRow(_) | Self::Replaced => ErrorKind::Corrupt,
            Self::Io { .. } | Self::NoTokens | Self::Overloaded | Self::RolledBack => {
                ErrorKind::Unavailable
            }
            Self::Batch(error) => error.kind(),
            Self::NoAnswer { started, .. } if !started => ErrorKind::Unavailable,
            Self::NoAnswer { .. } | Self::WorkerEnded | Self::NotSynced(_) => {
                ErrorKind::Indeterminate
            }
            Self::Sql(error) => kind_of(error, ErrorKind::Unavailable),
            Self::Commit(error) => kind_of(error, ErrorKind::Indeterminate),
        }
    }

    fn advice(&self) -> &'static str {
        match self {
            Self::Io { error, .. } => advice_for_io(error.kind()),
            Self::Sql(error) | Self::Commit(error) => advice_for_sql(error.sqlite_error_code()),
            Self::Batch(error) => error.advice(),
            _ => "",
        }
    }
}

/// Classifies an error of SQLite. It has rolled back, except after some failures of the commit itself.
fn kind_of(error: &rusqlite::Error, otherwise: ErrorKind) -> ErrorKind {
    match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => ErrorKind::Corrupt,
        Some(
            ErrorCode::DiskFull
            | ErrorCode::DatabaseBusy
            | ErrorCode::DatabaseLocked
            | ErrorCode::ReadOnly
            | ErrorCode::CannotOpen,
        ) => ErrorKind::Unavailable,
        _ => otherwise,
    }
}

fn advice_for_io(kind: io::ErrorKind) -> &'static str {
    match kind {
        io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::PermissionDenied => {
            "; the folder must be writable by this user: choose another folder with local:PATH"
        }
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "; the disk is full: free some space"
        }
        io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => {
            "; a store needs a folder, but this path is not one"
        }
        _ => "",
    }
}

fn advice_for_sql(code: Option<ErrorCode>) -> &'static str {
    match code {
        Some(ErrorCode::DiskFull) => "; the disk is full: free some space",
        // SQLite reports this when there is no space for its shared memory.
        Some(ErrorCode::SystemIoFailure) => {
            "; the disk is failing or full: check it and free some space"
        }
        Some(ErrorCode::ReadOnly | ErrorCode::CannotOpen | ErrorCode::PermissionDenied) => {
            "; the folder must be writable by this user: choose another folder with local:PATH"
        }
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => {
            "; the file is damaged: stop every program that uses it, and move the folder away"
        }
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_folder_or_missing_right_is_not_retried() {
        for (cause, kind) in [
            (io::ErrorKind::PermissionDenied, ErrorKind::Invalid),
            (io::ErrorKind::StorageFull, ErrorKind::Unavailable),
            (io::ErrorKind::ReadOnlyFilesystem, ErrorKind::Unavailable),
        ] {
            let path = PathBuf::from("/srv/locks");
            let error = LocalError::Io { what: "create", path, error: cause.into() };
            assert_eq!(error.at(Path::new("/srv/locks")).kind(), kind, "{cause}");
        }
    }
}
