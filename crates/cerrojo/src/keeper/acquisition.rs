//! From a request to a lease, or to an error that names the reason of the refusal.
//!
//! [`Acquisition::begin`] runs [`obtain`], which calls the backend in [`acquire`]. A lease then goes to `start_hold`.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{runtime::Handle, sync::oneshot};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{
    calls::{attempt_limit, is_known, no_answer, wait_for_retry},
    hold::{Hold, Origin, start_hold},
    inline_task::InlineTask,
    queue::QueueSlot,
    record::Others,
    release::Cleanup,
    series::{Series, SwapAnswer},
    shared::{Of, OwnReleases, Shared},
    shutdown::Step,
};
use crate::{
    Error, ErrorKind, HolderInfo, LockName, OwnerId, Result, Share, WaiterInfo,
    clock::{self, Instant},
    runtime::{
        backoff::{Backoff, Pauses},
        process::{Process, spawn_confined},
        scheduling::evict_lifo_slot,
    },
    spi::{
        Acquired, Admission, ArcBackend, BoxLease, CALL_LIMIT, CancelHandle, Load, Refusal,
        Request, Wait, blocking_waiter, terms::unconfirmed,
    },
};

/// The pauses between attempts to acquire from a store that fails.
const OUTAGE_PAUSES: Pauses = Pauses::millis(20, 1_000);

/// How many grants may come too late before the acquisition fails, and how often each is renewed before it counts as late.
const LATE_GRANTS_MAX: u32 = 3;

/// How a hold begins.
pub(crate) enum Start {
    /// By a new grant.
    Acquire,
    /// By resuming the lease that the request's owner holds.
    Resume,
    /// By a new grant, which the release of the hold before may have asked for already.
    Swap(Box<Swap>),
}

/// Waits for the answer to a swap that asks for this request.
pub(crate) struct Swap {
    /// Dropped before the clean-up, so that a swap which is answered after that clean-up finds the channel closed.
    answer: oneshot::Receiver<Option<BoxLease>>,
    /// The store may know the request before its acquisition is first polled.
    cleanup: Cleanup,
}

impl Swap {
    pub(super) fn new(shared: &Arc<Shared>, request: &Request) -> (Self, SwapAnswer) {
        let (sender, answer) = oneshot::channel();
        (Self { answer, cleanup: Cleanup::of_request(shared, request, Step::GiveBack) }, sender)
    }

    async fn answered(mut self) -> Earlier {
        let answer = (&mut self.answer).await;
        self.cleanup.disarm();
        Earlier { is_unknown: answer.is_err(), granted: answer.ok().flatten() }
    }
}

/// What a swap has done for a request before its first attempt.
#[derive(Default)]
pub(super) struct Earlier {
    granted: Option<BoxLease>,
    is_unknown: bool,
}

/// A pending acquisition.
pub(crate) struct Acquisition {
    pub(crate) start: Start,
    pub(crate) shared: Arc<Shared>,
    pub(crate) request: Request,
    /// Kept until the grant, or by an exclusive lease until it is released. Then the next task of this locker asks the store.
    pub(crate) slot: Option<QueueSlot>,
    /// For a lease that may be passed on.
    pub(crate) series: Option<Box<Series>>,
}

impl Acquisition {
    /// Obtains the lease and starts its hold. The caller's task polls this work. The work goes on in another task when the caller
    /// drops it, so a grant that comes late is released.
    pub(crate) fn begin(self, runtime: Handle) -> InlineTask<Result<Hold>> {
        let (open, schedule) = (self.shared.open.token(), Arc::clone(&self.shared.schedule));
        let (kept_on, process) = (runtime.id(), Process::this());
        let Self { start, shared, mut request, slot, series } = self;
        let work = async move {
            let (name, is_resumed) = (request.name().clone(), matches!(start, Start::Resume));
            let earlier = match start {
                Start::Swap(swap) => Box::pin(swap.answered()).await,
                Start::Acquire | Start::Resume => Earlier::default(),
            };
            let lease = match is_resumed {
                false => obtain(&shared, &mut request, &open, earlier).await,
                true => Box::pin(resume_here(&shared, &request)).await,
            }?;
            let (ttl, others) = (request.ttl(), Others::Ignored);
            let origin = Origin { name, ttl, slot, series, open, process, is_resumed, others };
            Ok(start_hold(&shared, kept_on, lease, origin))
        };
        InlineTask::new(runtime, schedule, process.confine(Box::pin(work), || Err(forked())))
    }
}

fn forked() -> Error {
    let message = "this acquisition belongs to the parent process: connect again after a fork";
    Error::new(ErrorKind::Invalid, message)
}

/// The store may bind the lease to this process before there is a guard. If the runtime ends meanwhile, the lease is detached.
async fn resume_here(shared: &Arc<Shared>, request: &Request) -> Result<BoxLease> {
    let mut cleanup = Cleanup::of_request(shared, request, Step::Detach(request.ttl()));
    let resumed = resume(shared, request).await;
    cleanup.disarm();
    resumed
}

pub(super) async fn resume(shared: &Shared, request: &Request) -> Result<BoxLease> {
    let (name, owner) = (request.name(), request.owner());
    let resumed = clock::within(CALL_LIMIT, shared.backend.resume(name, owner, request.ttl()));
    resumed.await.unwrap_or_else(|elapsed| {
        let message =
            format!("it is unknown whether `{name}` was resumed: the store did not answer");
        Err(Error::new(ErrorKind::Indeterminate, message).with_source(elapsed))
    })
}

/// Asks until there is a grant with the TTL that was asked for and at least half of it left, a refusal, or an error. After a grant
/// that came too late, a new owner asks at once.
pub(super) async fn obtain(
    shared: &Arc<Shared>,
    request: &mut Request,
    open: &TaskTrackerToken,
    mut earlier: Earlier,
) -> Result<BoxLease> {
    for _ in 0..LATE_GRANTS_MAX {
        let mut cleanup = Cleanup::of_request(shared, request, Step::GiveBack);
        let is_unknown = std::mem::take(&mut earlier.is_unknown);
        let Attempts { answer, has_failed, may_be_granted } = match earlier.granted.take() {
            Some(lease) => Attempts::granted(lease),
            None => acquire(shared, request).await,
        };
        let (has_failed, may_be_granted) = (has_failed || is_unknown, may_be_granted || is_unknown);
        let answer = match answer {
            Ok(Acquired::Granted(lease)) => Ok(lease),
            Ok(Acquired::Refused(refusal)) if !has_failed => {
                cleanup.disarm();
                return Err(Box::pin(refused(shared, request, refusal)).await);
            }
            // An earlier attempt may have left a place in the queue. Or the holder is this owner, if its grant was broken before it
            // heard of it.
            Ok(Acquired::Refused(refusal)) => {
                Err(Box::pin(refused(shared, request, refusal)).await)
            }
            Err(error) => Err(error),
        };
        let mut lease = match answer {
            Ok(lease) => lease,
            Err(error) => {
                if !Box::pin(give_back(shared, request)).await && may_be_granted {
                    let (shared, request) = (Arc::clone(shared), request.clone());
                    drop(spawn_confined(give_back_later(shared, request, cleanup, open.clone())));
                    evict_lifo_slot();
                } else {
                    cleanup.disarm();
                }
                return Err(error);
            }
        };
        cleanup.granted_to(lease.owner());
        if is_fresh(shared, &lease) || Box::pin(freshen(shared, &mut lease)).await {
            cleanup.disarm();
            return Ok(lease);
        }
        Box::pin(give_up(lease, request.name())).await;
        cleanup.disarm();
        *request = request.with_new_owner();
        if request.is_cancelled() {
            break;
        }
    }
    Err(Error::new(
        ErrorKind::Unavailable,
        format!(
            "every grant of `{}` came too late to be used: the store or this process is slower than the TTL",
            request.name()
        ),
    ))
}

/// How the attempts of one owner have ended.
pub(super) struct Attempts {
    /// The answer to the last attempt.
    pub(super) answer: Result<Acquired<BoxLease>>,
    /// Whether any attempt ended with an error.
    pub(super) has_failed: bool,
    /// Whether any attempt had an unknown outcome.
    pub(super) may_be_granted: bool,
}

impl Attempts {
    fn granted(lease: BoxLease) -> Self {
        Self { answer: Ok(Acquired::Granted(lease)), has_failed: false, may_be_granted: false }
    }
}

/// Asks the store. After a transient error the same owner retries, with [`OUTAGE_PAUSES`], until the request's deadline.
/// Without a deadline it retries for `Options::outage_patience` in each outage.
pub(super) async fn acquire(shared: &Shared, request: &Request) -> Attempts {
    let patience = shared.settings.outage_patience;
    let (mut outage, mut may_be_granted) = (None, false);
    loop {
        let answer = match shared.backend.acquire(request).await {
            Ok(Acquired::Granted(lease)) if lease.is_provisional() => {
                Box::pin(confirm(lease, request)).await.map(Acquired::Granted)
            }
            answer => answer,
        };
        let Err(error) = answer else {
            return Attempts { answer, has_failed: outage.is_some(), may_be_granted };
        };
        let outage = outage.get_or_insert_with(|| Outage::new(Instant::now()));
        if request.take_was_queued() {
            // The back-off stays, for a store that queues a request and then fails at once, each time.
            outage.since = Instant::now();
        }
        may_be_granted |= error.kind() == ErrorKind::Indeterminate;
        let is_last =
            !error.kind().may_pass() || request.has_presence() || outage.is_over(request, patience);
        // After a broken connection, the request may still arrive. It would undo a release that came sooner.
        if let Some(deadline) = error.deadline() {
            Box::pin(clock::sleep_until(deadline)).await;
        }
        if !is_last {
            Box::pin(outage.pause(request)).await;
        }
        if is_last || request.is_cancelled() {
            return Attempts { answer: Err(error), has_failed: true, may_be_granted };
        }
        tell!(debug, lock = request.name().as_str(), %error, "acquire failed, asking again");
    }
}

/// Gives a lease that was handed over its whole TTL. A renewal that succeeds is a whole lease, however late its answer comes.
///
/// After an error the same owner asks again. It then finds its grant, or waits anew.
async fn confirm(mut lease: BoxLease, request: &Request) -> Result<BoxLease> {
    let error = match clock::within(attempt_limit(request.ttl()), lease.renew()).await {
        Ok(Ok(())) => return Ok(lease),
        Ok(Err(error)) if error.kind() == ErrorKind::Corrupt => return Err(error),
        Ok(Err(error)) => error,
        Err(elapsed) => no_answer(elapsed),
    };
    let kind = match error.kind() {
        ErrorKind::Lost => ErrorKind::Unavailable,
        _ => ErrorKind::Indeterminate,
    };
    Err(unconfirmed(request.name(), kind, error))
}

/// A series of failed attempts to acquire.
struct Outage {
    since: Instant,
    backoff: Backoff,
}

impl Outage {
    fn new(since: Instant) -> Self {
        Self { since, backoff: Backoff::default() }
    }

    /// Whether to stop: the request waits no longer, or it has no deadline and the store has failed for too long.
    fn is_over(&self, request: &Request, patience: Duration) -> bool {
        let in_vain =
            matches!(request.wait(), Wait::Forever) && Instant::now().since(self.since) >= patience;
        in_vain || !request.is_waiting()
    }

    async fn pause(&mut self, request: &Request) {
        request.while_waiting(clock::sleep(self.backoff.next(OUTAGE_PAUSES))).await;
    }
}

/// Removes the lease or the waiter that a failed acquire may have left in the store. False: the outcome is unknown.
async fn give_back(shared: &Shared, request: &Request) -> bool {
    let given = shared.backend.give_back(request.name(), request.owner());
    match clock::within(CALL_LIMIT, given).await {
        Ok(given) if is_known(&given) => true,
        failed => {
            tell!(
                debug,
                lock = request.name().as_str(),
                ?failed,
                "the release after an unfinished acquisition failed"
            );
            false
        }
    }
}

/// Retries [`give_back`] for one TTL, and once more at its end: a request that was delayed may have been granted just now.
async fn give_back_later(
    shared: Arc<Shared>,
    request: Request,
    mut cleanup: Cleanup,
    _open: TaskTrackerToken,
) {
    let ttl = request.ttl();
    let (end, mut backoff) = (Instant::now() + ttl.get(), Backoff::default());
    loop {
        let is_last = !wait_for_retry(&mut backoff, ttl, end).await;
        if give_back(&shared, &request).await || is_last {
            break;
        }
    }
    cleanup.disarm();
}

pub(super) fn is_fresh(shared: &Shared, lease: &BoxLease) -> bool {
    shared.validity(lease).is_fresh(Instant::now())
}

/// Renews until at least half of the TTL is left (invariant 5). False: the lease cannot be used.
async fn freshen(shared: &Shared, lease: &mut BoxLease) -> bool {
    for _ in 0..LATE_GRANTS_MAX {
        if is_fresh(shared, lease) {
            return true;
        }
        match clock::within(attempt_limit(lease.ttl()), lease.renew()).await {
            Ok(Err(error)) if error.kind() == ErrorKind::Lost => return false,
            _ => {}
        }
    }
    !shared.validity(lease).has_ended(Instant::now())
}

/// One attempt to release a lease that cannot be used.
pub(super) async fn give_up(mut lease: BoxLease, name: &LockName) {
    if let Ok(Err(error)) = clock::within(CALL_LIMIT, lease.release()).await {
        tell!(debug, lock = name.as_str(), %error, "an unusable grant was not given back");
    }
}

/// Awaits an acquisition. If it is dropped before the answer, the request is cancelled, and counts as a release until it has ended.
pub(crate) struct Awaited<'a> {
    work: Option<InlineTask<Result<Hold>>>,
    cancel: CancelHandle,
    name: &'a LockName,
    releases: &'a Arc<OwnReleases>,
}

impl<'a> Awaited<'a> {
    pub(crate) fn new(
        work: InlineTask<Result<Hold>>,
        cancel: CancelHandle,
        name: &'a LockName,
        releases: &'a Arc<OwnReleases>,
    ) -> Self {
        Self { work: Some(work), cancel, name, releases }
    }
}

impl Future for Awaited<'_> {
    type Output = Option<Result<Hold>>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(work) = &mut self.work else { return Poll::Ready(None) };
        let answer = ready!(Pin::new(work).poll(context));
        self.work = None;
        Poll::Ready(answer)
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        if let Some(work) = self.work.take() {
            self.cancel.cancel();
            work.abandon(self.releases.begin(self.name, Of::Acquisition));
        }
    }
}

/// How long the look at the queue may delay a refusal.
const LOOK_LIMIT: Duration = Duration::from_secs(1);

/// The error for a refused request.
pub(super) async fn refused(shared: &Shared, request: &Request, refusal: Refusal) -> Error {
    if request.is_cancelled() {
        return contended(request.name(), refusal);
    }
    explained(shared, (request.name(), request.share()), Some(request.owner()), refusal).await
}

/// The error for a refusal. Unless the holder that it names leaves too little, the queue is read: a waiter may be the reason.
pub(crate) async fn explained(
    shared: &Shared,
    (name, share): (&LockName, Share),
    owner: Option<OwnerId>,
    mut refusal: Refusal,
) -> Error {
    let blocks =
        |holder: &HolderInfo| Load::default().with(holder.share).admits(share) != Admission::Enter;
    if !refusal.is_explained && !refusal.holder().is_some_and(blocks) {
        let look = Box::pin(waiter_before(&shared.backend, (name, share), owner));
        refusal.waiter = clock::within(LOOK_LIMIT, look).await.ok().flatten().map(Box::new);
    }
    contended(name, refusal)
}

async fn waiter_before(
    backend: &ArcBackend,
    (name, share): (&LockName, Share),
    owner: Option<OwnerId>,
) -> Option<WaiterInfo> {
    let mut waiters = backend.waiters(name).await.ok().filter(|waiters| !waiters.is_empty())?;
    let own = owner.map(|owner| owner.short());
    waiters.retain(|waiter| Some(&waiter.id) != own.as_ref());
    blocking_waiter(&backend.holders(name).await.ok()?, &waiters, share).cloned()
}

fn contended(name: &LockName, refusal: Refusal) -> Error {
    let Refusal { holder, waiter, why, is_removed, .. } = refusal;
    if is_removed {
        let message = format!(
            "the wait for `{name}` was ended: an operator has removed this waiter from the queue"
        );
        return Error::new(ErrorKind::Contended, message).about(name).of_removed_waiter();
    }
    let error = Error::new(ErrorKind::Contended, format!("`{name}` is taken")).about(name);
    let error =
        error.with_holder(holder.map(|holder| *holder)).with_waiter(waiter.map(|waiter| *waiter));
    match why {
        Some(why) => error.with_source(why),
        None => error,
    }
}
