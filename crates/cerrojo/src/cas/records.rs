//! What the engine asks of a store.

use std::{fmt, num::NonZeroU64, time::Duration};

use super::format::{Foreign, Holder, Record, Term};
use crate::{HolderInfo, LockName, Share, clock::Instant, net::request::Answer};

/// A store that keeps texts under keys, and replaces one only if it is as it was read.
///
/// * **A read sees every write that was acknowledged before it.** No cache and no replica may answer.
/// * **A write is atomic, and durable when it is acknowledged.**
/// * **A version never comes back,** not even after its record was deleted. No two texts of a lock are equal, so a hash of the
///   text will do.
/// * **Each method sends its request once.** The engine sets the time limits and retries, by the [`Cause`](super::Cause) of an
///   error. A write may arrive late or twice, since its condition makes that harmless.
///
/// # Cancel safety
///
/// Each future may be dropped at any await.
pub trait Records: Send + Sync + 'static {
    /// Names one state of one record, for the condition of a write.
    type Version: Clone + PartialEq + Send + Sync + 'static;

    /// Reads a record. A missing one is no error.
    ///
    /// # Errors
    ///
    /// When the store could not be asked.
    fn read(&self, key: Key<'_>) -> impl Future<Output = Answer<Look<Self::Version>>> + Send;

    /// Replaces the version `old` with `new`. If `old` is `None`, it creates the record unless there is one. `old` may also be
    /// the version of a [missing record](Look::missing).
    ///
    /// # Errors
    ///
    /// [`RequestError::conflict`](super::RequestError::conflict) if the record is not as `old` says, also if it was deleted.
    fn write(
        &self,
        key: Key<'_>,
        new: &Content,
        old: Option<&Self::Version>,
    ) -> impl Future<Output = Answer<Self::Version>> + Send;

    /// Deletes a record if it still has the version `old`.
    ///
    /// # Errors
    ///
    /// As [`Records::write`].
    fn delete(&self, key: Key<'_>, old: &Self::Version) -> impl Future<Output = Answer<()>> + Send;

    /// The next records of one kind whose names are greater than `after`, in the order of the names' bytes.
    ///
    /// # Errors
    ///
    /// When the store could not be asked.
    fn list(
        &self,
        kind: Kind,
        after: Option<&LockName>,
    ) -> impl Future<Output = Answer<Page>> + Send;

    /// Waits until a lock's record has a version that came after `seen`, and returns the latest. `None` makes the waiter read the
    /// record now. Default: it never returns, and waiters poll.
    ///
    /// A change may be missed, since waiters also poll. A store that has this method should set [`Settings::answer_limit`](field@super::Settings::answer_limit).
    fn changed(
        &self,
        _name: &LockName,
        _seen: &Self::Version,
        _place: Place,
    ) -> impl Future<Output = Option<Look<Self::Version>>> + Send {
        std::future::pending()
    }

    /// Whether [`Records::delete`] is safe on this server. If not, nothing is deleted. Default: true.
    ///
    /// # Errors
    ///
    /// When the store could not be asked.
    fn can_delete(&self) -> impl Future<Output = Answer<bool>> + Send {
        std::future::ready(Ok(true))
    }

    /// A second that the store's clock has reached, for when a [`Look`] has none. Default: `None`, the store has no clock.
    ///
    /// # Errors
    ///
    /// When the store could not be asked.
    fn now_secs(&self) -> impl Future<Output = Answer<Option<u64>>> + Send {
        std::future::ready(Ok(None))
    }
}

/// Where a waiter stands. A store that finds [changes](Records::changed) by polling can look more often for those whose turn is near.
#[non_exhaustive]
#[derive(Clone, Copy, Debug)]
pub struct Place {
    /// How many waiters are before it.
    pub ahead: usize,
    /// When it has come, or has last moved up.
    pub since: Instant,
}

/// Names one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key<'a> {
    /// The record with the store's id. It is written once.
    Store,
    /// The record of a lock or job.
    Of(Kind, &'a LockName),
}

/// A name has two records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Its holders, its waiters and its last token.
    Lock,
    /// The runs of its job.
    Job,
}

/// What one read has shown. Times are whole seconds since 1970, by the store's clock.
#[must_use]
pub struct Look<V> {
    pub(super) found: Option<(String, V)>,
    pub(super) missing: Option<V>,
    pub(super) written_secs: Option<u64>,
    pub(super) now_secs: Option<u64>,
    pub(super) floor: Option<NonZeroU64>,
    pub(super) foreign: Option<Foreign>,
}

impl<V> Look<V> {
    /// The record's text and version, or `None` if it is missing.
    pub fn new(found: Option<(String, V)>) -> Self {
        let (missing, written_secs, now_secs, floor, foreign) = Default::default();
        Self { found, missing, written_secs, now_secs, floor, foreign }
    }

    /// A missing record that has a version and a floor. A new lock is then granted with two requests instead of five.
    ///
    /// A write on this version must fail if the record has been created since, even if it was deleted again. It must also fail if
    /// the store has been removed or replaced.
    pub fn missing(version: V, floor: NonZeroU64) -> Self {
        Self { missing: Some(version), ..Self::new(None).with_floor(floor) }
    }

    /// Adds the least token of the lock's next grant. A look at a lock must have one, unless the record is missing.
    ///
    /// Tokens count up from the floor, so it keeps them rising when the record is deleted. It must exceed all tokens of the
    /// name's deleted records. Take a revision number of the whole store, or its clock in microseconds. A store that has neither
    /// gives 1, and its locks are never deleted.
    pub fn with_floor(self, floor: NonZeroU64) -> Self {
        Self { floor: Some(floor), ..self }
    }

    /// Adds when this version was written, and when it was read. The first must not be too early.
    ///
    /// With both, a client that does not wait can take over from a holder that died long ago.
    pub fn with_times(self, written_secs: Option<u64>, now_secs: Option<u64>) -> Self {
        Self { written_secs, now_secs, ..self }
    }

    /// Lets another library's word count instead of the holders in the text. The text may then be empty.
    pub(crate) fn overruled_by(self, foreign: Option<Foreign>) -> Self {
        Self { foreign, ..self }
    }
}

/// Without the text, which has whole owner ids.
impl<V> fmt::Debug for Look<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Look").field("is_found", &self.found.is_some()).finish_non_exhaustive()
    }
}

/// The next version of a record. Only the text must be stored. The other fields tell of a lock, for a store that shows its holder.
#[non_exhaustive]
pub struct Content {
    /// The JSON to store.
    pub text: String,
    /// The earliest holder, without its times.
    pub holder: Option<HolderInfo>,
    /// The number of holders.
    pub holders: usize,
    /// No lease lasts longer than this from now, unless it is renewed.
    pub ttl: Duration,
    /// Whether it has waiters. Only then does anybody wait for it to be [changed](Records::changed).
    pub has_waiters: bool,
    /// The grants that the old version did not have.
    pub(crate) entered: Vec<Grant>,
    /// The grants that only the old version had. After a downgrade, the token is in both lists.
    pub(crate) left: Vec<Grant>,
}

/// What one holder has, for a store that guards transactions.
#[derive(Clone, Copy)]
pub(crate) struct Grant {
    pub(crate) token: NonZeroU64,
    pub(crate) share: Share,
    pub(crate) ttl: Duration,
}

/// The grants of `record` that `other` does not have.
fn grants_only_in(record: Option<&Record>, other: Option<&Record>) -> Vec<Grant> {
    let [own, others] = [record, other].map(|record| record.map_or(&[][..], |it| &it.holders));
    let is_in_both =
        |one: &Holder| others.iter().any(|it| (it.token, it.share) == (one.token, one.share));
    let grant =
        |one: &Holder| Some(Grant { token: one.token?, share: one.share, ttl: one.term.ttl() });
    own.iter().filter(|one| !is_in_both(one)).filter_map(grant).collect()
}

impl Content {
    pub(super) fn of(text: String) -> Self {
        let (holder, holders, ttl, has_waiters, entered, left) = Default::default();
        Self { text, holder, holders, ttl, has_waiters, entered, left }
    }

    pub(super) fn has_new_token(&self) -> bool {
        self.entered.iter().any(|new| self.left.iter().all(|old| old.token != new.token))
    }

    pub(super) fn of_lock(name: &LockName, old: Option<&Record>, record: &Record) -> Self {
        Self {
            text: record.to_text(),
            holder: record.holders.first().map(|holder| holder.info(name)),
            holders: record.holders.len(),
            ttl: record.terms().map(Term::ttl).max().unwrap_or_default(),
            has_waiters: !record.waiters.is_empty(),
            entered: grants_only_in(Some(record), old),
            left: grants_only_in(old, Some(record)),
        }
    }
}

/// Without the text, which has whole owner ids.
impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Content").finish_non_exhaustive()
    }
}

/// A part of the list of records.
#[derive(Debug)]
pub struct Page {
    /// At least one, unless the page is the last.
    pub listed: Vec<Listed>,
    /// Whether no record follows.
    pub is_last: bool,
}

/// One record in a list.
#[derive(Debug)]
#[must_use]
pub struct Listed {
    pub(super) name: LockName,
    pub(super) size_bytes: Option<u64>,
    pub(super) written_secs: Option<u64>,
}

impl Listed {
    /// The record of this name.
    pub fn new(name: LockName) -> Self {
        Self { name, size_bytes: None, written_secs: None }
    }

    /// Adds the length of the text, and when it was written. The engine then skips the records that it need not read.
    pub fn with_details(self, size_bytes: u64, written_secs: u64) -> Self {
        Self { size_bytes: Some(size_bytes), written_secs: Some(written_secs), ..self }
    }
}
