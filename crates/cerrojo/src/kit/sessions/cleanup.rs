//! The task that removes a session's leftover entries, and closes the session.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::DropGuard;

use super::Session;
use crate::{
    ErrorKind, LockName, OwnerId, Result,
    clock::{self, Instant},
    runtime::backoff::{Backoff, Pauses},
};

/// The pause between attempts to remove an entry.
const PAUSES: Pauses = Pauses::millis(50, 1_000);

/// The start of the current TTL.
#[derive(Debug)]
pub(super) struct Beaten(pub(super) AtomicU64);

impl Beaten {
    pub(super) fn get(&self) -> Instant {
        Instant::from_nanos(self.0.load(Ordering::Acquire))
    }

    pub(super) fn set(&self, instant: Instant) {
        self.0.fetch_max(instant.as_nanos(), Ordering::AcqRel);
    }
}

/// A scheduled removal.
#[derive(Debug)]
pub(super) struct Chore<E> {
    pub(super) what: What<E>,
    pub(super) due: Instant,
}

/// A message to the clean-up task.
#[derive(Debug)]
pub(super) enum Order<E> {
    Remove(Chore<E>),
    /// Cancels this owner's removals, and confirms it.
    Spare(OwnerId, oneshot::Sender<()>),
}

/// The entries to remove.
#[derive(Debug)]
pub(super) enum What<E> {
    /// This entry of the owner's.
    Entry(OwnerId, E),
    /// All entries that the owner has, or may still get.
    AllOf(OwnerId, LockName),
}

impl<E> What<E> {
    fn owner(&self) -> OwnerId {
        let (Self::Entry(owner, _) | Self::AllOf(owner, _)) = self;
        *owner
    }

    pub(super) async fn remove_from<S: Session<Entry = E>>(&self, session: &S) -> Result<bool> {
        match self {
            Self::Entry(_, entry) => session.leave(entry).await,
            Self::AllOf(owner, name) => session.withdraw(name, *owner).await,
        }
    }
}

/// Whether the entry or its session has gone.
pub(super) fn is_done(removed: &Result<bool>) -> bool {
    removed.as_ref().map_or_else(|error| error.kind() == ErrorKind::Lost, |_| true)
}

/// Runs the scheduled removals of a session, and closes it.
pub(super) struct Attendant<S: Session> {
    pub(super) session: Arc<S>,
    pub(super) beaten: Arc<Beaten>,
    pub(super) told: mpsc::UnboundedReceiver<Order<S::Entry>>,
    pub(super) left: Vec<Chore<S::Entry>>,
    pub(super) backoff: Backoff,
}

impl<S: Session> Attendant<S> {
    pub(super) async fn attend(mut self, end: DropGuard) {
        let session = Arc::clone(&self.session);
        tokio::select! {
            () = session.ended() => {}
            () = self.work() => {
                // New users must see the end before the store passes the session's locks on.
                drop(end);
                session.close().await;
            }
        }
    }

    /// Runs until the session has neither users nor removals, or has had no heartbeat for a TTL.
    async fn work(&mut self) {
        let mut is_in_use = true;
        while is_in_use || !self.left.is_empty() {
            let silent = self.beaten.get() + self.session.ttl().get();
            if Instant::now() >= silent {
                return;
            }
            let due = self.left.iter().map(|chore| chore.due).min().unwrap_or(silent);
            tokio::select! {
                // Commands go before removals that are due.
                biased;
                order = self.told.recv(), if is_in_use => match order {
                    Some(order) => self.obey(order),
                    None => is_in_use = false,
                },
                () = clock::sleep_until(due.min(silent)) => self.remove_due().await,
            }
        }
    }

    fn obey(&mut self, order: Order<S::Entry>) {
        match order {
            Order::Remove(chore) => self.left.push(chore),
            Order::Spare(owner, certain) => {
                self.left.retain(|chore| chore.what.owner() != owner);
                // Whoever asked may have gone.
                let _ = certain.send(());
            }
        }
    }

    /// Stops at the first failure: the store cannot be reached.
    async fn remove_due(&mut self) {
        let now = Instant::now();
        while let Some(at) = self.left.iter().position(|chore| chore.due <= now) {
            let mut chore = self.left.swap_remove(at);
            if is_done(&chore.what.remove_from(&*self.session).await) {
                self.backoff = Backoff::default();
                continue;
            }
            chore.due = Instant::now() + self.backoff.next(PAUSES);
            self.left.push(chore);
            return;
        }
    }
}
