//! The traits that a store with sessions implements.

use std::{fmt::Debug, future::Future, num::NonZeroU64, ops::Range, pin::Pin, time::Duration};

use super::runtime::SessionRuntime;
use crate::{
    Activity, LockName, OwnerId, Result, Share, StoreId, Ttl,
    clock::Instant,
    spi::{Inspect, Request, terms::lost_unless},
};

/// How much the entries of a session may [weigh](SessionStore::weight) together.
pub const WEIGHT_MAX: usize = 512 * 1024;

/// See [`Session::dismissal`].
pub type Dismissal = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A store that keeps entries in order. Each entry belongs to a session.
///
/// The store sets a time limit on every call. Errors are those of [`Backend`](crate::spi::Backend). [`ErrorKind::Lost`](crate::ErrorKind::Lost)
/// from a [`Session`] means that the session has ended.
pub trait SessionStore: Inspect + Debug + Send + Sync + 'static {
    /// The store's session.
    type Session: Session;

    /// As [`Backend::kind`](crate::spi::Backend::kind).
    fn kind(&self) -> &'static str;

    /// The id of the store that counts the tokens.
    fn id(&self) -> StoreId;

    /// The runtime of the sessions and their tasks. With `None`, the default, a session runs on the runtime that opened
    /// it, and ends with that runtime.
    fn home(&self) -> Option<&SessionRuntime> {
        None
    }

    /// Frees the store's own resources at the servers, apart from the [opened](Self::open) sessions. Does nothing by
    /// default.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    fn close(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// How much work an entry for this name adds to the end of its session; 0 by default. A session that has reached
    /// [`WEIGHT_MAX`] takes no more entries, and another one is opened.
    fn weight(&self, name: &LockName) -> usize {
        let _ = name;
        0
    }

    /// Whether the servers admit only few sessions from one machine; false by default. A waiter then closes the session that it
    /// has left. And a lock that is already granted retries for 3 s if a session cannot be opened.
    fn has_few_sessions(&self) -> bool {
        false
    }

    /// Whether [`Session::enter`] refuses a request that does not wait without making an entry, and [`Session::take`] moves an entry;
    /// false by default. A waiter then has no entry in a long session, not even for a moment.
    fn tries_without_entry(&self) -> bool {
        false
    }

    /// Whether such a try for a free exclusive lock costs less than joining its queue; false by default. A request then tries first
    /// even if its own session is short enough to wait in.
    fn prefers_tries(&self, name: &LockName) -> bool {
        let _ = name;
        false
    }

    /// Whether [`Session::held`] leaves the lock where it is; false by default. A `resume` that gets no further than that read then
    /// does not delay the end of the lock.
    fn reads_without_moving(&self) -> bool {
        false
    }

    /// Whether entries may be readers and permits; false by default. Such a store also implements [`downgrade`](Self::downgrade),
    /// [`Session::share`], [`Session::other_total`], [`Inspect::holders`] and [`Inspect::break_holder`].
    fn has_shares(&self) -> bool {
        false
    }

    /// Makes the owner's exclusive hold a shared one, in any session and in one step. Returns the hold's share afterwards: other
    /// shares stay as they are. `None`: the lock is not held, or is broken.
    ///
    /// # Errors
    ///
    /// When the store could not be asked, or the outcome is unknown.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    fn downgrade(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> impl Future<Output = Result<Option<Share>>> + Send {
        let _ = (name, owner);
        std::future::ready(Ok(None))
    }

    /// As [`Backend::set_activity`](crate::spi::Backend::set_activity), also for errors and cancel safety.
    fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> impl Future<Output = Result<()>> + Send {
        let _ = (name, owner, activity);
        std::future::ready(Ok(()))
    }

    /// Opens a session that outlives its last heartbeat by `ttl`, or by more if the store grants nothing shorter.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) when the store grants nothing as long, with the name of its setting.
    ///
    /// # Cancel safety
    ///
    /// When dropped, the session ends by itself.
    fn open(&self, ttl: Ttl, end: SessionEnd)
    -> impl Future<Output = Result<Self::Session>> + Send;

    /// Removes the entry of `owner` for `name`, in any session. False: there is none.
    ///
    /// # Errors
    ///
    /// When the store could not be asked, or the outcome is unknown.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    fn remove(&self, name: &LockName, owner: OwnerId) -> impl Future<Output = Result<bool>> + Send;

    /// As [`Backend::release_version`](crate::spi::Backend::release_version), for the versions of [`Session::version`], also for
    /// errors and cancel safety. Default: [`remove`](Self::remove).
    fn remove_version(
        &self,
        name: &LockName,
        owner: OwnerId,
        _version: u64,
    ) -> impl Future<Output = Result<Option<u64>>> + Send {
        async move { lost_unless(self.remove(name, owner).await?, name).map(|()| None) }
    }
}

/// When a session ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionEnd {
    /// With [`Session::close`], or a TTL after the last heartbeat.
    Closed,
    /// A TTL after a lock moved into it. Such a session holds a detached lock: it is never closed and gets no more
    /// heartbeats.
    Ttl,
}

/// The position of an entry in its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The owner holds the lock. The store has proved that the entry exists, belongs to this session and is first, or
    /// that the entries before it leave enough for its share.
    First,
    /// Behind entries that leave too little.
    Behind,
    /// The entry was removed, belongs to another session, or its lock was [broken](crate::Break). A holder's entry has also gone if
    /// a move that it does not know has taken it into the same session.
    Gone,
}

/// The entry by which an owner holds a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldEntry<E> {
    /// The entry, which may belong to any session.
    pub entry: E,
    /// The TTL of that session, or more.
    pub ttl: Ttl,
}

/// The earliest entry of an owner, in any session.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FoundEntry<E> {
    /// It waits. [`Session::take`] must fail if it has been moved since.
    Waiting(E),
    /// It may enter, holds the lock, or is [broken](crate::Break).
    Holding,
    /// An operator has [removed the waiter](Inspect::break_waiter).
    Removed,
}

/// The result of [`Session::swap`].
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Swap<E> {
    /// The old entry has gone, and this one holds the lock.
    To(E),
    /// The old entry has gone. Others wait, and there is no new entry.
    Left,
    /// Nothing was done.
    Stays,
}

/// A store's proof that a process lives.
///
/// All futures may be dropped at any time, unless said otherwise. A call that was dropped, or whose outcome is unknown, may still take effect, but
/// never after a later call for the same owner.
pub trait Session: Debug + Send + Sync + 'static {
    /// An entry in the queue of one lock name.
    type Entry: Debug + Send + Sync + 'static;

    /// How long the session outlives its last heartbeat, as the store granted it.
    fn ttl(&self) -> Ttl;

    /// As [`Lease::certain_for`](crate::spi::Lease::certain_for).
    fn certain_for(&self) -> Duration {
        self.ttl().get()
    }

    /// Sends a heartbeat. Returns an instant that is not later than the store's restart of the TTL. A store whose
    /// [moves](Session::take) restart the TTL too may return a heartbeat of the last twentieth of the TTL instead.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`](crate::ErrorKind::Lost) when the session has ended.
    fn beat(&self) -> impl Future<Output = Result<Instant>> + Send;

    /// Whether [`beat`](Session::beat) needs no call of its own just after [`enter`](Session::enter), [`swap`](Session::swap) or
    /// [`take_first`](Session::take_first). Default: false, and a heartbeat that is due is sent beside these.
    fn counts_writes_as_heartbeats(&self) -> bool {
        false
    }

    /// Ready when the store says that the session has ended, however often it is asked.
    fn ended(&self) -> impl Future<Output = ()> + Send;

    /// Creates an entry for the request's owner, or finds its earlier one. `None`: the lock is held, the request does
    /// not wait, and there is no entry. A store may also create an entry in every case.
    fn enter(
        &self,
        request: &Request,
    ) -> impl Future<Output = Result<Option<(Self::Entry, Position)>>> + Send;

    /// Finds the owner's earliest entry in any session. By default there is none: an owner that asks through two lock servers
    /// then gets two entries.
    ///
    /// Implement both this and [`has_earlier`](Session::has_earlier), or neither. They need [`take`](Session::take).
    fn find(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> impl Future<Output = Result<Option<FoundEntry<Self::Entry>>>> + Send {
        let _ = (name, owner);
        std::future::ready(Ok(None))
    }

    /// Whether the owner has an entry before this new one, in any session. Default: false.
    fn has_earlier(
        &self,
        name: &LockName,
        owner: OwnerId,
        entry: &Self::Entry,
    ) -> impl Future<Output = Result<bool>> + Send {
        let _ = (name, owner, entry);
        std::future::ready(Ok(false))
    }

    /// Reads the entry's position.
    fn look(&self, entry: &mut Self::Entry) -> impl Future<Output = Result<Position>> + Send;

    /// Waits until an entry that blocks this one has gone or changed, then reads the position.
    fn news(&self, entry: &mut Self::Entry) -> impl Future<Output = Result<Position>> + Send;

    /// Whether this waiter keeps a session with its own TTL alive, so that its grant need not open one; false by default.
    fn prepares_grant(&self, entry: &Self::Entry) -> bool {
        let _ = entry;
        false
    }

    /// As [`news`](Session::news), for an exclusive entry that has to move when its turn comes. `None` in place of the last read: the
    /// entry may be first now, which [`take_first`](Session::take_first) proves. Default: never `None`.
    fn turn(
        &self,
        entry: &mut Self::Entry,
    ) -> impl Future<Output = Result<Option<Position>>> + Send {
        async { self.news(entry).await.map(Some) }
    }

    /// Moves the request's waiting entry to this session, if the store finds in the same step that it is first. False: it is not, or it has
    /// changed since it was last read.
    ///
    /// Implement both this and [`turn`](Session::turn), or neither.
    fn take_first(
        &self,
        entry: &mut Self::Entry,
        request: &Request,
    ) -> impl Future<Output = Result<bool>> + Send {
        let _ = (entry, request);
        std::future::ready(Ok(false))
    }

    /// Ready when [`Inspect::break_waiter`] has marked this waiting entry, which its owner then removes. Default: never.
    fn dismissal(&self, entry: &Self::Entry) -> Dismissal {
        let _ = entry;
        Box::pin(std::future::pending())
    }

    /// Whether the last read has found that mark, and so [`Position::Gone`]. Default: false.
    fn is_dismissed(&self, entry: &Self::Entry) -> bool {
        let _ = entry;
        false
    }

    /// The fencing token of this entry.
    fn number(&self, entry: &Self::Entry) -> NonZeroU64;

    /// A number that each move and touch of the entry changes, and that is never 0. Default: `None`.
    fn version(&self, entry: &Self::Entry) -> Option<u64> {
        let _ = entry;
        None
    }

    /// What the entry takes of its name, by the last read. Default: all of it.
    fn share(&self, entry: &Self::Entry) -> Share {
        let _ = entry;
        Share::Exclusive
    }

    /// The number of permits of the entries before this one at the last read, if this one names another. Default: `None`.
    fn other_total(&self, entry: &Self::Entry) -> Option<u32> {
        let _ = entry;
        None
    }

    /// Removes this entry only. False: it has gone, or belongs to another session.
    fn leave(&self, entry: &Self::Entry) -> impl Future<Output = Result<bool>> + Send;

    /// Replaces this exclusive holder's entry by a new one for `next`, in one step, if the queue has no other. The new entry has a
    /// greater number, and after a lost answer [`enter`](Session::enter) finds it. Default: [`Swap::Stays`].
    ///
    /// It makes no entry behind others, because a waiter belongs in a short session.
    fn swap(
        &self,
        entry: &Self::Entry,
        next: &Request,
    ) -> impl Future<Output = Result<Swap<Self::Entry>>> + Send {
        let _ = (entry, next);
        std::future::ready(Ok(Swap::Stays))
    }

    /// Removes the owner's entries for this name in this session, including one that a lost request may still create.
    /// False: there were none.
    fn withdraw(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> impl Future<Output = Result<bool>> + Send;

    /// Moves the owner's lock from any session to this one, with the same token. `None`: the lock is not held, or is
    /// broken.
    fn adopt(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> impl Future<Output = Result<Option<Self::Entry>>> + Send;

    /// Finds the owner's lock in any session. `None`: the lock is not held, or is broken.
    ///
    /// The default implementation also moves the lock to this session, whatever its TTL. So a `resume` with a shorter TTL can end
    /// the lock before a validity that another process was promised.
    fn held(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> impl Future<Output = Result<Option<HeldEntry<Self::Entry>>>> + Send {
        async move {
            let entry = self.adopt(name, owner).await?;
            Ok(entry.map(|entry| HeldEntry { entry, ttl: self.ttl() }))
        }
    }

    /// Moves this entry from any session to this one. False: the entry has changed since it was last read.
    ///
    /// Implement both this and [`held`](Session::held), or neither.
    fn take(&self, entry: &mut Self::Entry) -> impl Future<Output = Result<bool>> + Send {
        let _ = entry;
        std::future::ready(Ok(true))
    }

    /// Between which times the entry's session ends, if that session gets [no more heartbeats](SessionEnd::Ttl). `None`, the
    /// default: it may get more, or the store does not tell. The lock then never moves to a session with a shorter TTL.
    ///
    /// Implement both this and [`touch`](Session::touch), or neither.
    fn time_left(
        &self,
        entry: &Self::Entry,
    ) -> impl Future<Output = Result<Option<Range<Duration>>>> + Send {
        let _ = entry;
        std::future::ready(Ok(None))
    }

    /// Voids late requests for this entry as [`take`](Session::take) does, but leaves it in its session. False: the entry has
    /// changed since it was last read.
    fn touch(&self, entry: &mut Self::Entry) -> impl Future<Output = Result<bool>> + Send {
        let _ = entry;
        std::future::ready(Ok(false))
    }

    /// Ends the session and its entries, and waits for the store's answer. If that fails, the TTL ends them.
    fn close(&self) -> impl Future<Output = ()> + Send;
}

pub(super) type EntryOf<S> = <<S as SessionStore>::Session as Session>::Entry;
