//! The formats of a fence's small files. Each file is one line of text with a checksum.
//!
//! ```text
//! FILE.fence                  cerrojo-fence 1 store ID highest 35 crc32 SUM
//! FILE.fence.cerrojo-readers  cerrojo-fence 1 store ID written 33 before 34 highest 35 crc32 SUM
//! FILE.fence.cerrojo-name     cerrojo-fence 1 lock account/7 crc32 SUM
//! ```
//!
//! Readers and the lock name have files of their own, because 0.1.0 (9c80fe4) refuses a state with further fields. The state holds
//! the greatest token of all, so that release also refuses a writer after a newer reader.

use std::path::{Path, PathBuf};

use super::{FileError, disk};
use crate::{LockName, StoreId};

/// How the state of a fence begins; what follows is the version of its form.
pub(super) const MAGIC: &str = "cerrojo-fence ";

/// How a fenced object begins.
pub(super) const OBJECT_MAGIC: &[u8] = b"{\"cerrojo_fence\":";

/// How each record of a log begins.
pub(super) const RECORD_MAGIC: &str = "cerrojo-record ";

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// A line of a fence's file that says `text`, with its checksum.
pub(super) fn sealed(text: &str) -> String {
    let line = format!("{MAGIC}1 {text}");
    format!("{line} crc32 {:08x}\n", crc32fast::hash(line.as_bytes()))
}

/// The text of a line that [`sealed`] made, if its checksum is right. Any line end and a byte-order mark are accepted.
pub(super) fn unsealed(file: &[u8]) -> Option<&str> {
    let line = str::from_utf8(without_mark(file)).ok()?.trim_ascii_end();
    let (text, _) = line.strip_prefix(MAGIC)?.strip_prefix("1 ")?.rsplit_once(" crc32 ")?;
    (sealed(text).trim_ascii_end() == line).then_some(text)
}

/// Whether this is a line of a fence's file, whole or damaged.
pub(super) fn is_line(file: &[u8]) -> bool {
    without_mark(file).starts_with(MAGIC.as_bytes())
}

/// The file without its byte-order mark, if it has one.
pub(super) fn without_mark(file: &[u8]) -> &[u8] {
    file.strip_prefix(BYTE_ORDER_MARK).unwrap_or(file)
}

/// A line with a store, and then numbers.
pub(super) fn line_of(store: Option<StoreId>, numbers: &str) -> String {
    let store = store.map_or_else(|| "none".to_owned(), |store| store.to_string());
    sealed(&format!("store {store} {numbers}"))
}

/// The store and the numbers of a line that [`line_of`] made. The numbers must have these names.
pub(super) fn values_of<const N: usize>(
    file: &[u8],
    names: [&str; N],
) -> Option<(Option<StoreId>, [u64; N])> {
    let (store, numbers) = unsealed(file)?.strip_prefix("store ")?.split_once(' ')?;
    let store = if store == "none" { None } else { Some(store.parse().ok()?) };
    Some((store, numbers_of(numbers, names)?))
}

/// Reads `NAME NUMBER NAME NUMBER`, with exactly these names.
pub(super) fn numbers_of<const N: usize>(text: &str, names: [&str; N]) -> Option<[u64; N]> {
    let (mut words, mut numbers) = (text.split(' '), [0; N]);
    for (name, number) in names.into_iter().zip(&mut numbers) {
        words.next().filter(|word| *word == name)?;
        *number = words.next()?.parse().ok()?;
    }
    words.next().is_none().then_some(numbers)
}

/// The readers' file: the greatest token that wrote, as long as the state's token is `before` or `highest`.
///
/// A client of 0.1.0 (9c80fe4) raises the state without reading this file. So any other token in the state counts as a writer's.
/// One case goes unseen: such a client writes with the very token that last raised the fence as a reader's. That write changes no
/// state, so an older reader can still read it. In a log, the last record shows the write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Readers {
    pub(super) store: Option<StoreId>,
    pub(super) written: u64,
    /// The state's previous token, which stays if the reader dies before it has replaced the state.
    pub(super) before: u64,
    pub(super) highest: u64,
}

impl Readers {
    pub(super) fn load(state: &Path) -> Result<Option<Self>, FileError> {
        let why =
            "restore the file, or remove it. The fence then refuses the readers before the newest";
        disk::parsed(&readers_path(state), why, Self::from_line)
    }

    /// Saves the file with the state's mode and owner, so that a reader of another user locks nobody out.
    pub(super) fn save(self, state: &Path) -> Result<(), FileError> {
        let path = readers_path(state);
        let own = disk::regular(&path)?;
        let model = disk::regular(state)?.or(own);
        disk::replace_as(&path, model.as_ref(), self.to_line().as_bytes())
    }

    /// The caller syncs the folder.
    pub(super) fn remove(state: &Path) -> Result<(), FileError> {
        disk::remove(&readers_path(state))
    }

    /// The greatest token that wrote, if the state's token is `stored`. A program that knows no readers may have raised that since.
    pub(super) fn written_at(self, stored: u64) -> u64 {
        let is_named = [self.before, self.highest].contains(&stored);
        if is_named { self.written } else { self.written.max(stored) }
    }

    fn to_line(self) -> String {
        let Self { store, written, before, highest } = self;
        line_of(store, &format!("written {written} before {before} highest {highest}"))
    }

    fn from_line(line: &[u8]) -> Option<Self> {
        let (store, [written, before, highest]) =
            values_of(line, ["written", "before", "highest"])?;
        Some(Self { store, written, before, highest })
    }
}

fn readers_path(state: &Path) -> PathBuf {
    disk::beside(state, ".cerrojo-readers")
}

/// The file with the lock name that a fence is bound to. Change it only under the fence's file lock.
pub(super) struct NameFile(PathBuf);

impl NameFile {
    pub(super) fn of(state: &Path) -> Self {
        Self(disk::beside(state, ".cerrojo-name"))
    }

    pub(super) fn load(&self) -> Result<Option<LockName>, FileError> {
        let why = "restore the file, or remove it. The next writer that names its lock binds the fence again";
        disk::parsed(&self.0, why, |file| unsealed(file)?.strip_prefix("lock ")?.parse().ok())
    }

    /// Saves the name durably, with the mode and owner of `state`.
    pub(super) fn save(&self, name: &LockName, state: &Path) -> Result<(), FileError> {
        let line = sealed(&format!("lock {name}"));
        disk::replace_as(&self.0, disk::regular(state)?.as_ref(), line.as_bytes())
    }

    /// The caller syncs the folder.
    pub(super) fn remove(&self) -> Result<(), FileError> {
        disk::remove(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::fence::{PresentedToken, Stale, state::StateFile};

    fn store() -> StoreId {
        StoreId::from_bytes([0xA; 16])
    }

    fn token(number: u64) -> PresentedToken {
        number.try_into().unwrap()
    }

    /// Token 3 has written; 6 and then 5 have read.
    async fn read_fence() -> (tempfile::TempDir, StateFile) {
        let folder = tempfile::tempdir().unwrap();
        let fence = StateFile::at(folder.path().join("state"));
        fence.admit(token(3), store()).await.unwrap();
        for number in [6, 5] {
            fence.admit_read(token(number), store()).await.unwrap();
        }
        (folder, fence)
    }

    async fn numbers(fence: &StateFile) -> (u64, u64) {
        let state = fence.state().await.unwrap();
        (state.written(), state.highest())
    }

    #[cfg(unix)]
    #[tokio::test]
    async fn the_file_gets_the_mode_of_the_state() {
        use std::os::unix::fs::PermissionsExt;
        let (folder, fence) = read_fence().await;
        let state = folder.path().join("state");
        fs::set_permissions(&state, fs::Permissions::from_mode(0o604)).unwrap();
        fence.admit_read(token(7), store()).await.unwrap();
        assert_eq!(fs::metadata(readers_path(&state)).unwrap().permissions().mode() & 0o777, 0o604);
    }

    /// The only form that the first release reads, and all that it writes.
    fn released_line(store: StoreId, highest: u64) -> String {
        let line = format!("cerrojo-fence 1 store {store} highest {highest}");
        format!("{line} crc32 {:08x}\n", crc32fast::hash(line.as_bytes()))
    }

    // Proves: fence
    #[tokio::test]
    async fn the_first_release_sees_the_newest_reader_and_its_write_is_seen() {
        let (_folder, fence) = read_fence().await;
        assert_eq!(fs::read_to_string(fence.path()).unwrap(), released_line(store(), 6));
        fs::write(fence.path(), released_line(store(), 7)).unwrap();
        for newer in [7, 9] {
            fence.admit_read(token(newer), store()).await.unwrap();
            let stale = fence.admit_read(token(6), store()).await;
            let both = Stale { presented: 6, highest: 7 };
            assert!(matches!(stale, Err(FileError::Stale(it)) if it == both), "{stale:?}");
        }
    }

    #[tokio::test]
    async fn readers_of_a_store_that_the_first_release_has_replaced_count_no_more() {
        let (_folder, fence) = read_fence().await;
        fs::write(fence.path(), released_line(StoreId::from_bytes([0xB; 16]), 6)).unwrap();
        assert_eq!(numbers(&fence).await, (6, 6));
    }

    #[tokio::test]
    async fn a_writer_leaves_only_the_files_of_the_first_release() {
        // The newest reader's own token may write too: a bare one from before its downgrade.
        for number in [6, 7] {
            let (folder, fence) = read_fence().await;
            fence.admit(token(number), store()).await.unwrap();
            assert_eq!(numbers(&fence).await, (number, number));
            assert_eq!(fs::read_to_string(fence.path()).unwrap(), released_line(store(), number));
            assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2, "the state and its lock");
        }
    }

    #[tokio::test]
    async fn a_reader_that_fails_between_the_two_files_refuses_no_reader() {
        let (_folder, fence) = read_fence().await;
        let in_the_way = disk::beside(fence.path(), ".cerrojo-draft");
        fs::create_dir(&in_the_way).unwrap();
        for number in [8, 9] {
            fence.admit_read(token(number), store()).await.unwrap_err();
            assert_eq!(Readers::load(fence.path()).unwrap().unwrap().highest, number);
            assert_eq!(numbers(&fence).await, (3, number));
        }
        fs::remove_dir(&in_the_way).unwrap();
        fs::write(fence.path(), released_line(store(), 7)).unwrap();
        fence.admit_read(token(8), store()).await.unwrap();
        assert_eq!(numbers(&fence).await, (7, 9));
    }

    #[tokio::test]
    async fn a_state_that_is_missing_or_older_admits_no_writer_below_the_readers() {
        let (_folder, fence) = read_fence().await;
        fs::write(fence.path(), released_line(store(), 2)).unwrap();
        assert_eq!(numbers(&fence).await, (3, 6));
        fs::remove_file(fence.path()).unwrap();
        assert!(matches!(fence.admit(token(5), store()).await, Err(FileError::Stale(_))));
        fence.admit_read(token(4), store()).await.unwrap();
        assert_eq!(fs::read_to_string(fence.path()).unwrap(), released_line(store(), 6));
        assert_eq!(numbers(&fence).await, (3, 6));
    }

    #[tokio::test]
    async fn a_damaged_file_is_kept_and_without_it_the_fence_only_refuses_more() {
        let (_folder, fence) = read_fence().await;
        let good = fs::read_to_string(readers_path(fence.path())).unwrap();
        for bad in [good.replace("written 3", "written 2"), good[..70].to_owned(), String::new()] {
            fs::write(readers_path(fence.path()), &bad).unwrap();
            let refused = fence.admit(token(9), store()).await;
            assert!(matches!(refused, Err(FileError::Damaged { .. })), "{refused:?}");
            assert_eq!(fs::read_to_string(readers_path(fence.path())).unwrap(), bad);
        }
        fs::remove_file(readers_path(fence.path())).unwrap();
        assert_eq!(numbers(&fence).await, (6, 6));
        fence.admit_read(token(8), store()).await.unwrap();
        assert_eq!(numbers(&fence).await, (6, 8));
    }
}
