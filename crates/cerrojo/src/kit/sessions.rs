//! Stores whose locks hang from sessions, in a line that the store keeps: what etcd, ZooKeeper and others of their kind have in
//! common, written once. For authors of such backends.
//!
//! A process has a **session** at the store, which ends when it has shown no sign of life for a TTL. For each lock that it wants it makes an
//! **entry**, which goes with the session. The store puts the entries of one lock name in the order in which they came; whose entry is first has the
//! lock. So waiters are served in order, each watches only the one before it, and the store's own number of an entry is its fencing token.
//! This is the recipe of ZooKeeper's documentation ("Locks") and of etcd's `concurrency` package.
//!
//! A backend says how one store does it: [`SessionStore`] and [`Session`]. [`Sessions`] is the rest, and is a [`Backend`]:
//!
//! * one session for each TTL that the store grants, at most [`SESSIONS_MAX`], or [one for each lock](Sharing::PerLock);
//! * one sign of life at a time for all that hangs from a session;
//! * an entry is retried, found again by its owner after a lost reply, and removed in any case: what could not be removed at once is tried
//!   again until it has gone, or its session has;
//! * a lock that is left standing, or renewed by its owner id, moves to a session of its own, and one that is taken up moves to a session of whoever
//!   does it: never to one that is shorter than where it stands. Whoever keeps it follows it there, and takes it home when that promise is nearly over.

mod home;
mod lease;
mod live;
mod moves;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
mod note;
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
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use tokio::sync::Semaphore;

pub use home::Home;
pub use lease::SessionLease;
#[cfg(feature = "zookeeper")]
pub(crate) use waiting::WAITING;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
pub(crate) use {
    note::Note,
    spelling::{read, spelled},
};

use self::{
    lease::{Hanging, Length},
    live::{Carrying, Live, What},
    pool::Pool,
};
use crate::{
    Error, ErrorKind, HolderInfo, LockName, OwnerId, Result, StoreId, Ttl,
    clock::{self, Instant},
    runtime::rng,
    spi::{Acquired, Backend, Break, Inspect, Refusal, Request, not_held},
};

/// The most sessions that locks share. With as many TTLs in use, a lock with another one gets the next longer of them, or else the longest.
pub const SESSIONS_MAX: usize = 16;

/// How much the entries of a session may [weigh](SessionStore::weight) together.
pub const WEIGHT_MAX: usize = 512 * 1024;

/// After how long a waiter looks by itself, in case that a word of the store was lost.
const LOOK_AGAIN: Duration = Duration::from_secs(20);
/// How long it is waited for the end of sessions that nobody needs any more.
const CLOSE_LIMIT: Duration = Duration::from_secs(2);
/// How many sessions, or entries, one request may outlive without a pause, and without waiting at all.
const TRIES_MAX: u32 = 3;
/// How many entries of waiters change their session at a time.
const MOVING_MAX: usize = 32;
/// Between sessions, after so many.
const PAUSE: Duration = Duration::from_millis(50);

/// A store that keeps entries in order, each hanging from a session.
///
/// Every call has a time limit of the store's own. Errors are as [`Backend`] has them; [`ErrorKind::Lost`] from a [`Session`] says that it has ended.
pub trait SessionStore: Inspect + Debug + Send + Sync + 'static {
    /// What entries hang from.
    type Session: Session;

    /// As [`Backend::kind`].
    fn kind(&self) -> &'static str;

    /// Who counts the tokens.
    fn id(&self) -> StoreId;

    /// Where its sessions live, and whatever serves them. `None`, as unless said otherwise: on the runtime that has opened them, and they end with it.
    fn home(&self) -> Option<&Home> {
        None
    }

    /// Ends what the store has at the servers for its own sake, beside the sessions that were [opened](Self::open). Nothing, unless said otherwise.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    fn close(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// What an entry for this name adds to what the store has to do at once when a session ends. With [`WEIGHT_MAX`] a session takes no more entries, and
    /// others get another one. Nothing, unless said otherwise.
    fn weight(&self, name: &LockName) -> usize {
        let _ = name;
        0
    }

    /// Opens a session that outlives its last sign of life by `ttl`, or by more where the store grants nothing shorter.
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

    /// Removes the entry that `owner` has for `name`, whatever session it hangs from. False: there is none.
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
    /// With [`Session::close`], and a TTL after the last sign of life.
    Closed,
    /// A TTL after a lock came to it: nobody closes it, and it gives no later sign of life. What is left standing hangs from such a one.
    Ttl,
}

/// Where an entry stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// First: its owner has the lock. Proved by the store, together with the entry's being there and hanging from this session.
    First,
    /// Behind another one.
    Behind,
    /// It is not there any more, hangs from another session, or its lock was [broken](Break).
    Gone,
}

/// A lock that its owner holds, as a look has found it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing<E> {
    /// Its entry, which may hang from any session.
    pub entry: E,
    /// For how long that session outlives a sign of life, or more.
    pub ttl: Ttl,
}

/// A store's proof that a process lives.
///
/// All futures may be dropped at any time, unless said otherwise. A call that was dropped, or whose outcome is unknown, may still take effect, but
/// never after a later call for the same owner.
pub trait Session: Debug + Send + Sync + 'static {
    /// A place in the line of one lock name.
    type Entry: Debug + Send + Sync + 'static;

    /// For how long it outlives its last sign of life, as the store granted it.
    fn ttl(&self) -> Ttl;

    /// As [`Lease::certain_for`](crate::spi::Lease::certain_for).
    fn certain_for(&self) -> Duration {
        self.ttl().get()
    }

    /// Shows a sign of life. Answers an instant not later than the one from which the store counts the TTL anew.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when the session has ended.
    fn beat(&self) -> impl Future<Output = Result<Instant>> + Send;

    /// Ready when the store says that the session has ended, however often it is asked.
    fn ended(&self) -> impl Future<Output = ()> + Send;

    /// Makes an entry for the request's owner, or finds the one that it has made before. `None`: the lock is not free, the request does not wait, and
    /// there is no entry. A store that can only make an entry and look then does just that.
    fn enter(
        &self,
        request: &Request,
    ) -> impl Future<Output = Result<Option<(Self::Entry, Place)>>> + Send;

    /// Where the entry stands now.
    fn look(&self, entry: &mut Self::Entry) -> impl Future<Output = Result<Place>> + Send;

    /// Waits until the one before the entry has gone, then looks.
    fn news(&self, entry: &mut Self::Entry) -> impl Future<Output = Result<Place>> + Send;

    /// The fencing token of whoever has the lock by this entry.
    fn number(&self, entry: &Self::Entry) -> NonZeroU64;

    /// Removes just this entry. False: it is not there any more, or does not hang from this session.
    fn leave(&self, entry: &Self::Entry) -> impl Future<Output = Result<bool>> + Send;

    /// Removes whatever the owner has for this name in this session, also what a lost request may yet make. False: nothing.
    fn withdraw(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> impl Future<Output = Result<bool>> + Send;

    /// Has the lock that the owner holds, from whatever session, hang from this one, with the same token. `None`: it holds none, or one that was broken.
    fn adopt(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> impl Future<Output = Result<Option<Self::Entry>>> + Send;

    /// The lock that the owner holds, from whatever session it hangs. `None`: it holds none, or one that was broken.
    ///
    /// Where a store does not say otherwise, it hangs from this session afterwards.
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

    /// Has this entry, of whatever session, hang from this one, if it is still as it was last seen. False: it is not.
    ///
    /// Goes together with [`held`](Session::held): a store has either both or none of its own.
    fn take(&self, entry: &mut Self::Entry) -> impl Future<Output = Result<bool>> + Send {
        let _ = entry;
        std::future::ready(Ok(true))
    }

    /// Ends the session and with it all its entries, if the store can be told so; otherwise the TTL does. Ready when the store has answered.
    fn close(&self) -> impl Future<Output = ()> + Send;
}

/// Which locks share a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sharing {
    /// All with the same TTL: one sign of life serves them all.
    #[default]
    PerTtl,
    /// None: each lock has its own, and the end of one session concerns one lock. Where a session needs a connection, so does each lock.
    PerLock,
}

#[cfg(any(feature = "etcd", feature = "zookeeper"))]
impl Sharing {
    /// What the option `sessions` of a URL says.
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
    /// In which sessions an owner may have an entry that it knows nothing of. Each asks again or gives back.
    doubts: Mutex<Doubts<S>>,
    /// So many entries change their session at a time.
    moving: Semaphore,
}

type Doubts<S> = HashMap<OwnerId, Doubt<<S as SessionStore>::Session>>;

/// Where an owner may have an entry.
#[derive(Debug)]
struct Doubt<S: Session> {
    sessions: Vec<Arc<Live<S>>>,
    /// The entry may hang from another session than it was made in. Not every store finds it again then, and the owner would wait behind itself.
    has_moved: bool,
}

impl<S: Session> Default for Doubt<S> {
    fn default() -> Self {
        Self { sessions: Vec::new(), has_moved: false }
    }
}

/// Where the entry of a request hangs, or is to.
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

/// What became of a request.
enum Outcome<S: SessionStore> {
    Granted(SessionLease<S>),
    Refused,
    /// The entry has gone without our doing, with its session or alone: it begins anew.
    Gone,
}

/// What a request has found.
enum Entered<S: SessionStore> {
    Done(Outcome<S>),
    /// Somebody else was there before.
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
            self.doubts().remove(&request.owner()).unwrap_or_default();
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

    /// The owner asks again, or gives back. If it does neither, what it may have ends with a TTL.
    fn doubt(&self, live: Arc<Live<S::Session>>, request: &Request) {
        let end = Instant::now() + live.session.ttl().get();
        live.remove_at(all_of(request), end);
        self.doubts().entry(request.owner()).or_default().sessions.push(live);
    }

    /// If the owner may have an entry that it knows nothing of, it may have moved to there, unless it was made there.
    fn doubt_moves(&self, request: &Request, made_in: &Weak<Live<S::Session>>) {
        if let Some(doubt) = self.doubts().get_mut(&request.owner()) {
            let is_other = |live| !made_in.ptr_eq(&Arc::downgrade(live));
            doubt.has_moved |= doubt.sessions.iter().any(is_other);
        }
    }

    fn doubts(&self) -> MutexGuard<'_, Doubts<S>> {
        self.doubts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What comes of work for a request in one session. `None`: the session has ended.
    ///
    /// The work is boxed, so that a waiter has memory for its present step alone.
    async fn in_session<T>(
        &self,
        live: &Room<S>,
        request: &Request,
        work: Pin<Box<impl Future<Output = Result<T>>>>,
    ) -> Result<Option<T>> {
        // For the case that this is not waited for any more: the session may live on.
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
        // In one flight.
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

/// What is there now, and not once more later.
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

/// Where the entry stands once there are news, or it is time to look. The session lives on meanwhile.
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
                    // That it is refused is certain; who has it is a courtesy.
                    let holder = Box::pin(inner.store.holder(request.name())).await;
                    return Ok(Acquired::Refused(Refusal::by(holder.unwrap_or_default())));
                }
                Outcome::Gone => {}
            }
        }
        Err(ended_too_soon(request.name()))
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let mut doubtful = self.inner.doubts().remove(&owner).unwrap_or_default().sessions;
        doubtful.retain(|live| !live.has_ended());
        if doubtful.is_empty() {
            return self.release(name, owner).await;
        }
        let mut was_there = false;
        for live in doubtful {
            was_there |= remove_all(&live, name, owner).await?;
        }
        if was_there { Ok(()) } else { Err(not_held(name)) }
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<SessionLease<S>> {
        self.inner.take_up(name, owner, ttl).await
    }

    async fn renew(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<SessionLease<S>> {
        self.inner.leave_standing(name, owner, ttl).await
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let was_there = self.inner.store.remove(name, owner).await?;
        if was_there { Ok(()) } else { Err(not_held(name)) }
    }

    /// What has a home is served there, whatever runtime has ended.
    async fn anew(&self) -> Result<Option<Self>> {
        Ok(self.inner.store.home().map(|_| self.clone()))
    }

    /// The sessions that nobody else uses, such as a locker on the same store.
    async fn close(&self) {
        let closed = async { tokio::join!(self.inner.pool.close(), self.inner.store.close()) };
        // What a store that does not answer has left ends by its TTL.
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
