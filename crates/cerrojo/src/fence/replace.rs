//! Files that are replaced whole: after a crash at any point there is the old one or the new one.

use std::{
    ffi::OsString,
    fs::{self, Metadata},
    io,
    path::{Path, PathBuf},
};

use super::FileError;
use crate::runtime::files::{self, Draft, KeepOwner, unless_missing};

/// The suffix of a draft's name.
const DRAFT: &str = ".cerrojo-draft";

/// The path with `suffix` at the end of its file name.
pub(super) fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(suffix);
    name.into()
}

/// The metadata of the regular file at `path`; `None` if there is no file.
///
/// A symbolic link is refused: a file that has two names would have two fences, and to rename onto a link would
/// leave the file behind it as it was.
pub(super) fn regular(path: &Path) -> Result<Option<Metadata>, FileError> {
    let metadata = match fs::symlink_metadata(path) {
        Err(missing) if missing.kind() == io::ErrorKind::NotFound => return Ok(None),
        looked => looked.map_err(FileError::io("read the metadata of", path))?,
    };
    let what = match metadata.file_type() {
        kind if kind.is_file() => return Ok(Some(metadata)),
        kind if kind.is_symlink() => "a symbolic link",
        kind if kind.is_dir() => "a folder",
        _ => "a device, pipe or socket",
    };
    Err(FileError::NotAFile { path: path.to_owned(), what })
}

/// Refuses a file that is mounted without its folder, as into a container. It would have one fence inside the container and
/// another outside. Linux shows such a mount only since version 5.8.
#[cfg(target_os = "linux")]
pub(super) fn with_its_folder(path: &Path) -> Result<(), FileError> {
    use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
    let looked = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
    match looked {
        Ok(found) if found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT) => {
            let what = "mounted without its folder, which contains its fence";
            Err(FileError::NotAFile { path: path.to_owned(), what })
        }
        // Opening the file reports any other error.
        _ => Ok(()),
    }
}

#[cfg(not(target_os = "linux"))]
pub(super) fn with_its_folder(_: &Path) -> Result<(), FileError> {
    Ok(())
}

/// Refuses a file with a second hard link, which would give it a second fence. Only files that are written in place need this
/// check: after a replacement, the other links name the old file.
pub(super) fn with_one_name(path: &Path) -> Result<(), FileError> {
    match regular(path)? {
        Some(found) if !has_one_name(&found) => {
            let what = "a file with several hard links";
            Err(FileError::NotAFile { path: path.to_owned(), what })
        }
        _ => Ok(()),
    }
}

#[cfg(unix)]
pub(super) fn has_one_name(file: &Metadata) -> bool {
    std::os::unix::fs::MetadataExt::nlink(file) <= 1
}

/// Outside Unix, hard links cannot be counted.
#[cfg(not(unix))]
pub(super) fn has_one_name(_: &Metadata) -> bool {
    true
}

/// A number that differs after the file was written, unless that was in the same tick of the filesystem's clock. No program can set it back.
#[cfg(unix)]
pub(super) fn change_stamp(file: &Metadata) -> u64 {
    use std::os::unix::fs::MetadataExt;
    file.ctime().wrapping_mul(1_000_000_000).wrapping_add(file.ctime_nsec()).cast_unsigned()
}

#[cfg(not(unix))]
pub(super) fn change_stamp(file: &Metadata) -> u64 {
    let age = file.modified().ok().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    age.and_then(|age| age.as_nanos().try_into().ok()).unwrap_or_default()
}

/// All that the file holds; nothing if there is none.
pub(super) fn contents(path: &Path) -> Result<Option<Vec<u8>>, FileError> {
    let read = |_| fs::read(path).map_err(FileError::io("read", path));
    regular(path)?.map(read).transpose()
}

/// What a side file says; nothing if there is none. One that `parse` does not understand is damaged, and `why` says what to do.
pub(super) fn parsed<T>(
    path: &Path,
    why: &'static str,
    parse: impl FnOnce(&[u8]) -> Option<T>,
) -> Result<Option<T>, FileError> {
    let damaged = || FileError::Damaged { path: path.to_owned(), why };
    contents(path)?.map(|file| parse(&file).ok_or_else(damaged)).transpose()
}

/// Puts a file with these bytes in the place of the one at `path`, with its mode and owner, durably.
///
/// The caller holds the fence's file lock. The draft always has the same name, so crashes leave at most one.
pub(super) fn replace(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    replace_as(path, regular(path)?.as_ref(), bytes)
}

/// [`replace`] with the mode and owner of `model`.
pub(super) fn replace_as(
    path: &Path,
    model: Option<&Metadata>,
    bytes: &[u8],
) -> Result<(), FileError> {
    let mut draft = Draft(beside(path, DRAFT));
    remove(&draft.0)?;
    let written = draft.write(bytes, model, KeepOwner::Always);
    written.map_err(|(step, error)| FileError::io(step, &draft.0)(error))?;
    draft.rename(path).map_err(FileError::io("replace", path))?;
    sync_folder(path)
}

/// Durable only after [`sync_folder`].
pub(super) fn remove(path: &Path) -> Result<(), FileError> {
    unless_missing(fs::remove_file(path)).map(drop).map_err(FileError::io("remove", path))
}

/// Makes the names in the folder of `path` durable.
pub(super) fn sync_folder(path: &Path) -> Result<(), FileError> {
    let folder = path.parent().filter(|folder| *folder != Path::new("")).unwrap_or(Path::new("."));
    files::sync_folder(folder).map_err(FileError::io("sync", folder))
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_replaced_file_keeps_its_mode_and_a_crashed_writers_draft_is_in_nobodys_way() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("data");
        for mode in [0o600, 0o644, 0o640, 0o755] {
            fs::write(&path, "old").unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            fs::write(beside(&path, DRAFT), "half of what was to").unwrap();
            replace(&path, b"new").unwrap();
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o7777, mode);
            assert_eq!(fs::read(&path).unwrap(), b"new");
        }
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn what_is_no_regular_file_is_refused_and_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        let (target, link) = (folder.path().join("target"), folder.path().join("link"));
        symlink(&target, &link).unwrap();
        for path in [link.as_path(), folder.path(), Path::new("/dev/null")] {
            assert!(matches!(replace(path, b"new"), Err(FileError::NotAFile { .. })), "{path:?}");
            assert!(matches!(contents(path), Err(FileError::NotAFile { .. })), "{path:?}");
        }
        assert!(link.is_symlink() && !target.exists());
    }

    #[test]
    fn a_draft_that_is_a_link_is_not_written_through() {
        let folder = tempfile::tempdir().unwrap();
        let (path, target) = (folder.path().join("data"), folder.path().join("target"));
        fs::write(&target, "precious").unwrap();
        symlink(&target, beside(&path, DRAFT)).unwrap();
        replace(&path, b"new").unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"precious");
        assert_eq!(fs::read(&path).unwrap(), b"new");
    }
}
