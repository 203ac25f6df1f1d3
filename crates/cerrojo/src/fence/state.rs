//! A fence whose state is a file: for a resource that is no file, or for several files.
//!
//! The file is one line of text: the store, the greatest token, and a checksum.
//!
//! ```text
//! cerrojo-fence 1 store 0a1b2c3d4e5f60718293a4b5c6d7e8f9 highest 34 crc32 0d4a1f6e
//! ```
//!
//! The file is replaced whole: the draft is synced before, the folder after. A client that passes the fence holds an exclusive
//! lock (`flock` on Unix) on the empty file `STATE.lock`. Never remove that file, or two clients may pass at once. A crash may
//! leave `STATE.cerrojo-draft`, which the next replacement removes.
//!
//! While the greatest token is a reader's, `STATE.cerrojo-readers` holds the greatest that wrote. Without that file the fence is
//! safe, but refuses the readers before the newest.
//!
//! This needs a filesystem of one machine, or one whose locks no server takes away from a client that is still at work.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    Fence, FileError, PresentedToken,
    file_lock::{self, FileLock},
    line::{MAGIC, line_of, values_of},
    readers::Readers,
    replace,
    under::{Under, takes_a_grant},
};
use crate::StoreId;

/// How long an access waits for others at the same fence, unless told otherwise: 10 s.
pub const DEFAULT_WAIT: Duration = Duration::from_secs(10);

/// A fence's state: the greatest token that it has admitted, the greatest that may have written, and their store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct State {
    store: Option<StoreId>,
    highest: u64,
    written: u64,
}

/// The token of one access, with its store if the client has named one. Only a reader's token is admitted as a read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Access {
    token: PresentedToken,
    store: Option<StoreId>,
}

/// A fence in a file of its own.
///
/// A newer holder may pass the fence between [`admit`](StateFile::admit) and your access. Check and access are one step
/// only with a [file](super::file) or a [log](super::log), or when the resource's own lock is around both.
#[derive(Clone, Debug)]
pub struct StateFile {
    path: PathBuf,
    wait: Duration,
}

impl State {
    /// The store whose tokens are counted; `None` as long as no token was admitted, or if the tokens had no store id.
    #[must_use]
    pub fn store(&self) -> Option<StoreId> {
        self.store
    }

    /// The greatest token that was admitted, 0 for none.
    #[must_use]
    pub fn highest(&self) -> u64 {
        self.highest
    }

    /// The greatest token that was admitted as a writer's, 0 for none. An exclusive holder counts even if it has only read.
    ///
    /// All greater tokens up to [`State::highest`] were readers'.
    #[must_use]
    pub fn written(&self) -> u64 {
        self.written
    }

    fn of_writer(store: Option<StoreId>, token: u64) -> Self {
        Self { store, highest: token, written: token }
    }

    fn admit(self, access: Access, path: &Path) -> Result<Self, FileError> {
        if self != Self::default() && self.store != access.store {
            let (expected, presented) = (self.store, access.store);
            return Err(FileError::OtherStore { path: path.to_owned(), expected, presented });
        }
        let mut fence = Fence::resume(self.highest).with_written(self.written);
        if access.token.is_reader() {
            fence.admit_read(access.token)?;
        } else {
            fence.admit(access.token)?;
        }
        Ok(Self { store: access.store, highest: fence.highest(), written: fence.written() })
    }

    /// Never lowers: to adopt the store that is known already changes nothing.
    fn adopt(self, store: StoreId) -> Self {
        if self.store == Some(store) { self } else { Self::of_writer(Some(store), 0) }
    }

    /// This state, or what is seen elsewhere to have been admitted of the same store, whichever is greater.
    pub(super) fn at_least(self, seen: Self) -> Self {
        match self.store {
            _ if self == Self::default() => seen,
            store if store == seen.store => Self {
                store,
                highest: self.highest.max(seen.highest),
                written: self.written.max(seen.written),
            },
            _ => self,
        }
    }

    fn to_line(self) -> String {
        line_of(self.store, &format!("highest {}", self.highest))
    }

    /// Only what [`State::to_line`] writes is a state: that is what checks the checksum.
    fn from_line(line: &[u8]) -> Option<Self> {
        let line = str::from_utf8(line).ok()?;
        let (store, mut numbers) = values_of(line)?;
        let state = Self::of_writer(store, numbers.next()?);
        (state.to_line() == line).then_some(state)
    }
}

/// Whether this is the state of a fence, whole or damaged.
pub(super) fn is_state(bytes: &[u8]) -> bool {
    bytes.starts_with(MAGIC.as_bytes())
}

impl From<Access> for State {
    fn from(access: Access) -> Self {
        Self::of_writer(access.store, access.token.get())
    }
}

impl Access {
    pub(super) fn new(token: impl Into<PresentedToken>, store: impl Into<Option<StoreId>>) -> Self {
        Self { token: token.into(), store: store.into() }
    }
}

impl StateFile {
    /// The fence whose state is, or will be, the file at `path`. Does no I/O.
    #[must_use]
    pub fn at(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), wait: DEFAULT_WAIT }
    }

    /// The fence of the [file](super::file) or [log](super::log) at `path`. Does no I/O.
    #[must_use]
    pub fn of(path: impl AsRef<Path>) -> Self {
        Self::at(replace::beside(path.as_ref(), ".fence"))
    }

    /// Where the state is.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// How long each access waits for others at this fence; [`DEFAULT_WAIT`] by default.
    #[must_use]
    pub fn wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    /// Admits a token that is not smaller than the greatest seen, and remembers it, durably, before it answers.
    ///
    /// Call it at the first access under an exclusive grant, also when that only reads. The first token tells the fence its store;
    /// from then on tokens must name the same one. `None` means a token without a store id. A fence never accepts both
    /// tokens with a store id and tokens without one.
    ///
    /// # Errors
    ///
    /// [`FileError::Stale`] and [`FileError::OtherStore`]: do nothing for this holder. [`FileError::ReadOnly`]: the token is a
    /// reader's, which needs [`StateFile::admit_read`]. Other errors say nothing about the token.
    ///
    /// # Cancel safety
    ///
    /// May be dropped while it waits for others; once begun it runs to completion.
    pub async fn admit(
        &self,
        token: impl Into<PresentedToken>,
        store: impl Into<Option<StoreId>>,
    ) -> Result<State, FileError> {
        self.access(Access::new(token.into().for_write()?, store)).await
    }

    /// Admits any token for a read, unless a greater one has written, and remembers it, durably, before it answers.
    ///
    /// Afterwards no smaller token writes. Other readers still pass.
    ///
    /// # Errors
    ///
    /// As [`StateFile::admit`], but never [`FileError::ReadOnly`].
    ///
    /// # Cancel safety
    ///
    /// As [`StateFile::admit`].
    pub async fn admit_read(
        &self,
        token: impl Into<PresentedToken>,
        store: impl Into<Option<StoreId>>,
    ) -> Result<State, FileError> {
        self.access(Access::new(token.into().as_reader(), store)).await
    }

    /// From now on the fence accepts tokens of `store`. Call this after the store was replaced.
    ///
    /// The fence forgets the greatest token of the old store, so make sure that no holder of its tokens is still at work.
    /// To adopt the store that it knows changes nothing.
    ///
    /// # Errors
    ///
    /// As [`StateFile::admit`], but none of [`FileError::Stale`] and [`FileError::OtherStore`].
    ///
    /// # Cancel safety
    ///
    /// As [`StateFile::admit`].
    pub async fn adopt(&self, store: StoreId) -> Result<State, FileError> {
        self.locked(move |fence| {
            let old = fence.load()?;
            fence.save(old, old.adopt(store))
        })
        .await
    }

    /// The fence's state now. Takes no lock and changes nothing, so while others pass, [`State::written`] may be a reader's token.
    ///
    /// # Errors
    ///
    /// [`FileError::Damaged`], [`FileError::NotAState`], [`FileError::NotAFile`], [`FileError::Io`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn state(&self) -> Result<State, FileError> {
        let fence = self.clone();
        file_lock::blocking(move || fence.load()).await
    }

    async fn access(&self, access: Access) -> Result<State, FileError> {
        self.locked(move |fence| fence.pass(access, State::default())).await
    }

    /// Does `work`, which may block, while nobody else is at this fence.
    pub(super) async fn locked<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, FileError> + Send + 'static,
    ) -> Result<T, FileError> {
        let file_lock = FileLock::take(replace::beside(&self.path, ".lock"), self.wait).await?;
        let fence = self.clone();
        file_lock::blocking(move || {
            let done = work(&fence);
            drop(file_lock);
            done
        })
        .await
    }

    /// Admits the access, given that `seen` has been admitted already. The caller holds the file lock.
    pub(super) fn pass(&self, access: Access, seen: State) -> Result<State, FileError> {
        replace::with_its_folder(&self.path)?;
        let old = self.load()?;
        self.save(old, old.at_least(seen).admit(access, &self.path)?)
    }

    pub(super) fn load(&self) -> Result<State, FileError> {
        let Some(line) = replace::contents(&self.path)? else { return Ok(State::default()) };
        let state = State::from_line(&line).ok_or_else(|| self.unreadable(&line))?;
        let written = Readers::load(&self.path)?
            .and_then(|readers| readers.written_at(state.store, state.highest));
        Ok(State { written: written.unwrap_or(state.highest), ..state })
    }

    /// To remove a damaged state can be right; to remove what never was a state cannot.
    fn unreadable(&self, line: &[u8]) -> FileError {
        let path = self.path.clone();
        let is_torn = !line.is_empty() && MAGIC.as_bytes().starts_with(line);
        // Of any other file that is empty nobody knows what it was.
        let is_emptied = path.extension().is_some_and(|end| end == "fence")
            && line.iter().all(|byte| *byte == 0);
        if !is_state(line) && !is_torn && !is_emptied {
            return FileError::NotAState { path };
        }
        let why = "restore the file, or remove it once no holder of an older token is still working. \
             Without the file, the fence admits any token as its first";
        FileError::Damaged { path, why }
    }

    /// The readers' file comes first, so that a crash in between makes no writer of a reader.
    fn save(&self, old: State, new: State) -> Result<State, FileError> {
        if new.written == new.highest {
            Readers::remove(&self.path)?;
        } else if old != new {
            let State { store, written, highest } = new;
            Readers { store, written, before: old.highest, highest }.save(&self.path)?;
        }
        if (old.store, old.highest) == (new.store, new.highest) {
            // The last writer may have died before the state was durable.
            replace::sync_folder(&self.path)?;
        } else {
            replace::replace(&self.path, new.to_line().as_bytes())?;
        }
        Ok(new)
    }
}

takes_a_grant!(StateFile);

impl Under<'_, StateFile> {
    /// See [`StateFile::admit`].
    pub async fn admit(self) -> Result<State, FileError> {
        self.fence.admit(self.grant.token, self.grant.store).await
    }

    /// See [`StateFile::admit_read`].
    pub async fn admit_read(self) -> Result<State, FileError> {
        self.fence.admit_read(self.grant.token, self.grant.store).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stores() -> [StoreId; 2] {
        [[0xA; 16], [0xB; 16]].map(StoreId::from_bytes)
    }

    fn access(token: u64, store: impl Into<Option<StoreId>>) -> Access {
        Access::new(PresentedToken::try_from(token).unwrap(), store)
    }

    fn admit(state: State, access: Access) -> Result<State, FileError> {
        state.admit(access, Path::new("x"))
    }

    #[test]
    fn a_state_is_read_as_it_was_written_and_nothing_else_is() {
        let [a, _] = stores();
        for state in [State::default(), access(7, a).into(), access(u64::MAX / 2, None).into()] {
            let line = state.to_line();
            assert_eq!(State::from_line(line.as_bytes()), Some(state));
            for at in 0..line.len() {
                assert_eq!(State::from_line(&line.as_bytes()[..at]), None, "cut off at {at}");
                for bit in 0..8 {
                    let mut flipped = line.clone().into_bytes();
                    flipped[at] ^= 1 << bit;
                    assert_eq!(State::from_line(&flipped), None, "bit {bit} of byte {at}");
                }
            }
            assert_eq!(State::from_line(format!("{line}\n").as_bytes()), None);
        }
    }

    #[test]
    fn the_first_token_names_the_store_and_others_are_refused() {
        let [a, b] = stores();
        let state = admit(State::default(), access(5, a)).unwrap();
        assert_eq!((state.highest(), state.store()), (5, Some(a)));
        for other in [Some(b), None] {
            let refused = admit(state, access(9, other));
            assert!(matches!(refused, Err(FileError::OtherStore { .. })), "{other:?}");
        }
        assert!(matches!(admit(state, access(4, a)), Err(FileError::Stale(_))));
        let unnamed = admit(State::default(), access(5, None)).unwrap();
        assert!(matches!(admit(unnamed, access(5, a)), Err(FileError::OtherStore { .. })));
    }

    #[test]
    fn to_adopt_a_new_store_starts_anew_and_to_adopt_the_same_lowers_nothing() {
        let [a, b] = stores();
        let state = State::from(access(5, a));
        assert_eq!(state.adopt(a), state);
        let adopted = state.adopt(b);
        assert_eq!((adopted.highest(), adopted.store()), (0, Some(b)));
        assert!(admit(adopted, access(1, b)).is_ok());
        assert!(matches!(admit(adopted, access(9, a)), Err(FileError::OtherStore { .. })));
    }

    #[test]
    fn what_is_seen_raises_a_state_of_the_same_store_only() {
        let [a, b] = stores();
        let state = State::from(access(5, a));
        assert_eq!(state.at_least(access(7, a).into()).highest(), 7);
        assert_eq!(state.at_least(access(3, a).into()).highest(), 5);
        assert_eq!(state.at_least(access(7, b).into()), state);
        assert_eq!(state.at_least(State::default()), state);
        assert_eq!(State::default().at_least(state), state);
    }
}
