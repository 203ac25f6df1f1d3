//! Objects as the files of one machine. `object_store` cannot replace a file on a condition.
//!
//! A write syncs a draft beside the file. A hard link then creates the file, or a rename replaces it while the old file is locked.

use std::{
    fs::{self, File, TryLockError},
    io::{self, Read},
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use super::values::{Condition, Listed, Object, Version};
use crate::{
    clock,
    net::{
        request::{Answer, Cause, RequestError},
        write_id::WriteId,
    },
    runtime::files::{self, Draft, unless_missing},
    system::{self, KeepOwner, OpenFolder, ReplaceLock},
};

const DRAFT: &str = ".cerrojo-draft-";

/// The URL was checked, so the key begins with a whole path.
pub(crate) fn path_of(key: &str) -> PathBuf {
    system::path_in_url(&format!("/{key}")).unwrap_or_default()
}

pub(super) fn get(key: &str) -> Answer<Option<Object>> {
    let Some(mut file) = open(&path_of(key))? else { return Ok(None) };
    let bytes = contents(&mut file)?;
    let (version, modified_secs) = (version_of(&bytes), modified_secs(&file.metadata()?)?);
    let now_secs = Some(clock::wall_micros() / 1_000_000);
    Ok(Some(Object { bytes: bytes.into(), version, modified_secs, now_secs }))
}

pub(super) fn put(key: &str, bytes: &[u8], condition: &Condition) -> Answer<Version> {
    let path = path_of(key);
    let folder = folder_of(&path);
    create_folder(folder)?;
    let to_sync = OpenFolder::open(folder)?;
    let mut draft = write_draft(&path, bytes)?;
    match condition {
        Condition::Always => draft.rename(&path)?,
        Condition::Absent => create(&draft, &path)?,
        Condition::Unchanged(version) => {
            let _locked = lock(&path, version)?;
            draft.rename(&path)?;
        }
    }
    drop(draft);
    to_sync.sync().map_err(|error| not_durable(&error))?;
    Ok(version_of(bytes))
}

/// A new file has the time of its link, however old its draft is: a lock's first token is that time.
///
/// Between the clock's reading and the link, nobody else may create the file. So the draft is locked, and gets a second name
/// that every creator of this file needs.
fn create(draft: &Draft, path: &Path) -> Answer<()> {
    let claim = claim_of(path);
    if let Some(mut left) = open(&claim)? {
        // The claim can be locked only if its process has died.
        let _locked = lock(&claim, &version_of(&contents(&mut left)?))?;
        unless_missing(fs::remove_file(&claim))?;
    }
    let file = system::open_to_sync(&draft.0)?;
    let locked = try_lock(&file, &draft.0)?;
    link(&draft.0, &claim)?;
    let claim = Draft(claim);
    if path.exists() {
        return Err(RequestError::conflict());
    }
    file.set_modified(UNIX_EPOCH + Duration::from_micros(clock::wall_micros()))?;
    link(&draft.0, path)?;
    drop(claim);
    drop(locked);
    file.sync_all().map_err(|error| not_durable(&error))
}

pub(super) fn sync(key: &str) -> Answer<()> {
    OpenFolder::open(folder_of(&path_of(key)))?.sync().map_err(|error| not_durable(&error))
}

fn not_durable(error: &io::Error) -> RequestError {
    RequestError::new(Cause::NotDurable, format!("the change was not synced: {error}"))
}

fn claim_of(path: &Path) -> PathBuf {
    let name = rapidhash::v3::rapidhash_v3(path.file_name().unwrap_or_default().as_encoded_bytes());
    folder_of(path).join(format!("{DRAFT}{name:016x}"))
}

fn link(file: &Path, new: &Path) -> Answer<()> {
    fs::hard_link(file, new).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => RequestError::conflict(),
        _ => error.into(),
    })
}

pub(super) fn delete(key: &str, version: Option<&Version>) -> Answer<()> {
    let path = path_of(key);
    let _locked = version.map(|version| lock(&path, version)).transpose()?;
    Ok(unless_missing(fs::remove_file(&path)).map(drop)?)
}

/// All files below the folder `prefix`, in no order.
pub(super) fn list(prefix: &str) -> Answer<Vec<Listed>> {
    let mut all = Vec::new();
    for entry in unless_missing(fs::read_dir(path_of(prefix)))?.into_iter().flatten() {
        let entry = entry?;
        let key = format!("{prefix}/{}", entry.file_name().display());
        match unless_missing(entry.metadata())? {
            Some(found) if found.is_dir() => all.extend(list(&key)?),
            Some(found) => {
                all.push(Listed {
                    key,
                    size_bytes: found.len(),
                    modified_secs: modified_secs(&found)?,
                });
            }
            None => {}
        }
    }
    Ok(all)
}

/// Locks the file if it has this version. Only the holder of that lock replaces or removes it.
fn lock(path: &Path, version: &Version) -> Answer<ReplaceLock> {
    let mut file = open(path)?.ok_or_else(RequestError::conflict)?;
    let locked = try_lock(&file, path)?;
    // The path may have got another file before the lock was ours. No two versions have the same bytes.
    let mut current = open(path)?.ok_or_else(RequestError::conflict)?;
    for one in [&mut file, &mut current] {
        if version_of(&contents(one)?) != *version {
            return Err(RequestError::conflict());
        }
    }
    Ok(locked)
}

fn try_lock(file: &File, path: &Path) -> Answer<ReplaceLock> {
    ReplaceLock::try_take(file, path).map_err(|error| match error {
        TryLockError::WouldBlock => RequestError::new(
            Cause::Conflict,
            "another process is replacing the file, or is frozen",
        ),
        TryLockError::Error(error) => error.into(),
    })
}

/// Opens a regular file. A symbolic link is refused, because a write would replace the link and leave its target behind.
fn open(path: &Path) -> Answer<Option<File>> {
    match unless_missing(fs::symlink_metadata(path))? {
        Some(found) if !found.is_file() => {
            Err(RequestError::invalid(format!("{} is not a regular file", path.display())))
        }
        _ => Ok(unless_missing(File::open(path))?),
    }
}

fn contents(file: &mut File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).map(|_| bytes)
}

fn version_of(bytes: &[u8]) -> Version {
    Version { e_tag: Some(rapidhash::v3::rapidhash_v3(bytes).to_string()), version: None }
}

fn modified_secs(metadata: &fs::Metadata) -> io::Result<u64> {
    Ok(metadata.modified()?.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs()))
}

fn folder_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// A new folder is durable only once its parent is synced.
fn create_folder(folder: &Path) -> io::Result<()> {
    // A drive that does not exist has no parent either.
    let Some(parent) = folder.parent().filter(|_| !folder.exists()) else { return Ok(()) };
    create_folder(parent)?;
    fs::create_dir_all(folder)?;
    files::sync_folder(parent)
}

fn write_draft(of: &Path, bytes: &[u8]) -> io::Result<Draft> {
    let draft = Draft(folder_of(of).join(format!("{DRAFT}{}", WriteId::random())));
    let old = unless_missing(fs::metadata(of))?;
    draft.write(bytes, old.as_ref(), KeepOwner::IfAllowed).map_err(|(_, error)| error)?;
    Ok(draft)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_has_the_time_of_its_link_and_not_of_its_draft() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new");
        let draft = write_draft(&path, b"stalled").unwrap();
        system::open_to_sync(&draft.0).unwrap().set_modified(UNIX_EPOCH).unwrap();
        let before_secs = clock::wall_micros() / 1_000_000;
        create(&draft, &path).unwrap();
        assert!(modified_secs(&fs::metadata(&path).unwrap()).unwrap() >= before_secs);
        drop(draft);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_creator_that_stands_still_holds_its_name_and_a_dead_one_does_not() {
        let folder = tempfile::tempdir().unwrap();
        let [path, other] = ["new", "other"].map(|name| folder.path().join(name));
        let claim = try_lock(&File::create_new(claim_of(&path)).unwrap(), &path).unwrap();
        let create = |path: &Path| create(&write_draft(path, b"next").unwrap(), path);
        assert_eq!(create(&path).unwrap_err().cause, Cause::Conflict);
        create(&other).unwrap();
        drop(claim);
        create(&path).unwrap();
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
    }
}
