//! The file of one resource's turn: a line with the turn's id and the resource. A free turn has dashes in place of the id.
//!
//! The line is overwritten in place, which needs one sync and no change to the folder. Anything else in the file means that the
//! turn is taken.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write},
    path::{Path, PathBuf},
};

use super::turns::TurnId;
use crate::fence::{FileError, replace, state::StateFile};

const SUFFIX: &str = ".turn";

/// The file of one resource's turn. Change it only under the fence's file lock.
///
/// It has one line with the turn's id and the resource. A free turn has dashes in place of the id, and any other contents mean
/// that the turn is taken. The line is overwritten in place, which needs one sync and no change to the folder.
pub(super) struct TurnFile(PathBuf);

pub(super) struct Taken {
    /// Empty if the file is damaged.
    by: TurnId,
    pub(super) resource: String,
}

impl TurnFile {
    pub(super) fn of(fence: &StateFile) -> Self {
        Self(replace::beside(fence.path(), SUFFIX))
    }

    /// `None` for any other file of the folder.
    pub(super) fn at(path: PathBuf) -> Option<Self> {
        path.as_os_str().as_encoded_bytes().ends_with(SUFFIX.as_bytes()).then_some(Self(path))
    }

    /// `None`: the turn is free.
    pub(super) fn read(&self) -> Result<Option<Taken>, FileError> {
        let Some(bytes) = replace::contents(&self.0)? else { return Ok(None) };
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
    pub(super) fn take(&self, turn: TurnId, resource: &str) -> Result<TurnId, FileError> {
        if let Some(taken) = self.read()? {
            return Ok(taken.by);
        }
        let line = format!("{} {resource}\n", turn.as_str());
        let written = match replace::regular(&self.0)? {
            Some(old) if old.len() == line.len() as u64 => self.overwrite(&line, File::sync_data),
            _ => replace::replace(&self.0, line.as_bytes()),
        };
        // If only the sync has failed, the line is there.
        written.inspect_err(|_| drop(replace::remove(&self.0))).map(|()| turn)
    }

    /// Frees the turn, and returns whether it did. It needs no sync: a turn that returns after a power loss only closes its
    /// resource.
    pub(super) fn free(&self, only: Option<&TurnId>) -> Result<bool, FileError> {
        let Some(taken) = self.read()?.filter(|taken| only.is_none_or(|turn| *turn == taken.by))
        else {
            return Ok(false);
        };
        match taken.by.as_str() {
            id if id.is_empty() || !id.is_ascii() => replace::remove(&self.0)?,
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
