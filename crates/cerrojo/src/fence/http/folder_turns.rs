//! The state of an HTTP fence in a folder.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::turns::{Entry, TurnId, Turns, failed, other_lock};
use crate::{
    Error, ErrorKind, LockName, Result,
    fence::{
        FileError, PresentedGrant,
        disk::{self, blocking},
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
            missing.into_iter().try_for_each(disk::sync_folder)?;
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

const SUFFIX: &str = ".turn";

/// The file of one resource's turn. Change it only under the fence's file lock.
///
/// It has one line with the turn's id and the resource. A free turn has dashes in place of the id, and any other contents mean
/// that the turn is taken. The line is overwritten in place, which needs one sync and no change to the folder.
struct TurnFile(PathBuf);

struct Taken {
    /// Empty if the file is damaged.
    by: TurnId,
    resource: String,
}

impl TurnFile {
    fn of(fence: &StateFile) -> Self {
        Self(disk::beside(fence.path(), SUFFIX))
    }

    /// `None` for any other file of the folder.
    fn at(path: PathBuf) -> Option<Self> {
        path.as_os_str().as_encoded_bytes().ends_with(SUFFIX.as_bytes()).then_some(Self(path))
    }

    /// `None`: the turn is free.
    fn read(&self) -> Result<Option<Taken>, FileError> {
        let Some(bytes) = disk::contents(&self.0)? else { return Ok(None) };
        let line = String::from_utf8_lossy(&bytes);
        let line = line.strip_suffix("\r\n").or_else(|| line.strip_suffix('\n'));
        Ok(match line.filter(|line| !line.contains('\n')).and_then(|line| line.split_once(' ')) {
            Some((id, _)) if id.starts_with('-') && id.trim_matches('-').is_empty() => None,
            Some((id, resource)) => {
                Some(Taken { by: id.to_owned().into(), resource: resource.to_owned() })
            }
            None => Some(Taken { by: String::new().into(), resource: resource_in(&self.0) }),
        })
    }

    /// Takes the turn durably, if it is free. Returns who has it.
    fn take(&self, turn: TurnId, resource: &str) -> Result<TurnId, FileError> {
        if let Some(taken) = self.read()? {
            return Ok(taken.by);
        }
        let line = format!("{} {resource}\n", turn.as_str());
        let written = match disk::regular(&self.0)? {
            Some(old) if old.len() == line.len() as u64 => self.overwrite(&line, File::sync_data),
            _ => disk::replace(&self.0, line.as_bytes()),
        };
        // If only the sync has failed, the line is there.
        written.inspect_err(|_| drop(disk::remove(&self.0))).map(|()| turn)
    }

    /// Frees the turn, and returns whether it did. It needs no sync: a turn that returns after a power loss only closes its
    /// resource.
    fn free(&self, only: Option<&TurnId>) -> Result<bool, FileError> {
        let Some(taken) = self.read()?.filter(|taken| only.is_none_or(|turn| *turn == taken.by))
        else {
            return Ok(false);
        };
        match taken.by.as_str() {
            id if id.is_empty() || !id.is_ascii() => disk::remove(&self.0)?,
            id => self.overwrite(&"-".repeat(id.len()), |_| Ok(()))?,
        }
        Ok(true)
    }

    fn overwrite(&self, start: &str, sync: fn(&File) -> io::Result<()>) -> Result<(), FileError> {
        let written = OpenOptions::new().write(true).open(&self.0).and_then(|mut file| {
            file.write_all(start.as_bytes())?;
            sync(&file)
        });
        written.map_err(FileError::io("write", &self.0))
    }
}

/// The resource that a file's name shows, unless that was cut.
fn resource_in(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let stem = name.split('.').next().unwrap_or_default();
    percent_encoding::percent_decode_str(stem).decode_utf8_lossy().into_owned()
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

    #[test]
    fn only_a_whole_line_with_dashes_is_a_free_turn() {
        let folder = tempfile::tempdir().unwrap();
        let file = TurnFile::at(folder.path().join("%2Fa%2E.fence.turn")).unwrap();
        let [ours, other] = [(); 2].map(|()| TurnId::random());
        for damage in [
            &b""[..],
            b"--- /a.\nab /a.\n",
            b"ab /a.\r\n",
            b"---",
            b" /a.\n",
            b"--ab /a.\n",
            b"\xff /a.\n",
            &[0; 37],
        ] {
            std::fs::write(&file.0, damage).unwrap();
            assert_ne!(file.take(ours.clone(), "/a.").unwrap(), ours);
            assert_eq!(file.read().unwrap().unwrap().resource, "/a.");
            assert!(file.free(None).unwrap() && !file.free(None).unwrap());
            assert_eq!(file.take(ours.clone(), "/a.").unwrap(), ours);
            assert!(!file.free(Some(&other)).unwrap() && file.free(Some(&ours)).unwrap());
            assert_eq!(file.take(other.clone(), "/a.").unwrap(), other);
        }
    }
}
