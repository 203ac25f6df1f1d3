//! The common part of stores with sessions, such as etcd and ZooKeeper. For authors of such backends.
//!
//! A process has a **session** at the store. The session ends after a TTL without a heartbeat. For each lock that the
//! process wants, it creates an **entry**, which ends with the session. The store queues the entries of a lock name in
//! order of arrival, and the first entry holds the lock. Each waiter watches only its predecessor. The store's number
//! of an entry is the fencing token. This is the recipe of ZooKeeper's documentation ("Locks") and of etcd's
//! `concurrency` package.
//!
//! A backend implements [`SessionStore`] and [`Session`]. [`Sessions`] makes a [`Backend`](crate::spi::Backend) of
//! them:
//!
//! * There is one session for each TTL that the store grants, at most [`SESSIONS_MAX`], or
//!   [one for each lock](Sharing::PerLock).
//! * One heartbeat serves all entries of a session.
//! * After a lost reply, an entry is found again by its owner. A removal that fails is retried until the entry or its
//!   session has gone.
//! * A lock that is detached, or renewed by its owner id, moves to a session of its own. A resumed lock moves to a
//!   session of the resuming process. Neither move shortens the TTL. The keeper follows the lock, and moves it back
//!   shortly before the longer promise ends.

mod home;
mod lease;
mod live;
mod moves;
mod pool;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
mod spelling;
mod waiting;

use std::{
    collections::HashMap,
    fmt::Debug,
    future::Future,
    num::NonZeroU64,
    pin::Pin,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::sync::Semaphore;

use self::{
    lease::{Hanging, Length},
    live::{Carrying, Live, What},
    pool::Pool,
};
use super::{lease::lost_unless, mutex::Mutex};
use crate::{
    Error, ErrorKind, HolderInfo, LockName, OwnerId, Result, StoreId, Ttl,
    clock::{self, Instant},
    runtime::rng,
    spi::{Acquired, Backend, Break, Inspect, Refusal, Request},
};

pub use home::Home;
pub use lease::SessionLease;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
pub(crate) use spelling::{read, spelled};
#[cfg(feature = "zookeeper")]
pub(crate) use waiting::WAITING;

/// The most sessions that locks share. Beyond that, a lock with a new TTL gets the next longer session, or else the
/// longest.
pub const SESSIONS_MAX: usize = 16;

/// How much the entries of a session may [weigh](SessionStore::weight) together.
pub const WEIGHT_MAX: usize = 512 * 1024;

/// How often a waiter checks its position, in case a notification was lost.
const LOOK_AGAIN: Duration = Duration::from_secs(20);
/// How long `close` waits for unused sessions to end.
const CLOSE_LIMIT: Duration = Duration::from_secs(2);
/// How many attempts a request makes without a pause when its session or entry disappears.
const TRIES_MAX: u32 = 3;
/// How many entries of waiters change their session at a time.
const MOVING_MAX: usize = 32;
/// The pause before each further attempt.
const PAUSE: Duration = Duration::from_millis(50);

/// A store that keeps entries in order. Each entry belongs to a session.
///
/// The store sets a time limit on every call. Errors are those of [`Backend`](crate::spi::Backend). [`ErrorKind::Lost`]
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
    fn home(&self) -> Option<&Home> {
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

    /// Opens a session that outlives its last heartbeat by `ttl`, or by more if the store grants nothing shorter.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] when the store grants nothing as long, with the name of its setting.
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
    /// When the store could not be asked, or it is unknown what it did.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    fn remove(&self, name: &LockName, owner: OwnerId) -> impl Future<Output = Result<bool>> + Send;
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
pub enum Place {
    /// The owner holds the lock. The store has proved that the entry exists, belongs to this session and is first.
    First,
    /// Behind another entry.
    Behind,
    /// The entry was removed, belongs to another session, or its lock was [broken](crate::Break).
    Gone,
}

/// The entry by which an owner holds a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing<E> {
    /// The entry, which may belong to any session.
    pub entry: E,
    /// The TTL of that session, or more.
    pub ttl: Ttl,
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

    /// Sends a heartbeat. Returns an instant that is not later than the store's restart of the TTL.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when the session has ended.
    fn beat(&self) -> impl Future<Output = Result<Instant>> + Send;

    /// Ready when the store says that the session has ended, however often it is asked.
    fn ended(&self) -> impl Future<Output = ()> + Send;

    /// Creates an entry for the request's owner, or finds its earlier one. `None`: the lock is held, the request does
    /// not wait, and there is no entry. A store may also create an entry in every case.
    fn enter(
        &self,
        request: &Request,
    ) -> impl Future<Output = Result<Option<(Self::Entry, Place)>>> + Send;

    /// Reads the entry's position.
    fn look(&self, entry: &mut Self::Entry) -> impl Future<Output = Result<Place>> + Send;

    /// Waits until the entry's predecessor has gone, then reads the position.
    fn news(&self, entry: &mut Self::Entry) -> impl Future<Output = Result<Place>> + Send;

    /// The fencing token of this entry.
    fn number(&self, entry: &Self::Entry) -> NonZeroU64;

    /// Removes this entry only. False: it has gone, or belongs to another session.
    fn leave(&self, entry: &Self::Entry) -> impl Future<Output = Result<bool>> + Send;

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
    /// The default implementation also moves the lock to this session.
    fn held(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> impl Future<Output = Result<Option<Standing<Self::Entry>>>> + Send {
        async move {
            let entry = self.adopt(name, owner).await?;
            Ok(entry.map(|entry| Standing { entry, ttl: self.ttl() }))
        }
    }

    /// Moves this entry from any session to this one. False: the entry has changed since it was last read.
    ///
    /// Implement both this and [`held`](Session::held), or neither.
    fn take(&self, entry: &mut Self::Entry) -> impl Future<Output = Result<bool>> + Send {
        let _ = entry;
        std::future::ready(Ok(true))
    }

    /// Ends the session and its entries, and waits for the store's answer. If that fails, the TTL ends them.
    fn close(&self) -> impl Future<Output = ()> + Send;
}

/// Which locks share a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sharing {
    /// All locks with the same TTL: one heartbeat serves them.
    #[default]
    PerTtl,
    /// None: each lock has its own, and the end of one session concerns one lock. Where a session needs a connection, so does each lock.
    PerLock,
}

#[cfg(any(feature = "etcd", feature = "zookeeper"))]
impl Sharing {
    /// Parses the URL option `sessions`.
    pub(crate) fn named(text: Option<&str>) -> crate::kit::url::Parsed<Self> {
        match text {
            None | Some("per-ttl") => Ok(Self::PerTtl),
            Some("per-lock") => Ok(Self::PerLock),
            Some(_) => Err("`sessions` is per-ttl or per-lock".to_owned()),
        }
    }
}

/// Locks in a store of this kind. Clones share everything.
#[derive(Debug)]
pub struct Sessions<S: SessionStore> {
    inner: Arc<Inner<S>>,
}

impl<S: SessionStore> Clone for Sessions<S> {
    fn clone(&self) -> Self {
        Self { inner: Arc::clone(&self.inner) }
    }
}

#[derive(Debug)]
struct Inner<S: SessionStore> {
    store: Arc<S>,
    pool: Arc<Pool<S>>,
    sharing: Sharing,
    /// The owners with a request whose outcome is unknown. Each will retry or give back.
    doubts: Mutex<Doubts<S>>,
    /// Limits how many entries change their session at a time.
    moving: Semaphore,
}

type Doubts<S> = HashMap<OwnerId, Doubt<<S as SessionStore>::Session>>;

/// The sessions in which an owner may have an entry.
#[derive(Debug)]
struct Doubt<S: Session> {
    sessions: Vec<Arc<Live<S>>>,
    /// The entry may have left the session that created it. Not every store finds it again then, and the owner would
    /// deadlock behind its own entry.
    has_moved: bool,
}

impl<S: Session> Default for Doubt<S> {
    fn default() -> Self {
        Self { sessions: Vec::new(), has_moved: false }
    }
}

/// The slot of a request's entry in a session.
type Room<S> = Carrying<<S as SessionStore>::Session>;

impl<S: SessionStore> Sessions<S> {
    /// The locks of this store. Does no I/O.
    #[must_use]
    pub fn new(store: S, sharing: Sharing) -> Self {
        let store = Arc::new(store);
        let pool = Arc::new(Pool::new(Arc::clone(&store)));
        Self {
            inner: Arc::new(Inner {
                store,
                pool,
                sharing,
                doubts: Mutex::default(),
                moving: Semaphore::new(MOVING_MAX),
            }),
        }
    }

    /// The store itself.
    #[must_use]
    pub fn store(&self) -> &S {
        &self.inner.store
    }
}

/// The result of one attempt.
enum Outcome<S: SessionStore> {
    Granted(SessionLease<S>),
    Refused,
    /// The entry has disappeared, alone or with its session. The request starts again.
    Gone,
}

/// The state of a request after it has joined the queue.
enum Entered<S: SessionStore> {
    Done(Outcome<S>),
    /// Another entry is ahead.
    Behind(<S::Session as Session>::Entry),
}

impl<S: SessionStore> Inner<S> {
    async fn session(&self, ttl: Ttl) -> Result<Arc<Live<S::Session>>> {
        match self.sharing {
            Sharing::PerTtl => self.pool.session(ttl).await,
            Sharing::PerLock => pool::open(&*self.store, ttl).await,
        }
    }

    /// The session in which the owner may have an entry already, or else the one for its TTL.
    async fn session_for(&self, request: &Request) -> Result<Room<S>> {
        let Doubt { mut sessions, has_moved } =
            self.doubts.lock().remove(&request.owner()).unwrap_or_default();
        sessions.retain(|live| !live.has_ended());
        if let [live] = &sessions[..]
            && !has_moved
        {
            let left = live.left(all_of(request), Instant::now());
            live.spare(request.owner()).await;
            left.settle();
            return Ok(self.room(live, request));
        }
        for live in &sessions {
            let cleared = remove_all(live, request.name(), request.owner()).await;
            if let Err(error) = cleared
                && !live.has_ended()
            {
                sessions.iter().for_each(|live| self.doubt(Arc::clone(live), request));
                self.doubt_moves(request, &Weak::new());
                return Err(error);
            }
        }
        Ok(self.room(&self.session(request.ttl()).await?, request))
    }

    fn room(&self, live: &Arc<Live<S::Session>>, request: &Request) -> Room<S> {
        live.carry(self.store.weight(request.name()))
    }

    /// Records that the owner may have an entry here. Unless it retries or gives back, the entry is removed after a
    /// TTL.
    fn doubt(&self, live: Arc<Live<S::Session>>, request: &Request) {
        let end = Instant::now() + live.session.ttl().get();
        live.remove_at(all_of(request), end);
        self.doubts.lock().entry(request.owner()).or_default().sessions.push(live);
    }

    /// Records whether an uncertain entry may be in another session than `made_in`.
    fn doubt_moves(&self, request: &Request, made_in: &Weak<Live<S::Session>>) {
        if let Some(doubt) = self.doubts.lock().get_mut(&request.owner()) {
            let is_other = |live| !made_in.ptr_eq(&Arc::downgrade(live));
            doubt.has_moved |= doubt.sessions.iter().any(is_other);
        }
    }

    /// Runs one step of a request in a session. `None`: the session has ended.
    ///
    /// The work is boxed, so that a waiter has memory for its present step alone.
    async fn in_session<T>(
        &self,
        live: &Room<S>,
        request: &Request,
        work: Pin<Box<impl Future<Output = Result<T>>>>,
    ) -> Result<Option<T>> {
        // In case this future is dropped: the session may live on.
        let left = live.left(all_of(request), Instant::now());
        let done = work.await;
        left.settle();
        match done {
            Err(_) if live.has_ended() => Ok(None),
            Err(error) if error.kind() == ErrorKind::Lost => {
                live.end();
                Ok(None)
            }
            Err(error) => {
                self.doubt(live.session(), request);
                Err(error)
            }
            done => done.map(Some),
        }
    }

    async fn enter(self: &Arc<Self>, live: &Room<S>, request: &Request) -> Result<Entered<S>> {
        // In one round trip.
        let (entered, beaten) =
            tokio::join!(live.session.enter(request), live.beat_lately(Duration::ZERO));
        let Some((entry, place)) = entered? else { return Ok(Entered::Done(Outcome::Refused)) };
        beaten?;
        Ok(match place {
            Place::First => Entered::Done(self.granted(live, request, entry).await?),
            Place::Behind => Entered::Behind(entry),
            Place::Gone => {
                leave(live, request, entry).await?;
                Entered::Done(Outcome::Gone)
            }
        })
    }

    async fn granted(
        self: &Arc<Self>,
        live: &Room<S>,
        request: &Request,
        entry: <S::Session as Session>::Entry,
    ) -> Result<Outcome<S>> {
        let counted_from = live.beat_lately(Duration::ZERO).await?;
        if live.has_ended() {
            return Ok(Outcome::Gone);
        }
        let lease =
            self.lease(&live.session(), (request.name(), request.owner()), entry, counted_from);
        Ok(Outcome::Granted(lease))
    }

    fn lease(
        self: &Arc<Self>,
        live: &Arc<Live<S::Session>>,
        (name, owner): (&LockName, OwnerId),
        entry: <S::Session as Session>::Entry,
        counted_from: Instant,
    ) -> SessionLease<S> {
        SessionLease {
            number: live.session.number(&entry),
            locks: Arc::clone(self),
            name: name.clone(),
            owner,
            length: Length::of(&*live.session),
            place: Some(Hanging {
                live: live.carry(self.store.weight(name)),
                entry,
                promised: counted_from,
            }),
            counted_from,
        }
    }
}

/// Removes the owner's entries now, and cancels their scheduled removals.
async fn remove_all<S: Session>(live: &Live<S>, name: &LockName, owner: OwnerId) -> Result<bool> {
    let left = live.left(What::AllOf(owner, name.clone()), Instant::now());
    live.spare(owner).await;
    left.remove().await
}

fn all_of<E>(request: &Request) -> What<E> {
    What::AllOf(request.owner(), request.name().clone())
}

async fn leave<S: Session>(live: &Live<S>, request: &Request, entry: S::Entry) -> Result<()> {
    live.remove(What::Entry(request.owner(), entry)).await.map(drop)
}

/// The entry's position after the next notification or periodic check. Sends heartbeats meanwhile.
async fn next_place<S: Session>(live: &Live<S>, entry: &mut S::Entry) -> Result<Place> {
    let news = clock::within(LOOK_AGAIN + rng::jitter(LOOK_AGAIN / 4), live.session.news(entry));
    let place = tokio::select! {
        place = news => place,
        () = live.keep_alive() => return Ok(Place::Gone),
    };
    match place {
        Ok(place) => place,
        Err(clock::Elapsed) => live.session.look(entry).await,
    }
}

impl<S: SessionStore> Backend for Sessions<S> {
    type Lease = SessionLease<S>;

    fn kind(&self) -> &'static str {
        self.inner.store.kind()
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<SessionLease<S>>> {
        let inner = &self.inner;
        for tries in 0_u32.. {
            if tries >= TRIES_MAX && request.while_waiting(clock::sleep(PAUSE)).await.is_none() {
                break;
            }
            let live = Box::pin(inner.session_for(request)).await?;
            let entering = Box::pin(inner.enter(&live, request));
            let entered = inner.in_session(&live, request, entering).await?;
            let outcome = match entered {
                Some(Entered::Done(outcome)) => outcome,
                Some(Entered::Behind(entry)) => Box::pin(inner.wait(live, request, entry)).await?,
                None => Outcome::Gone,
            };
            match outcome {
                Outcome::Granted(lease) => return Ok(Acquired::Granted(lease)),
                Outcome::Refused => {
                    // The refusal is certain even if the holder cannot be read.
                    let holder = Box::pin(inner.store.holder(request.name())).await;
                    return Ok(Acquired::Refused(Refusal::by(holder.unwrap_or_default())));
                }
                Outcome::Gone => {}
            }
        }
        Err(ended_too_soon(request.name()))
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let mut doubtful = self.inner.doubts.lock().remove(&owner).unwrap_or_default().sessions;
        doubtful.retain(|live| !live.has_ended());
        if doubtful.is_empty() {
            return self.release(name, owner).await;
        }
        let mut was_there = false;
        for live in doubtful {
            was_there |= remove_all(&live, name, owner).await?;
        }
        lost_unless(was_there, name)
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<SessionLease<S>> {
        self.inner.take_up(name, owner, ttl).await
    }

    async fn renew(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<SessionLease<S>> {
        self.inner.leave_standing(name, owner, ttl).await
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let was_there = self.inner.store.remove(name, owner).await?;
        lost_unless(was_there, name)
    }

    /// A store with a runtime of its own outlives the caller's runtime.
    async fn anew(&self) -> Result<Option<Self>> {
        Ok(self.inner.store.home().map(|_| self.clone()))
    }

    /// Closes the sessions that have no other user, such as another locker.
    async fn close(&self) {
        let closed = async { tokio::join!(self.inner.pool.close(), self.inner.store.close()) };
        // If the store does not answer, the TTL ends the sessions.
        let _ = clock::within(CLOSE_LIMIT, closed).await;
    }
}

fn ended_too_soon(name: &LockName) -> Error {
    let message = format!(
        "every entry for `{name}` had gone before it was first: sessions end, or are ended, too soon"
    );
    Error::new(ErrorKind::Unavailable, message)
}

impl<S: SessionStore> Inspect for Sessions<S> {
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        self.inner.store.list(after, limit).await
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.inner.store.holder(name).await
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        self.inner.store.break_lock(name, when).await
    }

    async fn prune(&self) -> Result<u64> {
        self.inner.store.prune().await
    }
}

#[cfg(test)]
mod tests;
