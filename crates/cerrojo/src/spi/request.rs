//! A request for a lock, as a backend receives it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::Either;

use super::Presence;
use crate::{Identity, LockName, OwnerId, Share, Ttl, clock::Deadline, runtime::flag::Flag};

/// How long a [kept place](Request::keeps_place) lasts at least, if no other request takes it.
pub const PLACE_KEPT: Duration = Duration::from_secs(2);

/// How long a request waits for a lock that someone else holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Not at all: one attempt.
    No,
    /// Until the deadline.
    Until(Deadline),
    /// Until granted or cancelled.
    Forever,
}

impl Wait {
    /// Whether waiting is over.
    #[must_use]
    pub fn is_over(&self) -> bool {
        match self {
            Self::No => true,
            Self::Until(deadline) => deadline.has_passed(),
            Self::Forever => false,
        }
    }

    /// The output of `work`, or `None` when waiting is over first.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `work`.
    pub async fn bound<F: Future>(&self, work: F) -> Option<F::Output> {
        match self {
            Self::No => None,
            Self::Until(deadline) => crate::clock::until(deadline.instant(), work).await.ok(),
            Self::Forever => Some(work.await),
        }
    }
}

impl From<Deadline> for Wait {
    fn from(deadline: Deadline) -> Self {
        Self::Until(deadline)
    }
}

/// The deadline that far from now.
impl From<Duration> for Wait {
    fn from(wait: Duration) -> Self {
        Self::Until(Deadline::after(wait))
    }
}

/// The processes that must have ended before a store may pass a lease on before its TTL ends.
///
/// Only a store that can prove an end (the local one) makes use of it; for all others the TTL decides.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum BoundTo {
    /// The process that acquires.
    #[default]
    ThisProcess,
    /// All of these processes and process groups, by their ids in this process's namespace.
    All {
        /// Process ids.
        processes: Vec<u32>,
        /// Process group ids.
        groups: Vec<u32>,
    },
    /// Nothing: only release and the TTL end it.
    Nothing,
}

/// One acquisition, as a backend sees it.
#[derive(Clone, Debug)]
pub struct Request {
    name: LockName,
    owner: OwnerId,
    ttl: Ttl,
    wait: Wait,
    share: Share,
    successors: u8,
    identity: Arc<Identity>,
    bound_to: BoundTo,
    is_delegated: bool,
    is_owner_shared: bool,
    may_have_place: bool,
    presence: Option<Presence>,
    signals: Arc<Signals>,
}

/// Shared by all clones of a request.
#[derive(Debug, Default)]
struct Signals {
    cancelled: Flag,
    keeps_place: AtomicBool,
    was_queued: AtomicBool,
}

/// Cancels a [`Request`].
#[derive(Clone, Debug)]
pub struct CancelHandle(Arc<Signals>);

impl Request {
    /// With the first holder, a lease has at most 64.
    pub(crate) const SUCCESSORS_MAX: u8 = 63;

    /// One attempt at `name`, by an owner that is new.
    #[must_use]
    pub fn new(name: LockName, ttl: Ttl) -> Self {
        Self::of(Arc::default(), (name, OwnerId::random()), ttl)
    }

    /// A new request with this identity.
    pub(crate) fn of(
        identity: Arc<Identity>,
        (name, owner): (LockName, OwnerId),
        ttl: Ttl,
    ) -> Self {
        Self {
            name,
            owner,
            ttl,
            wait: Wait::No,
            share: Share::Exclusive,
            successors: 0,
            identity,
            bound_to: BoundTo::default(),
            is_delegated: false,
            is_owner_shared: false,
            may_have_place: false,
            presence: None,
            signals: Arc::default(),
        }
    }

    /// Sets how long the request waits.
    #[must_use]
    pub fn with_wait(mut self, wait: impl Into<Wait>) -> Self {
        self.wait = wait.into();
        self
    }

    /// Asks for this share of the name.
    #[must_use]
    pub fn with_share(mut self, share: Share) -> Self {
        self.share = share;
        self
    }

    /// Sets the number of [successors](Request::successors), at most 63.
    #[must_use]
    pub fn with_successors(mut self, successors: u8) -> Self {
        self.set_successors(successors);
        self
    }

    pub(crate) fn set_successors(&mut self, successors: u8) {
        self.successors = successors.min(Self::SUCCESSORS_MAX);
    }

    /// Sets the owner: to retry after a lost reply, or to resume the owner's lease.
    #[must_use]
    pub fn with_owner(mut self, owner: OwnerId) -> Self {
        self.owner = owner;
        self
    }

    /// Sets the identity that other clients see.
    #[must_use]
    pub fn with_identity(mut self, identity: impl Into<Arc<Identity>>) -> Self {
        self.identity = identity.into();
        self
    }

    /// Binds the lease to these processes.
    #[must_use]
    pub fn with_bound_to(mut self, bound_to: BoundTo) -> Self {
        self.bound_to = bound_to;
        self
    }

    /// Makes the request for another process, which has to show that it is still there. A failure of the store then ends the
    /// request, and that process asks again.
    #[must_use]
    pub fn with_presence(mut self, presence: Presence) -> Self {
        self.presence = Some(presence);
        self
    }

    pub(crate) fn has_presence(&self) -> bool {
        self.presence.is_some()
    }

    /// Waits while the process that asks is away. False: the request is cancelled.
    pub(crate) async fn is_still_wanted(&self) -> bool {
        if let Some(presence) = &self.presence {
            tokio::select! {
                () = presence.until_there() => {}
                () = self.cancelled() => {}
            }
        }
        !self.is_cancelled()
    }

    /// A copy of the request with a new owner id. An owner id that was released never acquires again.
    #[must_use]
    pub(crate) fn with_new_owner(&self) -> Self {
        Self { owner: OwnerId::random(), ..self.clone() }
    }

    /// Marks the request as made for another process. Its lease is bound to no process.
    pub(crate) fn delegated(self) -> Self {
        Self { is_delegated: true, bound_to: BoundTo::Nothing, ..self }
    }

    pub(crate) fn is_delegated(&self) -> bool {
        self.is_delegated
    }

    /// `is_held`: whether the name has a holder, so that an earlier request of this owner may be in its queue.
    pub(crate) fn share_owner(&mut self, is_held: bool) {
        (self.is_owner_shared, self.may_have_place) = (true, is_held);
    }

    pub(crate) fn may_have_place(&self) -> bool {
        self.may_have_place
    }

    /// Whether another process may ask with the same owner at the same time. If so, leaving the queue must not end a lease of
    /// this owner: the other process may have been granted it.
    #[must_use]
    pub fn is_owner_shared(&self) -> bool {
        self.is_owner_shared
    }

    /// The name of the lock.
    #[must_use]
    pub fn name(&self) -> &LockName {
        &self.name
    }

    /// The owner that asks.
    #[must_use]
    pub fn owner(&self) -> OwnerId {
        self.owner
    }

    /// The TTL asked for; the store may grant another.
    #[must_use]
    pub fn ttl(&self) -> Ttl {
        self.ttl
    }

    /// What it asks for of the name. Exclusive, unless the backend [offers](super::Backend::offers) more.
    #[must_use]
    pub fn share(&self) -> Share {
        self.share
    }

    /// How many tasks of the same locker wait to have this lease [passed](super::Lease::pass) to them. A fenced store may reserve a token
    /// for each, or for fewer. It is 0 unless the request is exclusive.
    #[must_use]
    pub fn successors(&self) -> u8 {
        self.successors
    }

    /// How long to wait.
    #[must_use]
    pub fn wait(&self) -> &Wait {
        &self.wait
    }

    /// The identity that other clients see.
    #[must_use]
    pub fn identity(&self) -> &Arc<Identity> {
        &self.identity
    }

    /// The processes that must have ended before a store may pass a lease on before its TTL ends.
    #[must_use]
    pub fn bound_to(&self) -> &BoundTo {
        &self.bound_to
    }

    /// Ready once the request is cancelled. The backend then leaves the queue, and returns a refusal or a lease, which the keeper
    /// releases.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn cancelled(&self) {
        self.signals.cancelled.wait().await;
    }

    /// Whether the request is cancelled.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.signals.cancelled.is_set()
    }

    /// Whether the request is cancelled, and another one of its owner may go on with the wait, also in another process. The backend
    /// then makes no last attempt, and leaves the place in the queue for [`PLACE_KEPT`] or until it ends by itself.
    #[must_use]
    pub fn keeps_place(&self) -> bool {
        self.signals.keeps_place.load(Ordering::Acquire)
    }

    /// Whether the caller still waits: the wait is not over, and the request is not cancelled.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        !self.wait.is_over() && !self.is_cancelled()
    }

    /// The output of `work`, or `None` when the wait is over or the request is cancelled first.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `work`.
    pub fn while_waiting<F: Future>(&self, work: F) -> impl Future<Output = Option<F::Output>> {
        // Boxed: thousands may wait, and each nested future would store the work again.
        let work = Box::pin(work);
        async {
            tokio::select! {
                output = self.wait.bound(work) => output,
                () = self.cancelled() => None,
            }
        }
    }

    /// [`Request::while_waiting`] after the store has answered "not yet". That answer ends an outage: a later error gets the whole
    /// [`outage_patience`](crate::Options::outage_patience) again. With a [`Presence`], it also waits for a sign of life.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `work`.
    pub fn while_queued<F: Future>(&self, work: F) -> impl Future<Output = Option<F::Output>> {
        self.signals.was_queued.store(true, Ordering::Relaxed);
        match &self.presence {
            None => Either::Left(self.while_waiting(work)),
            Some(presence) => Either::Right(Box::pin(self.while_present(presence, Box::pin(work)))),
        }
    }

    async fn while_present<F: Future>(&self, presence: &Presence, work: F) -> Option<F::Output> {
        let output = self.while_waiting(presence.confirm_after(work)).await;
        if output.is_none() && !presence.is_there() && !self.is_cancelled() {
            self.cancel_handle().cancel_keeping_place();
        }
        output
    }

    /// Whether the request was queued since this was last asked.
    pub(crate) fn take_was_queued(&self) -> bool {
        self.signals.was_queued.swap(false, Ordering::Relaxed)
    }

    /// A handle that cancels this request.
    #[must_use]
    pub fn cancel_handle(&self) -> CancelHandle {
        CancelHandle(Arc::clone(&self.signals))
    }
}

impl CancelHandle {
    /// Cancels the request.
    pub fn cancel(&self) {
        self.0.cancelled.set();
    }

    /// Cancels the request, and [keeps its place](Request::keeps_place) for the next request of its owner.
    pub fn cancel_keeping_place(&self) {
        self.0.keeps_place.store(true, Ordering::Release);
        self.cancel();
    }
}
