//! The open request of each owner id, and its wait.
//!
//! A store takes one request of an owner at a time. So a new HTTP request replaces the one before it, and inherits its wait.
//! The place in the queue is in the store, under the owner id, and belongs to the server that has asked last. So nothing is lost
//! when the next request goes to another server.
//!
//! On etcd and ZooKeeper, the library moves the place into the session of the server that asks. But a lease that is found by its
//! owner id moves only once, to a session of its own: otherwise servers that find it together would undo each other's moves.

use std::{
    collections::BTreeMap,
    fmt,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use cerrojo::{
    AnyLocker, Delegated, Error, Identity, Instant, LockName, OwnerId, OwnerOrigin, Result,
    Wait::Until,
    spi::{Presence, Request},
};
use futures_util::future::BoxFuture;
use tokio::sync::{Notify, watch};

use crate::{
    limits::LockRoom,
    mutex::Mutex,
    protocol::{Kind, Problem},
    store::Store,
};

/// Two requests of one series compute the same deadline within this, unless the client has changed it.
const SAME_DEADLINE: Duration = Duration::from_secs(1);

/// The open requests by owner id. They are sorted, so that the first digits of an id find its request.
#[derive(Clone, Debug, Default)]
pub(crate) struct Owners(Arc<Mutex<BTreeMap<u128, Arc<Open>>>>);

#[derive(Debug)]
struct Open {
    name: LockName,
    identity: Arc<Identity>,
    /// A bit for each [`Signal`] that was given.
    signals: AtomicU8,
    signalled: Notify,
    /// The wait that this request leaves to the request that replaces it.
    wait: Mutex<Option<Box<Wait>>>,
}

#[derive(Clone, Copy, Debug)]
enum Signal {
    /// To the request: stop waiting.
    Cancelled = 1,
    /// To the request: end, and leave the lease to a newer one.
    Replaced = 2,
    /// From the request: it has a grant or a refusal.
    Answered = 4,
    /// From the request: it has ended, also as a hold.
    Ended = 8,
}

impl Open {
    fn give(&self, signal: Signal) {
        self.signals.fetch_or(signal as u8, Ordering::SeqCst);
        self.signalled.notify_waiters();
    }

    fn has(&self, signal: Signal) -> bool {
        self.signals.load(Ordering::SeqCst) & signal as u8 != 0
    }

    async fn wait_for(&self, signals: &[Signal]) {
        loop {
            // Made before the check, so that no signal is missed.
            let signalled = self.signalled.notified();
            if signals.iter().any(|signal| self.has(*signal)) {
                return;
            }
            signalled.await;
        }
    }
}

/// An open request's right to act for its owner.
#[derive(Debug)]
pub(crate) struct Claim {
    owners: Owners,
    owner: OwnerId,
    open: Arc<Open>,
}

fn key(owner: OwnerId) -> u128 {
    u128::from_be_bytes(*owner.as_bytes())
}

impl Owners {
    /// Ends the owner's earlier request, and waits for that. Also returns its wait, if that goes on.
    pub(crate) async fn claim(
        &self,
        name: &LockName,
        owner: OwnerId,
        identity: Arc<Identity>,
    ) -> Result<(Claim, Option<Box<Wait>>), Problem> {
        let (signals, signalled, wait) = Default::default();
        let open = Arc::new(Open { name: name.clone(), identity, signals, signalled, wait });
        let earlier = self.replace(owner, &open)?;
        let claim = Claim { owners: self.clone(), owner, open };
        let Some(earlier) = earlier else { return Ok((claim, None)) };
        earlier.give(Signal::Replaced);
        earlier.wait_for(&[Signal::Ended]).await;
        Ok((claim, earlier.wait.lock().take()))
    }

    /// Registers a request, and returns the earlier one. An owner may wait for only one name: stores tell waiters apart by owner
    /// id.
    fn replace(&self, owner: OwnerId, open: &Arc<Open>) -> Result<Option<Arc<Open>>, Problem> {
        let mut all = self.0.lock();
        if all.get(&key(owner)).is_some_and(|earlier| earlier.name != open.name) {
            let detail =
                "`owner`: it is in use for another lock; make a new id for each acquisition";
            return Err(Problem::new(Kind::Invalid, detail));
        }
        Ok(all.insert(key(owner), Arc::clone(open)))
    }

    pub(crate) fn is_open(&self, name: &LockName, owner: OwnerId) -> bool {
        self.0.lock().get(&key(owner)).is_some_and(|open| open.name == *name)
    }

    /// Ends the owner's wait, and waits for its answer. False: it was not waiting here.
    pub(crate) async fn cancel(&self, name: &LockName, owner: OwnerId) -> bool {
        let open = self.0.lock().get(&key(owner)).cloned();
        let is_waiting = |open: &Arc<Open>| open.name == *name && !open.has(Signal::Answered);
        let Some(open) = open.filter(is_waiting) else { return false };
        open.give(Signal::Cancelled);
        open.wait_for(&[Signal::Answered]).await;
        true
    }

    /// The identity of the request whose owner id begins with these eight digits. Not every store keeps it for a waiter.
    pub(crate) fn identity(&self, name: &LockName, short: &str) -> Option<Identity> {
        let first = u128::from(u32::from_str_radix(short, 16).ok()?) << 96;
        let all = self.0.lock();
        let (_, open) =
            all.range(first..=first | u128::MAX >> 32).find(|(_, it)| it.name == *name)?;
        Some(Identity::clone(&open.identity))
    }
}

impl Claim {
    pub(crate) fn owner(&self) -> OwnerId {
        self.owner
    }

    /// Ready when the wait is cancelled, or the request is replaced.
    pub(crate) fn interrupted(&self) -> impl Future<Output = ()> {
        self.open.wait_for(&[Signal::Cancelled, Signal::Replaced])
    }

    pub(crate) fn is_replaced(&self) -> bool {
        self.open.has(Signal::Replaced)
    }

    pub(crate) async fn replaced(&self) {
        self.open.wait_for(&[Signal::Replaced]).await;
    }

    /// Leaves the wait to the request that has replaced this one.
    pub(crate) fn hand_on(self, wait: Box<Wait>) {
        *self.open.wait.lock() = Some(wait);
    }

    pub(crate) fn mark_answered(&self) {
        self.open.give(Signal::Answered);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut all = self.owners.0.lock();
        if all.get(&key(self.owner)).is_some_and(|open| Arc::ptr_eq(open, &self.open)) {
            all.remove(&key(self.owner));
        }
        drop(all);
        self.mark_answered();
        self.open.give(Signal::Ended);
    }
}

/// An owner's wait at this server. It is one request to the store, which a series of short HTTP requests may share.
pub(crate) struct Wait {
    pub(crate) request: Request,
    /// `None` for a request that stays open for the whole wait.
    pub(crate) series: Option<Series>,
    pub(crate) started: Instant,
    /// `None` if the owner's lock is counted already.
    pub(crate) room: Option<LockRoom>,
    pub(crate) locker: AnyLocker,
    /// Reports each newer locker.
    pub(crate) lockers: watch::Receiver<AnyLocker>,
    /// Must be polled to its end.
    pub(crate) answer: Answer,
}

/// The store's answer to a wait.
pub(crate) struct Answer {
    /// The end of the owner's earlier wait, which comes first.
    earlier: Option<BoxFuture<'static, Result<()>>>,
    own: BoxFuture<'static, Result<Delegated>>,
}

impl Future for Answer {
    type Output = Result<Delegated>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(earlier) = &mut self.earlier {
            let ended = ready!(earlier.as_mut().poll(context));
            self.earlier = None;
            ended?;
        }
        self.own.as_mut().poll(context)
    }
}

/// What the requests of a series share.
#[derive(Clone, Debug)]
pub(crate) struct Series {
    pub(crate) presence: Presence,
    /// A random id. Only a client that has read an answer of this wait can know it.
    id: OwnerId,
}

impl Series {
    pub(crate) fn new() -> Self {
        Self { presence: Presence::default(), id: OwnerId::random() }
    }

    /// The field `resume`.
    pub(crate) fn id(&self) -> String {
        self.id.to_hex()
    }
}

impl Wait {
    /// The `earlier` wait of the same owner ends first, and leaves its place in the queue to this one.
    pub(crate) fn new(
        store: &Store,
        (request, origin): (Request, OwnerOrigin),
        series: Option<Series>,
        earlier: Option<Box<Self>>,
    ) -> Box<Self> {
        let request = match &series {
            Some(series) => request.with_presence(series.presence.clone()),
            None => request,
        };
        let lockers = store.lockers();
        let locker = lockers.borrow().clone();
        let (asking, asked) = (locker.clone(), request.clone());
        let own = Box::pin(async move { asking.acquire_for(asked, origin).await });
        // An earlier wait that has not asked the store yet is dropped, so that quick retries build no chain.
        let earlier = earlier
            .map(|mut it| it.answer.earlier.take().unwrap_or_else(|| Box::pin(it.step_aside())));
        let (started, answer) = (Instant::now(), Answer { earlier, own });
        Box::new(Self { request, series, started, room: None, locker, lockers, answer })
    }

    /// Keeps a refusal that no request has heard, for the owner's next one.
    pub(crate) fn keep(&mut self, refusal: Error) {
        self.answer.own = Box::pin(std::future::ready(Err(refusal)));
    }

    /// Whether the next request of a series can go on with this wait, and need not ask the store anew.
    ///
    /// A request in between may have gone to another server, which then has the place and hears the store's news. `resume`
    /// proves that none has. A call that is under way takes the place back by itself.
    ///
    /// A changed deadline does not restart a call that is under way. The copy of a late request repeats its `wait`, and so always
    /// has a later deadline.
    pub(crate) fn goes_on_for(&self, next: &Request, resume: Option<&str>) -> bool {
        let Some(series) = &self.series else { return false };
        let is_queued = series.presence.is_queued();
        let has_deadlines = matches!((self.request.wait(), next.wait()), (Until(_), Until(_)));
        let has_place = resume.is_some_and(|id| id == series.id()) || !is_queued;
        (self.ends_with(next) || has_deadlines && !is_queued)
            && has_place
            && !self.request.is_cancelled()
            && (self.request.ttl(), self.request.share()) == (next.ttl(), next.share())
    }

    pub(crate) fn ends_with(&self, next: &Request) -> bool {
        match (*self.request.wait(), *next.wait()) {
            (Until(one), Until(other)) => {
                let (one, other) = (one.instant(), other.instant());
                one.max(other).since(one.min(other)) < SAME_DEADLINE
            }
            (one, other) => one == other,
        }
    }

    /// Whether this wait's time is over, and a request that has gone on with it has more.
    pub(crate) fn has_ended_before(&self, next: &Request) -> bool {
        let (Until(own), Until(other)) = (self.request.wait(), next.wait()) else { return false };
        own.has_passed() && other.instant().since(own.instant()) >= SAME_DEADLINE
    }

    /// Ends this wait, and leaves its place or its grant in the store for the next wait. Fails if an operator has removed the
    /// waiter.
    async fn step_aside(self: Box<Self>) -> Result<()> {
        self.request.cancel_handle().cancel_keeping_place();
        match self.answer.await {
            Ok(lease) => settle(lease).await,
            Err(error) if error.is_waiter_removed() => return Err(error),
            Err(_) => {}
        }
        Ok(())
    }
}

impl fmt::Debug for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wait").field("request", &self.request).finish_non_exhaustive()
    }
}

/// Moves a lease out of this server's session, if it is in one, so that it ends with its own TTL.
pub(crate) async fn settle(lease: Delegated) {
    if lease.is_in_session()
        && let Err(error) = lease.detach().await
    {
        tracing::debug!(%error, "a lease was not detached, and ends with its TTL");
    }
}
