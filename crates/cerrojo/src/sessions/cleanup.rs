//! The task that removes a session's leftover entries, and closes the session.

use std::{
    collections::HashMap,
    mem,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use futures_util::future::join_all;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::DropGuard;

use super::Session;
use crate::{
    ErrorKind, LockName, OwnerId, Result,
    clock::{self, Instant},
    runtime::backoff::{Backoff, Pauses},
    spi::Request,
};

/// The pauses between attempts to remove an entry. A failed removal is retried until the session ends.
const PAUSES: Pauses = Pauses::millis(50, 1_000);

/// How many removals are sent together.
const REMOVALS_MAX: usize = 256;

/// The start of the current TTL, and whether the session was given up for its silence.
#[derive(Debug)]
pub(super) struct LastHeartbeat(pub(super) AtomicU64);

/// The bit for a session that was given up. No instant has it, so no heartbeat clears it.
const GIVEN_UP: u64 = 1 << 63;

impl LastHeartbeat {
    pub(super) fn get(&self) -> Instant {
        Instant::from_nanos(self.0.load(Ordering::Acquire) & !GIVEN_UP)
    }

    /// Records a heartbeat. False: the session was given up, and is closed although the store has taken the heartbeat.
    pub(super) fn set(&self, instant: Instant) -> bool {
        self.0.fetch_max(instant.as_nanos(), Ordering::AcqRel) & GIVEN_UP == 0
    }

    /// Marks the session as given up. False: there has been a heartbeat since `last`.
    fn give_up(&self, last: Instant) -> bool {
        let (last, order) = (last.as_nanos(), Ordering::AcqRel);
        self.0.compare_exchange(last, last | GIVEN_UP, order, Ordering::Acquire).is_ok()
    }
}

/// A scheduled removal.
#[derive(Debug)]
pub(super) struct Removal<E> {
    pub(super) target: Target<E>,
    pub(super) due: Instant,
    /// Whether an attempt has failed or was cancelled. It may still arrive.
    pub(super) was_sent: bool,
}

/// An owner and its lock. A client that uses one id for two locks must not cancel the removals of the other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct OwnerKey {
    owner: OwnerId,
    name: LockName,
}

impl OwnerKey {
    pub(super) fn new(name: &LockName, owner: OwnerId) -> Self {
        Self { owner, name: name.clone() }
    }

    pub(super) fn of(request: &Request) -> Self {
        Self::new(request.name(), request.owner())
    }
}

/// A message to the clean-up task.
#[derive(Debug)]
pub(super) enum Command<E> {
    Remove(Removal<E>),
    /// Cancels this owner's removals, and returns them.
    Cancel(OwnerKey, oneshot::Sender<Vec<Removal<E>>>),
    /// This owner's removals are now due at this instant.
    Reschedule(OwnerKey, Instant),
    /// None of this owner's removals is sent from the answer until the move has ended.
    BeginMove(OwnerKey, oneshot::Sender<()>),
    /// Follows each `BeginMove`.
    EndMove(OwnerKey),
}

/// The entries to remove.
#[derive(Debug)]
pub(super) enum Target<E> {
    /// This entry of the owner's.
    Entry(OwnerKey, E),
    /// All entries that the owner has, or may still get.
    AllOf(OwnerKey),
}

impl<E> Target<E> {
    fn key(&self) -> &OwnerKey {
        let (Self::Entry(key, _) | Self::AllOf(key)) = self;
        key
    }

    pub(super) async fn remove_from<S: Session<Entry = E>>(&self, session: &S) -> Result<bool> {
        match self {
            Self::Entry(_, entry) => session.leave(entry).await,
            Self::AllOf(OwnerKey { owner, name }) => session.withdraw(name, *owner).await,
        }
    }
}

/// Whether the entry or its session has gone.
pub(super) fn is_done(removed: &Result<bool>) -> bool {
    removed.as_ref().map_or_else(|error| error.kind() == ErrorKind::Lost, |_| true)
}

/// Whether a removal has found its entry. A session that has ended has none, but the entry may have moved to another one before.
pub(super) fn false_if_ended(removed: Result<bool>) -> Result<bool> {
    match removed {
        Err(error) if error.kind() == ErrorKind::Lost => Ok(false),
        removed => removed,
    }
}

/// Runs the scheduled removals of a session, and closes it.
pub(super) struct CleanupTask<S: Session> {
    pub(super) session: Arc<S>,
    pub(super) heartbeat: Arc<LastHeartbeat>,
    pub(super) received: mpsc::UnboundedReceiver<Command<S::Entry>>,
    pub(super) removals: Vec<Removal<S::Entry>>,
    /// How many moves into this session are under way, for each owner that has one.
    pub(super) moves: HashMap<OwnerKey, usize>,
    pub(super) backoff: Backoff,
}

impl<S: Session> CleanupTask<S> {
    pub(super) async fn run(mut self, end: DropGuard) {
        let session = Arc::clone(&self.session);
        tokio::select! {
            () = session.ended() => {}
            () = self.work() => {
                // New users must see the end before the store passes the session's locks on.
                drop(end);
                // Callers must not wait for the answer to a command until the store has closed the session.
                drop(self);
                session.close().await;
            }
        }
    }

    /// Runs until the session has neither users nor removals, or has had no heartbeat for a TTL.
    async fn work(&mut self) {
        let mut is_in_use = true;
        while is_in_use || !self.removals.is_empty() {
            let last = self.heartbeat.get();
            let silent = last + self.session.ttl().get();
            if Instant::now() >= silent && self.heartbeat.give_up(last) {
                return;
            }
            let allowed =
                self.removals.iter().filter(|it| !self.moves.contains_key(it.target.key()));
            let due = allowed.map(|removal| removal.due).min().unwrap_or(silent);
            tokio::select! {
                // Commands go before removals that are due.
                biased;
                command = self.received.recv(), if is_in_use => match command {
                    Some(command) => self.apply(command),
                    None => is_in_use = false,
                },
                () = clock::sleep_until(due.min(silent)) => self.remove_due().await,
            }
        }
    }

    fn apply(&mut self, command: Command<S::Entry>) {
        match command {
            Command::Remove(removal) => self.removals.push(removal),
            Command::Cancel(key, answer) => {
                let cancelled = self.removals.extract_if(.., |it| *it.target.key() == key);
                // The caller may have gone.
                drop(answer.send(cancelled.collect()));
            }
            Command::Reschedule(key, due) => {
                let own = self.removals.iter_mut().filter(|it| *it.target.key() == key);
                own.for_each(|removal| removal.due = due);
            }
            Command::BeginMove(key, answer) => {
                *self.moves.entry(key).or_default() += 1;
                // The caller may have gone.
                let _ = answer.send(());
            }
            Command::EndMove(key) => {
                if let Some(count @ 2..) = self.moves.remove(&key) {
                    self.moves.insert(key, count - 1);
                }
            }
        }
    }

    /// One round of removals. It is short, because a request that cancels its owner's removals waits for it. A withdrawal may read
    /// a whole queue, so a round has only one.
    async fn remove_due(&mut self) {
        let (now, session, mut may_withdraw) = (Instant::now(), &*self.session, true);
        let is_next = |Removal { target, due, .. }: &mut Removal<_>| {
            *due <= now
                && !self.moves.contains_key(target.key())
                && (matches!(target, Target::Entry(..)) || mem::take(&mut may_withdraw))
        };
        let due = self.removals.extract_if(.., is_next).take(REMOVALS_MAX);
        let tries = due.map(|Removal { target, .. }| async move {
            (!is_done(&target.remove_from(session).await)).then_some(target)
        });
        let failed: Vec<_> = join_all(tries).await.into_iter().flatten().collect();
        if failed.is_empty() {
            self.backoff = Backoff::default();
            return;
        }
        let due = Instant::now() + self.backoff.next(PAUSES);
        let again = |target| Removal { target, due, was_sent: true };
        self.removals.extend(failed.into_iter().map(again));
    }
}
