//! A hold, from the grant to the end of its guard: starts the record, and decides which task does each piece of work on it.

use std::{sync::Arc, time::Duration};

use futures_util::future::{Either, select};
use tokio::{
    runtime::{self, Handle},
    sync::oneshot,
};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{
    calls::{limited, lost_error},
    inline_task::InlineTask,
    queue::QueueSlot,
    record::{EndRequest, Handover, Kept, LeaseRecord, Others},
    release::{self, Cleanup},
    renewal::keep,
    schedule::{Scheduled, Ticket, Work},
    series::Series,
    shared::{KEEPER_LIMIT, Of, OwnHold, Shared},
    status::{LostSignal, Published},
};
use crate::{
    Error, ErrorKind, FencedGrant, LeaseState, LockName, Result, Share, Ttl,
    clock::Instant,
    runtime::{backoff::Backoff, events, process::Process, timer::Timer},
    spi::{BoxLease, no_downgrade},
};

/// When the keeper begins to listen for the end of a lease, if the store reports it.
const WATCHED_AFTER: Duration = Duration::from_millis(2);

/// A guard's link to the keeper. Dropping it releases the lease.
pub(crate) struct Hold {
    pub(crate) signal: LostSignal,
    /// `None` from an approximate store.
    pub(crate) grant: Option<FencedGrant>,
    /// `None` once the hold has been ended.
    record: Option<Arc<LeaseRecord>>,
    /// Lists a hold that has no queue slot among the locker's holds. The queue lists those that have one.
    own: Option<Box<OwnHold>>,
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.signal.set_task(0);
        self.forget_if_inherited();
        if let Some(record) = self.record.take()
            && !release::pass(&record)
        {
            record.on_guard_drop();
        }
    }
}

impl Hold {
    /// True in a forked child. The lease is the parent's, and a thread of the parent may have held any mutex at the fork.
    fn forget_if_inherited(&mut self) -> bool {
        let is_inherited = self.is_inherited();
        if is_inherited {
            std::mem::forget((self.record.take(), self.own.take()));
        }
        is_inherited
    }

    fn is_inherited(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.process.is_forked())
    }

    /// The hold counts as a reader's before the store is asked, since the outcome may stay unknown.
    pub(crate) async fn downgrade(&mut self) -> Result<()> {
        if self.is_inherited() {
            return Err(inherited(self.signal.name()));
        }
        let Some(record) = self.record.clone().filter(|_| self.signal.valid_until().is_some())
        else {
            return Err(lost_error(self.signal.name()));
        };
        if matches!(self.signal.share(), Share::Permits(_)) {
            return Err(no_downgrade(self.signal.name()));
        }
        record.downgrade(&self.signal).await
    }

    /// Passes or releases the lease, or detaches it if it is marked so.
    pub(crate) async fn end(mut self) -> Result<()> {
        self.signal.set_task(0);
        if self.forget_if_inherited() {
            return Err(inherited(self.signal.name()));
        }
        if self.record.take_if(|record| release::pass(record)).is_some() {
            return Ok(());
        }
        let answer = match self.record.take().map(|record| record.end()) {
            Some(Ending::InCaller(task)) => task.await,
            Some(Ending::InKeeper(answer)) => answer.await.ok(),
            Some(Ending::Elsewhere(answer, timer)) => {
                match select(answer, Box::pin(timer.sleep())).await {
                    Either::Left((answer, _)) => answer.ok(),
                    Either::Right(_) => Some(Err(idle(self.signal.name()))),
                }
            }
            None => None,
        };
        answer.unwrap_or_else(|| match self.signal.state() {
            LeaseState::Lost => Err(lost_error(self.signal.name())),
            _ => Err(orphaned(self.signal.name())),
        })
    }
}

/// The task that ends the hold.
enum Ending {
    /// The guard's own task.
    InCaller(InlineTask<Result<()>>),
    /// The keeper, which sends the result here.
    InKeeper(oneshot::Receiver<Result<()>>),
    /// The keeper on another runtime, which may stand still. The timer limits the wait.
    Elsewhere(oneshot::Receiver<Result<()>>, Arc<Timer>),
}

/// Where a lease comes from.
pub(super) struct Origin {
    pub(super) name: LockName,
    /// The TTL that was asked for.
    pub(super) ttl: Ttl,
    pub(super) slot: Option<QueueSlot>,
    pub(super) series: Option<Box<Series>>,
    pub(super) open: TaskTrackerToken,
    pub(super) process: Process,
    pub(super) is_resumed: bool,
    pub(super) others: Others,
}

/// Makes the record of a new lease and schedules its first renewal.
pub(super) fn start_hold(
    shared: &Arc<Shared>,
    runtime: runtime::Id,
    lease: BoxLease,
    origin: Origin,
) -> Hold {
    let Origin { name, ttl, slot, mut series, open, process, is_resumed, others } = origin;
    let (validity, grant) = (shared.validity(&lease), lease.grant());
    let published = Published::new(name, lease.owner(), lease.ttl(), validity.until);
    let published = published.with_share(lease.share()).sleeping_along(lease.suspended().is_some());
    let published = Arc::new(published.witnessed(shared.settings.witness.as_ref()));
    if is_resumed {
        published.mark_detached();
        published.mark_given_out();
    }
    let record = LeaseRecord::new(shared, Arc::clone(&published), ttl, (runtime, process), others);
    let record = Arc::new(record);
    tell!(debug, lock = published.name.as_str(), token = record.token_of(&lease), "acquired");
    let signal = LostSignal::new(published);
    let slot = slot.filter(|_| lease.share().is_exclusive()).and_then(|slot| slot.held_by(&signal));
    let own = slot.is_none().then(|| shared.own_holds.add(&signal));
    let passed_at = series.as_mut().and_then(|series| series.next_hold());
    let mut kept = Kept {
        granted_at: passed_at.unwrap_or_else(|| lease.counted_from()),
        renew_at: validity.renew_at(shared.settings.tick),
        lease,
        backoff: Backoff::default(),
        others,
        due: None,
        slot,
        series,
        open,
    };
    let first = kept.first_due();
    // There is no guard yet, so parking cannot fail.
    drop(record.park(kept, first));
    Hold { signal, grant, record: Some(record), own }
}

impl Kept {
    /// When the lease is first due. Most leases are released before that.
    fn first_due(&mut self) -> Instant {
        if self.lease.may_end() {
            return self.renew_at.min(Instant::now() + WATCHED_AFTER);
        }
        self.renew_at
    }
}

impl LeaseRecord {
    fn span(&self) -> Option<tracing::Span> {
        events::span(|| tracing::debug_span!("lease", lock = self.name().as_str()))
    }

    /// Leaves the end of the hold to the keeper's task.
    fn send_to_keeper(self: Arc<Self>, end_request: EndRequest) {
        match self.request_end(end_request) {
            Handover::Taken(kept, end_request) => {
                let (runtime, process, due) = (self.runtime, self.process, kept.due);
                let shared = Arc::clone(&self.shared);
                let (cleanup, span) = (Cleanup::of(&self), self.span());
                let work = Box::pin(release::end_in_keeper(self, kept, end_request, cleanup));
                let work = process.confine(events::within(span, work), || ());
                // If the runtime has ended, the work is dropped, which runs its clean-up.
                drop(shared.schedule.submit(runtime, due, work));
            }
            // The request stays listed as a release while this waits for the shutdown thread.
            Handover::Orphaned(_listed) => drop(Cleanup::of(&self)),
            Handover::Done => {}
        }
    }

    /// The guard ends, and waits for the answer.
    fn end(self: Arc<Self>) -> Ending {
        let listed = self.shared.own_releases.begin(self.name(), Of::Lease);
        // Another runtime may have no timers, or may end before the release does.
        let here = Handle::try_current().ok().filter(|runtime| runtime.id() == self.runtime);
        let timer = here.is_none().then(|| Arc::clone(&self.shared.timer));
        if let Some(runtime) = here
            && let Some(mut kept) = self.take_to_end()
        {
            self.unschedule(&mut kept);
            let (cleanup, span) = (Cleanup::of(&self), self.span());
            let (schedule, process) = (Arc::clone(&self.shared.schedule), self.process);
            let work = events::within(span, release::end_in_caller(self, kept, listed, cleanup));
            let work = process.confine(work, || Err(released_by_parent()));
            return Ending::InCaller(InlineTask::new(runtime, schedule, work));
        }
        let (reply, answer) = oneshot::channel();
        self.send_to_keeper(EndRequest::new(listed, Some(reply)));
        match timer {
            None => Ending::InKeeper(answer),
            Some(timer) => Ending::Elsewhere(answer, timer),
        }
    }

    fn on_guard_drop(self: Arc<Self>) {
        let listed = self.shared.own_releases.begin(self.name(), Of::Lease);
        self.send_to_keeper(EndRequest::new(listed, None));
    }

    async fn downgrade(&self, signal: &LostSignal) -> Result<()> {
        self.shared.backend.offers(Share::Shared)?;
        self.shared.become_reader(signal);
        let asked = self.shared.backend.downgrade(self.name(), self.published.owner);
        let result = limited("downgrade", asked).await;
        if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::Lost) {
            self.publish_loss();
        }
        result
    }
}

impl Scheduled for LeaseRecord {
    fn on_due(self: Arc<Self>, ticket: Ticket) -> Option<Work<()>> {
        let process = self.process;
        if process.is_forked() {
            self.publish_loss();
            return None;
        }
        let (kept, ticket) = self.take_for_renewal(ticket)?;
        let (cleanup, span) = (Cleanup::of(&self), self.span());
        let work = events::within(span, keep(self, kept, ticket, cleanup));
        Some(process.confine(work, || ()))
    }

    fn on_shutdown(self: Arc<Self>) {
        self.orphan_if_parked();
    }
}

fn released_by_parent() -> Error {
    Error::new(
        ErrorKind::Lost,
        "this release belongs to the process from which this one was forked",
    )
}

fn inherited(name: &LockName) -> Error {
    let message = format!("`{name}` is held by the process from which this one was forked");
    Error::new(ErrorKind::Lost, message)
}

fn idle(name: &LockName) -> Error {
    let message = format!(
        "the Tokio runtime that acquired `{name}` did not answer within {KEEPER_LIMIT:?}, and may be idle or blocked: \
         the call goes on when that runtime runs again"
    );
    Error::new(ErrorKind::Indeterminate, message)
}

fn orphaned(name: &LockName) -> Error {
    Error::new(
        ErrorKind::Indeterminate,
        format!(
            "the runtime that kept `{name}` has ended: the lock is free when its TTL ends, or sooner"
        ),
    )
}
