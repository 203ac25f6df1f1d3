//! The state that all requests share: the sessions, the entries whose existence is uncertain, and the contended names.

use std::{
    collections::HashMap,
    future::Future,
    hash::BuildHasher,
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::sync::Semaphore;

use super::{
    Session, SessionStore,
    cleanup::{OwnerKey, Target, false_if_ended},
    live::{LiveSession, Reservation},
    pool::{self, Pool, Sharing},
};
use crate::{
    Error, ErrorKind, LockName, OwnerId, Result, Ttl,
    clock::{self, Instant},
    runtime::{
        backoff::{Backoff, Pauses},
        mutex::Mutex,
    },
    spi::Request,
};

/// How many attempts a request makes without a pause when its session or entry disappears.
pub(super) const TRIES_MAX: u32 = 3;
/// How long a session is retried for a lock that is already granted, or on servers without a free connection.
pub(crate) const INSIST_FOR: Duration = Duration::from_secs(3);
/// The pauses of `insist`. They are shorter than a newcomer's, so that a granted lock gets the next free connection.
const INSIST_PAUSES: Pauses = Pauses::millis(5, 50);
/// For how long a name counts as contended after a request has found it held. A free lock costs more by its queue than by a try.
const CONTENDED_FOR: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Client<S: SessionStore> {
    pub(super) store: Arc<S>,
    pub(super) pool: Arc<Pool<S>>,
    pub(super) sharing: Sharing,
    /// The owners with a request whose outcome is unknown. Each will retry or give back.
    pub(super) uncertain: Mutex<UncertainByOwner<S>>,
    /// Limits how many entries change their session at a time.
    pub(super) moving: Semaphore,
    pub(super) contention: Contention,
}

type UncertainByOwner<S> = HashMap<OwnerKey, Uncertain<<S as SessionStore>::Session>>;

/// The sessions in which an owner may have an entry.
#[derive(Debug)]
pub(super) struct Uncertain<S: Session> {
    pub(super) sessions: Vec<Arc<LiveSession<S>>>,
    /// The entry may have left the session that created it. Not every store finds it again then, and the owner would
    /// deadlock behind its own entry.
    has_moved: bool,
}

impl<S: Session> Default for Uncertain<S> {
    fn default() -> Self {
        Self { sessions: Vec::new(), has_moved: false }
    }
}

/// The slot of a request's entry in a session.
pub(super) type SlotOf<S> = Reservation<<S as SessionStore>::Session>;

impl<S: SessionStore> Client<S> {
    pub(super) async fn session(&self, ttl: Ttl) -> Result<Arc<LiveSession<S::Session>>> {
        match self.sharing {
            Sharing::PerTtl => self.pool.session(ttl).await,
            Sharing::PerLock => pool::open(&*self.store, ttl).await,
        }
    }

    /// The session with `ttl` for a request. A lock server has many clients, and none may decide the TTL of another one's lock
    /// or waiter.
    pub(super) async fn session_asked(
        &self,
        request: &Request,
        ttl: Ttl,
    ) -> Result<Arc<LiveSession<S::Session>>> {
        let live = self.session(ttl).await?;
        match request.is_delegated() && self.pool.lacks(ttl) {
            true => pool::open(&*self.store, ttl).await,
            false => Ok(live),
        }
    }

    /// Opens a session for a lock that is already granted, and that others wait for. Errors that `may_pass` are retried
    /// for [`INSIST_FOR`], with [`INSIST_PAUSES`].
    pub(super) async fn insist<T, F>(
        &self,
        open: impl Fn() -> F,
        may_pass: impl Fn(&Error) -> bool,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let (end, mut backoff) = (Instant::now() + INSIST_FOR, Backoff::default());
        loop {
            let error = match open().await {
                Err(error) if may_pass(&error) && Instant::now() < end => error,
                opened => return opened,
            };
            if self.lacks_sessions(&error) {
                self.pool.close_unused();
            }
            clock::sleep(backoff.next(INSIST_PAUSES)).await;
        }
    }

    /// Whether the servers may have refused a session because this machine has too many.
    pub(super) fn lacks_sessions(&self, error: &Error) -> bool {
        error.kind() == ErrorKind::Unavailable && self.store.has_few_sessions()
    }

    /// The session in which the owner may have an entry already, whose removal is still scheduled. `None`: it has none.
    pub(super) async fn earlier_session(&self, request: &Request) -> Result<Option<SlotOf<S>>> {
        let Uncertain { sessions, has_moved } = self.take_uncertain(&OwnerKey::of(request));
        if let [live] = &sessions[..]
            && !has_moved
            && !live.has_ended()
        {
            return Ok(Some(self.slot(live, request)));
        }
        self.clear(&sessions, request).await.map(|()| None)
    }

    /// Forgets where the owner may have an entry, and returns those sessions. Their scheduled removals stay.
    ///
    /// Sessions that have ended are among them. One that this client has given up may live on in the store, as after an election, and
    /// a late request can still make an entry in it.
    pub(super) fn take_uncertain(&self, key: &OwnerKey) -> Uncertain<S::Session> {
        self.uncertain.lock().remove(key).unwrap_or_default()
    }

    /// Removes the owner's entries from these sessions. After an error they are uncertain.
    pub(super) async fn clear(
        &self,
        sessions: &[Arc<LiveSession<S::Session>>],
        request: &Request,
    ) -> Result<()> {
        let cleared = remove_from_all(sessions, request.name(), request.owner()).await;
        if cleared.is_err() {
            sessions.iter().for_each(|live| self.mark_uncertain(Arc::clone(live), request));
            self.mark_moved(request, &Weak::new());
        }
        cleared.map(drop)
    }

    pub(super) fn slot(&self, live: &Arc<LiveSession<S::Session>>, request: &Request) -> SlotOf<S> {
        live.reserve(self.store.weight(request.name()))
    }

    /// Records that the owner may have an entry here. Unless it retries or gives back, the entry is removed after a
    /// TTL, or ends with its session.
    pub(super) fn mark_uncertain(&self, live: Arc<LiveSession<S::Session>>, request: &Request) {
        let end = Instant::now() + live.session.ttl().get();
        live.remove_at(all_of(request), end);
        self.remember(live, request);
    }

    /// Makes the owner's next attempt, or its `give_back`, go to this session first.
    fn remember(&self, live: Arc<LiveSession<S::Session>>, request: &Request) {
        let mut uncertain = self.uncertain.lock();
        let sessions = &mut uncertain.entry(OwnerKey::of(request)).or_default().sessions;
        if !sessions.iter().any(|known| Arc::ptr_eq(known, &live)) {
            sessions.push(live);
        }
    }

    /// Records whether an uncertain entry may be in another session than `made_in`.
    pub(super) fn mark_moved(&self, request: &Request, made_in: &Weak<LiveSession<S::Session>>) {
        if let Some(record) = self.uncertain.lock().get_mut(&OwnerKey::of(request)) {
            let is_other = |live| !made_in.ptr_eq(&Arc::downgrade(live));
            record.has_moved |= record.sessions.iter().any(is_other);
        }
    }

    /// Runs one step of a request in a session. `None`: the session has ended.
    ///
    /// The work is boxed, so that a waiter has memory for its present step alone.
    pub(super) async fn in_session<T>(
        &self,
        live: &SlotOf<S>,
        request: &Request,
        work: Pin<Box<impl Future<Output = Result<T>>>>,
    ) -> Result<Option<T>> {
        // In case this future is dropped: the session may live on.
        let guard = live.removal_guard(all_of(request));
        let given_back = Some(request).filter(|it| !it.is_owner_shared());
        let mut step = StepUnderWay { client: self, live, request: given_back };
        let done = work.await;
        step.request = None;
        guard.disarm();
        if done.as_ref().is_err_and(|error| error.kind() != ErrorKind::Lost) {
            self.mark_uncertain(live.session(), request);
        }
        live.unless_ended(done)
    }
}

/// A step that is dropped has an unknown outcome. Its runtime has ended, and the process exits after `give_back`. In another session
/// that call could overtake the step's request, and miss its entry.
struct StepUnderWay<'a, S: SessionStore> {
    client: &'a Client<S>,
    live: &'a SlotOf<S>,
    /// `None` once the step has ended, and for a shared owner, which nobody gives back.
    request: Option<&'a Request>,
}

impl<S: SessionStore> Drop for StepUnderWay<'_, S> {
    fn drop(&mut self) {
        if let Some(request) = self.request {
            self.client.remember(self.live.session(), request);
        }
    }
}

/// Removes the owner's entries now, and cancels their scheduled removals. Returns whether there was one, or the first error.
///
/// A session that fails does not keep the others from being cleared. While it lives, its clean-up task goes on trying.
pub(super) async fn remove_from_all<S: Session>(
    sessions: &[Arc<LiveSession<S>>],
    name: &LockName,
    owner: OwnerId,
) -> Result<bool> {
    let mut was_there = Ok(false);
    for live in sessions {
        let guard = live.removal_guard(Target::AllOf(OwnerKey::new(name, owner)));
        live.cancel_removals(OwnerKey::new(name, owner)).await;
        let removed = false_if_ended(guard.remove().await);
        was_there = was_there.and_then(|before| Ok(removed? || before));
    }
    was_there
}

pub(super) fn all_of<E>(request: &Request) -> Target<E> {
    Target::AllOf(OwnerKey::of(request))
}

pub(super) fn ended_too_soon(name: &LockName) -> Error {
    let message = format!(
        "every queue entry for `{name}` disappeared before the lock was granted: sessions \
         expire or are closed too soon"
    );
    Error::new(ErrorKind::Unavailable, message)
}

/// Until when a request for a name will probably have to wait, as the last one did. It then saves the try. Names share the entries, so it
/// is only a hint.
#[derive(Debug)]
pub(super) struct Contention([AtomicU64; 256]);

impl Default for Contention {
    fn default() -> Self {
        Self(std::array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl Contention {
    fn of(&self, name: &LockName) -> Option<&AtomicU64> {
        let [index, ..] = rapidhash::quality::SeedableState::fixed().hash_one(name).to_le_bytes();
        self.0.get(usize::from(index))
    }

    pub(super) fn is_likely(&self, name: &LockName) -> bool {
        self.of(name).is_some_and(|until| Instant::now().as_nanos() < until.load(Ordering::Relaxed))
    }

    pub(super) fn set(&self, name: &LockName, has_waited: bool) {
        let until = if has_waited { (Instant::now() + CONTENDED_FOR).as_nanos() } else { 0 };
        self.of(name).iter().for_each(|entry| entry.store(until, Ordering::Relaxed));
    }
}
