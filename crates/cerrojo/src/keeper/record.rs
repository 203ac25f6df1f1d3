//! The record of a held lease, which its guard and the keeper share. Every change of a lease's state is in this file.
//!
//! A lease has two states. Its [`LeaseState`] is what the user reads: held, at risk, lost or released. A lease is also lost, without any
//! change here, when its validity ends. Its [`Location`] says which task may call the store for it:
//!
//! | From | To | When | Method |
//! |---|---|---|---|
//! | in use | parked | it was granted or renewed | `park` |
//! | parked | in use | a renewal is due | `take_for_renewal` |
//! | parked, orphaned | ended | the guard ends | `take_to_end`, `take_to_end_if`, `request_end` |
//! | in use | ended | the keeper hears that the guard has ended; the validity of a lost lease ends | `receive`, `park`; `mark_ended` |
//! | parked; in use | orphaned | the keeper's runtime ends | `orphan_if_parked`; `on_keeper_exit` |

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError},
    task::{Poll, Waker},
};

use tokio::{runtime, sync::oneshot};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{
    calls::{Cause, lost_error},
    queue::HeldSlot,
    schedule::{Due, Ticket},
    series::Series,
    shared::{Releasing, Shared},
    shutdown::Candidate,
    status::Published,
};
use crate::{
    Error, LeaseState, LockName, LostSignal, Result, Share, Ttl,
    clock::Instant,
    runtime::{backoff::Backoff, process::Process, scheduling::evict_lifo_slot},
    spi::BoxLease,
};

/// The shared state of one lease. A task takes the lease out of the record to use it, so a lease has one call at a time.
pub(super) struct LeaseRecord {
    pub(super) shared: Arc<Shared>,
    pub(super) published: Arc<Published>,
    /// The TTL that was asked for.
    pub(super) ttl: Ttl,
    /// The runtime whose keeper renews the lease.
    pub(super) runtime: runtime::Id,
    /// A forked child makes no call for the lease.
    pub(super) process: Process,
    /// The state of [`Kept::others`] at the start. It outlives the lease, which goes with its runtime.
    pub(super) others: Others,
    location: Mutex<Location>,
    /// `None` once the lease is lost, or the shutdown thread has it.
    candidate: Mutex<Option<Candidate>>,
}

/// Where the lease is.
enum Location {
    /// In the record, until it is due or the guard ends.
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
    pub(super) slot: Option<HeldSlot>,
    /// For a lease that may be passed on.
    pub(super) series: Option<Box<Series>>,
    /// Keeps `Locker::close` waiting.
    pub(super) open: TaskTrackerToken,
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

/// What is left to do after a guard has asked for the end of its hold.
pub(super) enum Handover {
    /// The lease was parked. The caller must start the work that ends it.
    Taken(Kept, EndRequest),
    /// The keeper's runtime has ended. The caller must pass the lease to the shutdown thread.
    Orphaned(EndRequest),
    /// Nothing: the task that uses the lease has the request, or the lease had ended already.
    Done,
}

impl LeaseRecord {
    /// The record of a new lease, which counts as in use until it is parked.
    pub(super) fn new(
        shared: &Arc<Shared>,
        published: Arc<Published>,
        ttl: Ttl,
        (runtime, process): (runtime::Id, Process),
        others: Others,
    ) -> Self {
        let location = Mutex::new(Location::InUse { message: None, waker: None });
        let candidate = Mutex::new(Some(shared.rescue.candidate()));
        let shared = Arc::clone(shared);
        Self { shared, published, ttl, runtime, process, others, location, candidate }
    }

    pub(super) fn name(&self) -> &LockName {
        &self.published.name
    }

    pub(super) fn token_of(&self, lease: &BoxLease) -> Option<u64> {
        lease.grant().map(|grant| grant.number.get())
    }

    pub(super) fn count_hold(&self, kept: &Kept, now: Instant) {
        self.shared.meters.hold(self.name(), now.since(kept.granted_at));
    }

    pub(super) fn take_candidate(&self) -> Option<Candidate> {
        self.candidate.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// The changes of the lease's [`Location`].
impl LeaseRecord {
    fn location(&self) -> MutexGuard<'_, Location> {
        self.location.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Puts the lease into the record until `at`. Returns the lease instead if the guard has ended meanwhile.
    pub(super) fn park(self: &Arc<Self>, mut kept: Kept, at: Instant) -> Result<(), Refused> {
        let mut location = self.location();
        match std::mem::replace(&mut *location, Location::Ended) {
            Location::InUse { message: Some(Message::EndRequest(end_request)), .. } => {
                Err(Box::new((kept, end_request)))
            }
            _ => {
                kept.due = self.shared.schedule.add(self.runtime, at, Arc::clone(self) as _);
                *location = Location::Parked(kept);
                Ok(())
            }
        }
    }

    /// Takes a parked lease that is due. If a task is using the lease, that task is told instead.
    pub(super) fn take_for_renewal(&self, ticket: Ticket) -> Option<(Kept, Ticket)> {
        let mut location = self.location();
        match std::mem::replace(&mut *location, Location::Ended) {
            Location::Parked(kept) => {
                *location = Location::InUse { message: None, waker: None };
                return Some((kept, ticket));
            }
            Location::InUse { message, waker } => {
                let message = message.or(Some(Message::Due(ticket)));
                *location = Location::InUse { message, waker: None };
                drop(location);
                if let Some(waker) = waker {
                    waker.wake();
                }
            }
            other => *location = other,
        }
        None
    }

    /// Takes a parked lease for good, so that the guard's own task can end it.
    pub(super) fn take_to_end(&self) -> Option<Kept> {
        self.take_to_end_if(|_| Some(())).map(|(kept, ())| kept)
    }

    /// As [`LeaseRecord::take_to_end`], but the lease stays if `decide` returns nothing.
    pub(super) fn take_to_end_if<T>(
        &self,
        decide: impl FnOnce(&mut Kept) -> Option<T>,
    ) -> Option<(Kept, T)> {
        let mut location = self.location();
        let Location::Parked(kept) = &mut *location else { return None };
        let decision = decide(kept)?;
        match std::mem::replace(&mut *location, Location::Ended) {
            Location::Parked(kept) => Some((kept, decision)),
            _ => None,
        }
    }

    /// The guard has ended, and leaves the end of the lease to another task.
    pub(super) fn request_end(&self, end_request: EndRequest) -> Handover {
        let mut location = self.location();
        match std::mem::replace(&mut *location, Location::Ended) {
            Location::Parked(kept) => return Handover::Taken(kept, end_request),
            Location::Orphaned => return Handover::Orphaned(end_request),
            Location::InUse { waker, .. } => {
                *location = Location::InUse {
                    message: Some(Message::EndRequest(end_request)),
                    waker: None,
                };
                drop(location);
                if let Some(waker) = waker {
                    waker.wake();
                    evict_lifo_slot();
                }
            }
            Location::Ended => {
                drop(location);
                end_request.answer(Err(lost_error(self.name())));
            }
        }
        Handover::Done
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
            let mut location = self.location();
            let Location::InUse { message, waker } = &mut *location else { return Poll::Pending };
            match message.take() {
                Some(received) if is_wanted(&received) => {
                    if matches!(received, Message::EndRequest(_)) {
                        *location = Location::Ended;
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
        *self.location() = Location::Ended;
    }

    /// The keeper ends with its runtime. True: the keeper must release the lease. False: the guard lives, and will release it.
    pub(super) fn on_keeper_exit(&self) -> bool {
        let mut location = self.location();
        let is_left = match &*location {
            Location::InUse { message, .. } => matches!(message, Some(Message::EndRequest(_))),
            _ => true,
        };
        if !is_left {
            *location = Location::Orphaned;
        }
        is_left
    }

    /// The keeper's runtime has ended, so from now on the guard must release the lease. The next task may ask the store at once.
    pub(super) fn orphan_if_parked(&self) {
        // If the lease is just being parked on a runtime that is ending, the guard finds that out by itself.
        let mut location = match self.location.try_lock() {
            Err(TryLockError::WouldBlock) => return,
            Err(TryLockError::Poisoned(location)) => location.into_inner(),
            Ok(location) => location,
        };
        if matches!(*location, Location::Parked(_)) {
            let parked = std::mem::replace(&mut *location, Location::Orphaned);
            drop(location);
            drop(parked);
        }
    }
}

/// The changes of the [`LeaseState`] that guards read.
impl LeaseRecord {
    /// Moves the end of the validity. False if the old validity is over: the user may have seen the loss, and a loss is final.
    pub(super) fn publish_renewal(&self, lease: &BoxLease) -> bool {
        let (until, ttl) = (self.shared.validity(lease).until, lease.ttl());
        // Anyone who knows the owner id may have downgraded it.
        if lease.share() == Share::Shared && self.published.read().share.is_exclusive() {
            self.shared.become_reader(&LostSignal::new(Arc::clone(&self.published)));
        }
        self.published.change(|status| {
            status.state = LeaseState::Held;
            status.valid_until = until;
            status.ttl = ttl;
            status.renewals += 1;
        })
    }

    /// A renewal has failed with an unknown outcome.
    pub(super) fn publish_risk(&self, lease: &BoxLease, error: &Error) {
        self.trace_risk(lease, error);
        self.shared.meters.renewal_failed(self.name());
        let mut before = LeaseState::AtRisk;
        self.published.change(|status| {
            before = std::mem::replace(&mut status.state, LeaseState::AtRisk);
        });
        if before == LeaseState::Held {
            self.shared.meters.at_risk(self.name());
        }
    }

    /// Warns only when most of the validity has gone. Otherwise each cron job would send a mail at each restart of the store.
    fn trace_risk(&self, lease: &BoxLease, error: &Error) {
        let (lock, token) = (self.name(), self.token_of(lease));
        let until = self.shared.validity(lease).until;
        if until.remaining() > lease.certain_for() / 3 {
            tell!(info, lock = lock.as_str(), token, %error, "a renewal failed; trying again");
        } else {
            tell!(warn, lock = lock.as_str(), token, %error, "renewals fail; trying again until the validity ends");
        }
    }

    /// Publishes the loss, logs it and counts it.
    pub(super) fn declare_lost(&self, lease: &BoxLease, cause: Cause) {
        self.publish_loss();
        drop(self.take_candidate());
        let token = self.token_of(lease);
        tell!(warn, lock = self.name().as_str(), token, cause = cause.as_str(), "lost");
        self.shared.meters.lost(self.name(), cause.as_str());
    }

    pub(super) fn publish_loss(&self) {
        self.published.change(|status| status.state = LeaseState::Lost);
    }

    /// Called before the store is asked to release. Returns whether the lease was still valid, and the time of that check.
    pub(super) fn publish_release(&self) -> (bool, Instant) {
        self.published.change_at(|status| status.state = LeaseState::Released)
    }
}
