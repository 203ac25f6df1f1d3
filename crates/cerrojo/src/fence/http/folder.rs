//! The state of an HTTP fence in a folder.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::{
    turn_file::TurnFile,
    turns::{Entry, TurnId, Turns, failed, other_lock},
};
use crate::{
    Error, ErrorKind, LockName, Result,
    fence::{
        FileError, PresentedGrant,
        file_lock::blocking,
        replace,
        state::{Access, State, StateFile},
    },
};

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
/// With the checksum and the longest suffix, a file's name stays below 255 bytes.
const STEM_BYTES_MAX: usize = 180;
/// How long a call waits for the file lock. This is shorter than the layer's time limit for a call.
const WAIT: Duration = Duration::from_secs(5);

/// Keeps the state in a folder on a local filesystem, for all processes of one machine.
///
/// A resource has a [state file](Self::fence), `NAME.fence`, and its turn is in `NAME.fence.turn`.
#[derive(Clone, Debug)]
pub struct FolderTurns {
    folder: PathBuf,
}

impl FolderTurns {
    /// Creates the folder if it is missing. If it disappears later, all requests are refused.
    ///
    /// # Errors
    ///
    /// [`FileError::Io`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn open(folder: impl Into<PathBuf>) -> Result<Self, FileError> {
        let folder = folder.into();
        blocking(move || {
            let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
            let missing: Vec<_> = folder.ancestors().take_while(is_missing).collect();
            fs::create_dir_all(&folder).map_err(FileError::io("create", &folder))?;
            missing.into_iter().try_for_each(replace::sync_folder)?;
            Ok(Self { folder })
        })
        .await
    }

    /// The fence of a resource, to look at, to lower, or to adopt another store. Does no I/O.
    #[must_use]
    pub fn fence(&self, resource: &str) -> StateFile {
        StateFile::of(self.folder.join(stem(resource))).wait(WAIT)
    }

    /// The resources whose turn is taken, in order.
    ///
    /// # Errors
    ///
    /// [`FileError::Io`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn taken(&self) -> Result<Vec<String>, FileError> {
        let folder = self.folder.clone();
        blocking(move || {
            let mut resources = Vec::new();
            for entry in fs::read_dir(&folder).map_err(FileError::io("read", &folder))? {
                let path = entry.map_err(FileError::io("read", &folder))?.path();
                if let Some(file) = TurnFile::at(path) {
                    resources.extend(file.read()?.map(|taken| taken.resource));
                }
            }
            resources.sort();
            Ok(resources)
        })
        .await
    }

    async fn admit(
        &self,
        resource: &str,
        grant: PresentedGrant,
        lock: Option<&LockName>,
        turn: &TurnId,
    ) -> Result<Entry> {
        let access = Access::new(grant.token, grant.store).of_lock(lock.cloned());
        let (fence, resource, turn) = (self.fence(resource), resource.to_owned(), turn.clone());
        let enter = move |fence: &StateFile| {
            fence.pass(&access, State::default())?;
            TurnFile::of(fence).take(turn, &resource)
        };
        match fence.locked(enter).await {
            Ok(holder) => Ok(Entry::Admitted(holder)),
            Err(FileError::Stale(stale)) => Ok(Entry::Stale(stale)),
            Err(FileError::OtherStore { expected, .. }) => Ok(Entry::OtherStore(expected)),
            Err(FileError::OtherLock(refusal)) => Err(other_lock(refusal)),
            Err(error) => Err(not_done(error)),
        }
    }

    async fn free(&self, resource: &str, only: Option<TurnId>) -> Result<bool> {
        let free = move |fence: &StateFile| TurnFile::of(fence).free(only.as_ref());
        self.fence(resource).locked(free).await.map_err(not_done)
    }
}

impl Turns for FolderTurns {
    fn enter<'a>(
        &'a self,
        resource: &'a str,
        grant: PresentedGrant,
        turn: &'a TurnId,
    ) -> BoxFuture<'a, Result<Entry>> {
        self.admit(resource, grant, None, turn).boxed()
    }

    fn enter_named<'a>(
        &'a self,
        resource: &'a str,
        grant: PresentedGrant,
        lock: &'a LockName,
        turn: &'a TurnId,
    ) -> BoxFuture<'a, Result<Entry>> {
        self.admit(resource, grant, Some(lock), turn).boxed()
    }

    fn leave<'a>(&'a self, resource: &'a str, turn: &'a TurnId) -> BoxFuture<'a, Result<()>> {
        self.free(resource, Some(turn.clone())).map(|freed| freed.map(drop)).boxed()
    }

    fn reopen<'a>(&'a self, resource: &'a str) -> BoxFuture<'a, Result<bool>> {
        self.free(resource, None).boxed()
    }
}

/// The resource as a file name, percent-encoded. A long name is cut, and gets a checksum. Two names that still collide share a
/// fence, which is safe.
fn stem(resource: &str) -> String {
    let mut stem = utf8_percent_encode(resource, ENCODED).to_string();
    if stem.is_empty() || stem.len() > STEM_BYTES_MAX {
        stem.truncate(STEM_BYTES_MAX);
        stem += &format!(".{:08x}", crc32fast::hash(resource.as_bytes()));
    }
    stem
}

fn not_done(error: FileError) -> Error {
    let may_pass = matches!(error, FileError::Busy { .. } | FileError::Io { .. });
    failed(if may_pass { ErrorKind::Unavailable } else { ErrorKind::Corrupt }, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_resource_is_one_short_name_in_the_folder() {
        assert_eq!(stem("/a/../b.fence"), "%2Fa%2F%2E%2E%2Fb%2Efence");
        let [first, second] = ["a", "b"].map(|end| stem(&("é".repeat(500) + end)));
        assert!(first != second && first.len() < 200);
    }
}
