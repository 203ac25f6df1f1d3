//! The lock that lets one process at a time pass a fence and change its resource.

use std::{
    fs::{File, OpenOptions, TryLockError},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{FileError, replace};
use crate::{
    clock::{self, Deadline},
    runtime::backoff::{Backoff, Pauses},
};

/// The pauses between attempts to take the lock. The attempts go on for the fence's `wait`, which is 10 s by default.
const PAUSES: Pauses = Pauses::millis(1, 20);

/// An exclusive lock on a side file. The kernel gives it back when the process ends, however that comes about.
#[derive(Debug)]
pub(super) struct FileLock(File);

impl FileLock {
    /// Waits for the lock on the file at `path`, for no longer than `wait`. Cancel safe.
    ///
    /// A blocking `flock` could neither be cancelled nor end at a deadline, so this function polls.
    pub(super) async fn take(path: PathBuf, wait: Duration) -> Result<Self, FileError> {
        let (deadline, mut backoff) = (Deadline::after(wait), Backoff::default());
        let reopen = || {
            let path = path.clone();
            blocking(move || open(&path))
        };
        let mut file = reopen().await?;
        loop {
            let is_last = deadline.has_passed();
            match file.try_lock() {
                Ok(()) if stands_at(&file, &path) => return Ok(Self(file)),
                Err(TryLockError::Error(error)) => return Err(FileError::io("lock", path)(error)),
                _ if is_last => return Err(FileError::Busy { path, waited: wait }),
                // The file was removed, and other processes lock its successor.
                Ok(()) => file = reopen().await?,
                Err(TryLockError::WouldBlock) => pause_until(deadline, backoff.next(PAUSES)).await,
            }
        }
    }
}

/// Unlocks explicitly. Closing the file is not enough, because a child process that is starting may have a copy of it.
impl Drop for FileLock {
    fn drop(&mut self) {
        if let Err(error) = self.0.unlock() {
            tell!(warn, %error, "cannot unlock the fence's lock file; closing the file unlocks it");
        }
    }
}

/// A read-only descriptor can be locked, so a user who may only read the fenced file can take the lock too.
fn open(path: &Path) -> Result<File, FileError> {
    replace::regular(path)?;
    match File::open(path) {
        Err(missing) if missing.kind() == io::ErrorKind::NotFound => make(path),
        opened => opened.map_err(FileError::io("open", path)),
    }
}

/// Whether the path leads to this very file.
#[cfg(unix)]
fn stands_at(file: &File, path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let both = file.metadata().and_then(|ours| Ok((ours, path.symlink_metadata()?)));
    both.is_ok_and(|(ours, there)| (ours.dev(), ours.ino()) == (there.dev(), there.ino()))
}

/// Outside Unix, the identity of a file cannot be checked.
#[cfg(not(unix))]
fn stands_at(_: &File, _: &Path) -> bool {
    true
}

fn make(path: &Path) -> Result<File, FileError> {
    let file = OpenOptions::new().create(true).append(true).open(path);
    file.map_err(FileError::io("create", path))
}

async fn pause_until(deadline: Deadline, pause: Duration) {
    clock::sleep(pause.min(deadline.instant().remaining())).await;
}

/// Runs blocking work on a thread of its own. Once begun, the work runs to its end, also when the future is dropped.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, FileError> + Send + 'static,
) -> Result<T, FileError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(outcome) => outcome,
        Err(ended) => match ended.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(ended) => Err(FileError::io("work on", "a file")(io::Error::other(ended))),
        },
    }
}
