//! One open session: its heartbeats and its scheduled removals.

use std::{
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::sync::{Mutex, mpsc, oneshot};
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

use super::{
    Session, WEIGHT_MAX,
    cleanup::{Attendant, Beaten, Chore, Order, What, is_done},
    runtime::{self, Home},
};
use crate::{
    Error, ErrorKind, OwnerId, Result,
    clock::{self, Instant},
    runtime::{backoff::Backoff, rng},
};

/// An open session. It is closed when its last user has gone, or after a TTL without a heartbeat.
#[derive(Debug)]
pub(super) struct Live<S: Session> {
    pub(super) session: Arc<S>,
    beaten: Arc<Beaten>,
    /// Held while a heartbeat is sent. Contains the last failure.
    turn: Mutex<Option<Failure>>,
    orders: mpsc::UnboundedSender<Order<S::Entry>>,
    ended: CancellationToken,
    /// The sum over its entries.
    weight: AtomicUsize,
    /// Cancelled when the clean-up task has ended.
    closed: CancellationToken,
}

/// Room for one entry in a session. Its weight counts until this is dropped.
#[derive(Debug)]
pub(super) struct Carrying<S: Session> {
    live: Arc<Live<S>>,
    weight: usize,
}

impl<S: Session> Carrying<S> {
    pub(super) fn session(&self) -> Arc<Live<S>> {
        Arc::clone(&self.live)
    }
}

impl<S: Session> Deref for Carrying<S> {
    type Target = Live<S>;

    fn deref(&self) -> &Live<S> {
        &self.live
    }
}

impl<S: Session> Drop for Carrying<S> {
    fn drop(&mut self) {
        self.live.weight.fetch_sub(self.weight, Ordering::AcqRel);
    }
}

/// A failed heartbeat. It also answers the callers that asked before it was sent.
#[derive(Debug)]
struct Failure {
    sent: Instant,
    error: Arc<Error>,
}

/// Copies an error for one of several callers.
pub(super) fn shared(error: Arc<Error>) -> Error {
    Error::new(error.kind(), error.to_string()).telling(error)
}

/// Schedules a removal when dropped, unless it is disarmed.
#[derive(Debug)]
pub(super) struct Left<'a, S: Session> {
    live: &'a Live<S>,
    what: Option<What<S::Entry>>,
    due: Instant,
}

impl<S: Session> Left<'_, S> {
    pub(super) fn settle(mut self) {
        self.what = None;
    }

    /// Removes now. If that fails or is cancelled, the removal is scheduled.
    pub(super) async fn remove(mut self) -> Result<bool> {
        let Some(what) = &self.what else { return Ok(false) };
        let removed = what.remove_from(&*self.live.session).await;
        if is_done(&removed) {
            self.what = None;
        }
        removed
    }
}

impl<S: Session> Drop for Left<'_, S> {
    fn drop(&mut self) {
        if let Some(what) = self.what.take() {
            self.live.remove_at(what, self.due);
        }
    }
}

impl<S: Session> Live<S> {
    /// `opened` is an instant before the session was opened.
    pub(super) fn start(session: S, opened: Instant, home: Option<&Home>) -> Arc<Self> {
        let (session, ended) = (Arc::new(session), CancellationToken::new());
        let closed = CancellationToken::new();
        let beaten = Arc::new(Beaten(AtomicU64::new(opened.as_nanos())));
        let (orders, told) = mpsc::unbounded_channel();
        let attendant = Attendant {
            session: Arc::clone(&session),
            beaten: Arc::clone(&beaten),
            told,
            left: Vec::new(),
            backoff: Backoff::default(),
        };
        // The guards also fire when the runtime ends.
        let (end, done) = (ended.clone().drop_guard(), closed.clone().drop_guard());
        runtime::spawn(home, async move {
            attendant.attend(end).await;
            drop(done);
        });
        let (turn, weight) = (Mutex::default(), AtomicUsize::default());
        Arc::new(Self { session, beaten, turn, orders, ended, weight, closed })
    }

    pub(super) fn carry(self: &Arc<Self>, weight: usize) -> Carrying<S> {
        self.weight.fetch_add(weight, Ordering::AcqRel);
        Carrying { live: Arc::clone(self), weight }
    }

    pub(super) fn is_full(&self) -> bool {
        self.weight.load(Ordering::Acquire) >= WEIGHT_MAX
    }

    /// For the last user, returns a token that is cancelled once the session is closed.
    pub(super) fn leave(self: Arc<Self>) -> Option<CancellationToken> {
        Arc::into_inner(self).map(|last| last.closed)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// Takes the session out of use.
    pub(super) fn end(&self) {
        self.ended.cancel();
    }

    /// A small future: the keeper awaits one for each lock.
    pub(super) fn ended(&self) -> WaitForCancellationFuture<'_> {
        self.ended.cancelled()
    }

    /// The last heartbeat. Sends a new one if that is older than both `spare` and a twentieth of the TTL.
    pub(super) async fn beat_lately(&self, spare: Duration) -> Result<Instant> {
        self.beat_within(spare.max(self.session.ttl().get() / 20)).await
    }

    /// The last heartbeat if it is younger than `age`, otherwise a new one.
    pub(super) async fn beat_within(&self, age: Duration) -> Result<Instant> {
        let young = || Some(self.beaten.get()).filter(|beaten| Instant::now().since(*beaten) < age);
        if let Some(beaten) = young() {
            return Ok(beaten);
        }
        let wanted = Instant::now();
        let mut last = self.turn.lock().await;
        if let Some(beaten) = young() {
            return Ok(beaten);
        }
        if let Some(failure) = last.as_ref().filter(|failure| failure.sent >= wanted) {
            return Err(shared(Arc::clone(&failure.error)));
        }
        let sent = Instant::now();
        let beaten = self.session.beat().await.map_err(Arc::new);
        if let Err(error) = &beaten {
            *last = Some(Failure { sent, error: Arc::clone(error) });
        }
        let beaten = beaten.map_err(shared)?;
        self.beaten.set(beaten);
        Ok(beaten)
    }

    /// Sends heartbeats while it is awaited. Ready when the session has ended.
    pub(super) async fn keep_alive(&self) {
        tokio::select! {
            () = self.ended() => {}
            () = self.beat_on() => {}
        }
    }

    async fn beat_on(&self) {
        let ttl = self.session.ttl().get();
        loop {
            clock::sleep_until(self.beaten.get() + ttl / 3).await;
            match self.beat_within(ttl / 3).await {
                Err(error) if error.kind() == ErrorKind::Lost => return,
                Err(_) => clock::sleep(rng::jitter(ttl / 30)).await,
                Ok(_) => {}
            }
        }
    }

    /// Removes now. If that fails or is cancelled, the clean-up task retries.
    pub(super) async fn remove(&self, what: What<S::Entry>) -> Result<bool> {
        self.left(what, Instant::now()).remove().await
    }

    /// A guard that schedules the removal for `due`.
    pub(super) fn left(&self, what: What<S::Entry>, due: Instant) -> Left<'_, S> {
        Left { live: self, what: Some(what), due }
    }

    /// Schedules a removal.
    pub(super) fn remove_at(&self, what: What<S::Entry>, due: Instant) {
        self.tell(Order::Remove(Chore { what, due }));
    }

    /// Cancels the owner's scheduled removals, even if this future is dropped after its first poll.
    pub(super) async fn spare(&self, owner: OwnerId) {
        let (certain, is_certain) = oneshot::channel();
        self.tell(Order::Spare(owner, certain));
        drop(is_certain.await);
    }

    fn tell(&self, order: Order<S::Entry>) {
        // Without the task, the session has ended.
        drop(self.orders.send(order));
    }
}
