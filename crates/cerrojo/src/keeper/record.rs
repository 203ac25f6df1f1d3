//! The record of a held lease, which its guard and the keeper share.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker},
};

use tokio::{runtime, sync::oneshot};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{
    calls::Cause,
    own_releases::Releasing,
    queue::HeldTurn,
    schedule::{Due, Ticket},
    shared::Shared,
    shutdown::Candidate,
    status::Published,
};
use crate::{
    LeaseState, LockName, Result, Ttl,
    clock::Instant,
    runtime::{backoff::Backoff, process::Process},
    spi::BoxLease,
};

/// The shared state of one lease. A task takes the lease out of the slot to use it, so a lease has one call at a time.
pub(super) struct LeaseRecord {
    pub(super) shared: Arc<Shared>,
    pub(super) published: Arc<Published>,
    /// The TTL that was asked for.
    pub(super) ttl: Ttl,
    /// The runtime whose keeper renews the lease.
    pub(super) runtime: runtime::Id,
    /// A forked child makes no call for the lease.
    pub(super) process: Process,
    pub(super) slot: Mutex<Slot>,
    /// `None` once the lease is lost, or the shutdown thread has it.
    pub(super) candidate: Mutex<Option<Candidate>>,
}

/// Where the lease is.
pub(super) enum Slot {
    /// In the slot, until it is due or the guard ends.
    Parked(Kept),
    /// With the keeper, which receives messages here.
    InUse { message: Option<Message>, waker: Option<Waker> },
    /// The keeper has ended with its runtime. The guard gives the lease back.
    Orphaned,
    /// The guard or the lease has ended.
    Ended,
}

/// A message for the keeper while it uses the lease.
pub(super) enum Message {
    /// The lease is due.
    Due(Ticket),
    EndRequest(EndRequest),
}

/// A guard's request to end its hold.
#[derive(Debug, Default)]
pub(super) struct EndRequest {
    /// `None` for a dropped guard.
    reply: Option<oneshot::Sender<Result<()>>>,
    _listed: Option<Releasing>,
}

impl EndRequest {
    pub(super) fn new(listed: Releasing, reply: Option<oneshot::Sender<Result<()>>>) -> Self {
        Self { reply, _listed: Some(listed) }
    }

    /// False for a guard that was only dropped.
    pub(super) fn is_explicit(&self) -> bool {
        self.reply.is_some()
    }

    pub(super) fn answer(self, result: Result<()>) {
        if let Some(reply) = self.reply {
            // The caller may have gone.
            drop(reply.send(result));
        }
    }
}

/// A lease with the keeper's state for it.
pub(super) struct Kept {
    pub(super) lease: BoxLease,
    pub(super) granted_at: Instant,
    pub(super) renew_at: Instant,
    pub(super) backoff: Backoff,
    pub(super) others: Others,
    pub(super) due: Option<Due>,
    /// Kept until the lease is released. Then the next task of this locker asks the store.
    pub(super) _turn: Option<HeldTurn>,
    /// Keeps `Locker::close` waiting.
    pub(super) _open: TaskTrackerToken,
}

/// What the keeper knows of renewals by other processes that have the owner id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Others {
    /// It does not look. A release ends the lease for all.
    Ignored,
    /// It looks before each of its own renewals, which would hide theirs, and has seen none.
    Absent,
    /// One may rely on the lease, so a release only detaches it.
    Seen,
}

/// A lease that cannot be parked, since its guard has ended.
pub(super) type Refused = Box<(Kept, EndRequest)>;

impl LeaseRecord {
    pub(super) fn name(&self) -> &LockName {
        &self.published.name
    }

    pub(super) fn slot(&self) -> MutexGuard<'_, Slot> {
        self.slot.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Puts the lease into the slot until `at`. Returns the lease instead if the guard has ended meanwhile.
    pub(super) fn park(self: &Arc<Self>, mut kept: Kept, at: Instant) -> Result<(), Refused> {
        let mut slot = self.slot();
        match std::mem::replace(&mut *slot, Slot::Ended) {
            Slot::InUse { message: Some(Message::EndRequest(end_request)), .. } => {
                Err(Box::new((kept, end_request)))
            }
            _ => {
                kept.due = self.shared.schedule.add(self.runtime, at, Arc::clone(self) as _);
                *slot = Slot::Parked(kept);
                Ok(())
            }
        }
    }

    /// Schedules [`Message::Due`] for `at`. The keeper goes on using the lease meanwhile.
    pub(super) fn wake_at(self: &Arc<Self>, kept: &mut Kept, at: Instant) {
        kept.due = self.shared.schedule.add(self.runtime, at, Arc::clone(self) as _);
    }

    /// Takes the lease off the schedule.
    pub(super) fn unschedule(&self, kept: &mut Kept) {
        if let Some(due) = kept.due.take() {
            self.shared.schedule.remove(self.runtime, due);
        }
    }

    /// The next message.
    pub(super) async fn message(&self) -> Message {
        self.receive(|_| true).await
    }

    /// Waits for the end of the guard.
    pub(super) async fn end_request(&self) -> EndRequest {
        match self.receive(|message| matches!(message, Message::EndRequest(_))).await {
            Message::EndRequest(end_request) => end_request,
            Message::Due(_) => EndRequest::default(),
        }
    }

    async fn receive(&self, is_wanted: impl Fn(&Message) -> bool + Send) -> Message {
        std::future::poll_fn(|context| {
            let mut slot = self.slot();
            let Slot::InUse { message, waker } = &mut *slot else { return Poll::Pending };
            match message.take() {
                Some(received) if is_wanted(&received) => {
                    if matches!(received, Message::EndRequest(_)) {
                        *slot = Slot::Ended;
                    }
                    Poll::Ready(received)
                }
                _ => {
                    *waker = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }

    /// The lease has gone: nothing is left for the guard to end.
    pub(super) fn mark_ended(&self) {
        *self.slot() = Slot::Ended;
    }

    /// The keeper ends with its runtime. True: the keeper must release the lease. False: the guard lives, and will release it.
    pub(super) fn on_keeper_exit(&self) -> bool {
        let mut slot = self.slot();
        let is_left = match &*slot {
            Slot::InUse { message, .. } => matches!(message, Some(Message::EndRequest(_))),
            _ => true,
        };
        if !is_left {
            *slot = Slot::Orphaned;
        }
        is_left
    }

    pub(super) fn take_candidate(&self) -> Option<Candidate> {
        self.candidate.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    pub(super) fn token_of(&self, lease: &BoxLease) -> Option<u64> {
        lease.grant().map(|grant| grant.number.get())
    }

    pub(super) fn declare_lost(&self, lease: &BoxLease, cause: Cause) {
        // Lost already if the validity is over.
        let _ = self.published.change(|status| status.state = LeaseState::Lost);
        drop(self.take_candidate());
        let token = self.token_of(lease);
        tell!(warn, lock = self.name().as_str(), token, cause = cause.as_str(), "lost");
        self.shared.meters.lost(self.name(), cause.as_str());
    }

    pub(super) fn count_hold(&self, kept: &Kept, now: Instant) {
        self.shared.meters.hold(self.name(), now.since(kept.granted_at));
    }
}
