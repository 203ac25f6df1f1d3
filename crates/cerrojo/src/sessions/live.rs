//! One open session: its heartbeats and its scheduled removals.

use std::{
    collections::HashMap,
    future,
    ops::Deref,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::future::maybe_done;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

use super::{
    Session, WEIGHT_MAX,
    cleanup::{CleanupTask, Command, LastHeartbeat, OwnerKey, Removal, Target, is_done},
    runtime::{self, SessionRuntime},
};
use crate::{
    Error, ErrorKind, Result,
    clock::{self, Instant},
    runtime::{backoff::Backoff, rng},
};

/// An open session. It is closed when its last user has gone, or after a TTL without a heartbeat.
#[derive(Debug)]
pub(super) struct LiveSession<S: Session> {
    pub(super) session: Arc<S>,
    heartbeat: Arc<LastHeartbeat>,
    /// Held while a heartbeat is sent. Contains the last failure.
    sending: Mutex<Option<FailedHeartbeat>>,
    commands: mpsc::UnboundedSender<Command<S::Entry>>,
    ended: CancellationToken,
    /// The total weight of the session's entries.
    weight: AtomicUsize,
    /// How many [`Reservation`]s there are.
    entries: AtomicUsize,
    /// Cancelled when the clean-up task has ended.
    closed: CancellationToken,
}

/// Room for one entry in a session. Its weight counts until this is dropped.
#[derive(Debug)]
pub(super) struct Reservation<S: Session> {
    live: Arc<LiveSession<S>>,
    weight: usize,
}

impl<S: Session> Reservation<S> {
    pub(super) fn session(&self) -> Arc<LiveSession<S>> {
        Arc::clone(&self.live)
    }
}

impl<S: Session> Deref for Reservation<S> {
    type Target = LiveSession<S>;

    fn deref(&self) -> &LiveSession<S> {
        &self.live
    }
}

impl<S: Session> Drop for Reservation<S> {
    fn drop(&mut self) {
        self.live.entries.fetch_sub(1, Ordering::AcqRel);
        self.live.weight.fetch_sub(self.weight, Ordering::AcqRel);
    }
}

/// A failed heartbeat. It also answers the callers that asked before it was sent.
#[derive(Debug)]
struct FailedHeartbeat {
    sent: Instant,
    error: Arc<Error>,
}

/// Copies an error for one of several callers.
pub(super) fn shared(error: Arc<Error>) -> Error {
    Error::new(error.kind(), error.to_string()).telling(error)
}

/// Schedules a removal when dropped, unless it is disarmed.
#[derive(Debug)]
pub(super) struct RemovalGuard<'a, S: Session> {
    live: &'a LiveSession<S>,
    target: Option<Target<S::Entry>>,
    was_sent: bool,
}

impl<S: Session> RemovalGuard<'_, S> {
    pub(super) fn disarm(mut self) {
        self.target = None;
    }

    /// Removes now. If that fails or is cancelled, the removal is scheduled.
    pub(super) async fn remove(mut self) -> Result<bool> {
        let Some(target) = &self.target else { return Ok(false) };
        self.was_sent = true;
        let removed = target.remove_from(&*self.live.session).await;
        if is_done(&removed) {
            self.target = None;
        }
        removed
    }
}

impl<S: Session> Drop for RemovalGuard<'_, S> {
    fn drop(&mut self) {
        if let Some(target) = self.target.take() {
            let (due, was_sent) = (Instant::now(), self.was_sent);
            self.live.send(Command::Remove(Removal { target, due, was_sent }));
        }
    }
}

/// How a move has ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum MoveEnd {
    /// The owner may rely on its entry for a TTL. Its removals are postponed and kept: they may be meant for a second entry.
    Done,
    /// There was nothing to move, so the removals keep their times.
    NotHeld,
    /// A withdrawal after one TTL replaces the removals.
    Unknown,
}

/// Suspends an owner's removals while its entry moves into a session, which may live long.
#[derive(Debug)]
pub(super) struct MoveGuard<'a, S: Session> {
    live: &'a LiveSession<S>,
    key: OwnerKey,
    end: MoveEnd,
}

impl<S: Session> MoveGuard<'_, S> {
    /// A guard that is only dropped ends as [`MoveEnd::Unknown`].
    pub(super) fn end(mut self, end: MoveEnd) {
        self.end = end;
    }
}

impl<S: Session> Drop for MoveGuard<'_, S> {
    fn drop(&mut self) {
        let (live, key) = (self.live, || self.key.clone());
        match self.end {
            MoveEnd::Done => live.postpone_removals(key()),
            MoveEnd::NotHeld => {}
            MoveEnd::Unknown => {
                live.send(Command::Cancel(key(), oneshot::channel().0));
                live.remove_at(Target::AllOf(key()), Instant::now() + live.session.ttl().get());
            }
        }
        live.send(Command::EndMove(key()));
    }
}

impl<S: Session> LiveSession<S> {
    /// `opened` is an instant before the session was opened.
    pub(super) fn start(
        session: S,
        opened: Instant,
        runtime: Option<&SessionRuntime>,
    ) -> Arc<Self> {
        let (session, ended) = (Arc::new(session), CancellationToken::new());
        let closed = CancellationToken::new();
        let heartbeat = Arc::new(LastHeartbeat(AtomicU64::new(opened.as_nanos())));
        let (commands, received) = mpsc::unbounded_channel();
        let cleanup = CleanupTask {
            session: Arc::clone(&session),
            heartbeat: Arc::clone(&heartbeat),
            received,
            removals: Vec::new(),
            moves: HashMap::new(),
            backoff: Backoff::default(),
        };
        // The guards also fire when the runtime ends.
        let (end, done) = (ended.clone().drop_guard(), closed.clone().drop_guard());
        runtime::spawn(runtime, async move {
            cleanup.run(end).await;
            drop(done);
        });
        let (sending, weight, entries) = Default::default();
        Arc::new(Self { session, heartbeat, sending, commands, ended, weight, entries, closed })
    }

    pub(super) fn reserve(self: &Arc<Self>, weight: usize) -> Reservation<S> {
        self.entries.fetch_add(1, Ordering::AcqRel);
        self.weight.fetch_add(weight, Ordering::AcqRel);
        Reservation { live: Arc::clone(self), weight }
    }

    pub(super) fn has_entries(&self) -> bool {
        self.entries.load(Ordering::Acquire) > 0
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
    pub(super) async fn recent_heartbeat(&self, spare: Duration) -> Result<Instant> {
        self.heartbeat_within(spare.max(self.session.ttl().get() / 20)).await
    }

    /// The results of a write, and of a heartbeat that shares its round trip. Unless `is_needed` says so of the first, the second is
    /// only the last heartbeat.
    ///
    /// A new one is sent if the last is older than a fortieth of the TTL. So it is still [recent](Self::recent_heartbeat) after a write of that length.
    pub(super) async fn with_heartbeat<T>(
        &self,
        write: impl Future<Output = Result<T>>,
        is_needed: fn(&T) -> bool,
    ) -> Result<(T, Result<Instant>)> {
        let mut heartbeat = pin!(maybe_done(self.heartbeat_within(self.session.ttl().get() / 40)));
        let beside = async {
            heartbeat.as_mut().await;
            future::pending().await
        };
        let written = tokio::select! {
            biased;
            written = write => written?,
            never = beside, if !self.session.counts_writes_as_heartbeats() => never,
        };
        if is_needed(&written) {
            heartbeat.as_mut().await;
        }
        Ok((written, heartbeat.take_output().unwrap_or_else(|| Ok(self.heartbeat.get()))))
    }

    /// The last heartbeat if it is younger than `age`, otherwise a new one.
    pub(super) async fn heartbeat_within(&self, age: Duration) -> Result<Instant> {
        let young = || {
            Some(self.heartbeat.get()).filter(|heartbeat| Instant::now().since(*heartbeat) < age)
        };
        if let Some(heartbeat) = young() {
            return Ok(heartbeat);
        }
        let wanted = Instant::now();
        let mut last = self.sending.lock().await;
        // A heartbeat that was sent meanwhile answers all who have waited for it.
        if let Some(heartbeat) = young().or(Some(self.heartbeat.get()).filter(|it| *it >= wanted)) {
            return Ok(heartbeat);
        }
        if let Some(failure) = last.as_ref().filter(|failure| failure.sent >= wanted) {
            return Err(shared(Arc::clone(&failure.error)));
        }
        let sent = Instant::now();
        let heartbeat = self.session.beat().await.map_err(Arc::new);
        if let Err(error) = &heartbeat {
            *last = Some(FailedHeartbeat { sent, error: Arc::clone(error) });
        }
        let heartbeat = heartbeat.map_err(shared)?;
        // Otherwise a lock could move in, and the close would free it.
        if !self.heartbeat.set(heartbeat) {
            let message = "the session was closed after a TTL without a heartbeat";
            return Err(Error::new(ErrorKind::Lost, message));
        }
        Ok(heartbeat)
    }

    /// Sends heartbeats while it is awaited. Ready when the session has ended.
    pub(super) async fn keep_alive(&self) {
        tokio::select! {
            () = self.ended() => {}
            () = self.send_heartbeats() => {}
        }
    }

    /// Sends a heartbeat after each third of the TTL. A failed one is retried after TTL/30, until the session ends.
    async fn send_heartbeats(&self) {
        let ttl = self.session.ttl().get();
        loop {
            clock::sleep_until(self.heartbeat.get() + ttl / 3).await;
            match self.heartbeat_within(ttl / 3).await {
                Err(error) if error.kind() == ErrorKind::Lost => return,
                Err(_) => clock::sleep(rng::jitter(ttl / 30)).await,
                Ok(_) => {}
            }
        }
    }

    /// Removes now. If that fails or is cancelled, the clean-up task retries.
    pub(super) async fn remove(&self, target: Target<S::Entry>) -> Result<bool> {
        self.removal_guard(target).remove().await
    }

    /// A guard whose removal is due at once.
    pub(super) fn removal_guard(&self, target: Target<S::Entry>) -> RemovalGuard<'_, S> {
        RemovalGuard { live: self, target: Some(target), was_sent: false }
    }

    /// Schedules a removal.
    pub(super) fn remove_at(&self, target: Target<S::Entry>, due: Instant) {
        self.send(Command::Remove(Removal { target, due, was_sent: false }));
    }

    /// Cancels the owner's scheduled removals, even if this future is dropped after its first poll. So the caller needs a guard,
    /// and takes care of those that are returned.
    pub(super) async fn cancel_removals(&self, key: OwnerKey) -> Vec<Removal<S::Entry>> {
        let (answer, cancelled) = oneshot::channel();
        self.send(Command::Cancel(key, answer));
        self.answer(cancelled).await.unwrap_or_default()
    }

    /// The owner relies on its entry for another TTL, whatever a failed move has scheduled.
    pub(super) fn postpone_removals(&self, key: OwnerKey) {
        self.send(Command::Reschedule(key, Instant::now() + self.session.ttl().get()));
    }

    /// The owner relies on no entry any more.
    pub(super) fn hasten_removals(&self, key: OwnerKey) {
        self.send(Command::Reschedule(key, Instant::now()));
    }

    fn send(&self, command: Command<S::Entry>) {
        // Without the task, the session has ended.
        drop(self.commands.send(command));
    }

    /// `None`: the task has ended. A command that is sent just then can stay in the channel.
    async fn answer<T>(&self, answer: oneshot::Receiver<T>) -> Option<T> {
        self.closed.run_until_cancelled(answer).await?.ok()
    }

    /// Ready when no removal of this owner is under way.
    pub(super) async fn move_guard(&self, key: OwnerKey) -> MoveGuard<'_, S> {
        let (answer, suspended) = oneshot::channel();
        self.send(Command::BeginMove(key.clone(), answer));
        let guard = MoveGuard { live: self, key, end: MoveEnd::Unknown };
        self.answer(suspended).await;
        guard
    }

    /// The result of a call in this session. `None`: the call failed and the session has ended.
    pub(super) fn unless_ended<T>(&self, result: Result<T>) -> Result<Option<T>> {
        if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::Lost) {
            self.end();
        }
        if result.is_err() && self.has_ended() { Ok(None) } else { result.map(Some) }
    }
}
