//! The state that all leases of one locker share.

use std::{sync::Arc, time::Duration};

use tokio_util::task::TaskTracker;

use super::{
    own_holds::OwnHolds,
    own_releases::OwnReleases,
    queue::Queue,
    schedule::Schedule,
    shutdown::Rescue,
    status::{LostSignal, Witness},
    watched::Meters,
};
use crate::{
    Drift, LockName, clock,
    runtime::timer::Timer,
    spi::{ArcBackend, BoxLease, CALL_LIMIT},
    values::validity::Validity,
};

/// How long a guard on another runtime waits for its keeper: one call, and some time to begin it.
pub(super) const KEEPER_LIMIT: Duration = CALL_LIMIT.saturating_add(Duration::from_secs(1));

/// The keeper's part of the user's [`Options`](crate::Options).
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) drift: Drift,
    pub(crate) tick: Duration,
    pub(crate) outage_patience: Duration,
    pub(crate) label_lock_name: bool,
    pub(crate) witness: Option<Arc<dyn Witness>>,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) backend: ArcBackend,
    pub(super) settings: Settings,
    pub(crate) meters: Meters,
    /// Counts acquisitions and leases, until they have ended.
    pub(crate) open: TaskTracker,
    pub(crate) schedule: Arc<Schedule>,
    pub(super) rescue: Rescue,
    pub(crate) queue: Arc<Queue>,
    pub(crate) own_holds: Arc<OwnHolds>,
    pub(crate) own_releases: Arc<OwnReleases>,
    /// Measures [`KEEPER_LIMIT`].
    pub(super) timer: Arc<Timer>,
}

impl Shared {
    /// This locker's holds of `name` that pass the filter.
    pub(crate) fn holds(
        &self,
        name: &LockName,
        is_wanted: impl Fn(&LostSignal) -> bool,
    ) -> Vec<LostSignal> {
        let mut holds = self.own_holds.of(name, &is_wanted);
        holds.extend(self.queue.holder(name).filter(is_wanted));
        holds
    }

    /// The part of a downgrade inside this process: the tasks behind the hold may ask the store.
    pub(crate) fn become_reader(&self, hold: &LostSignal) {
        hold.mark_shared();
        self.own_holds.count_downgrade();
        self.queue.end_turn_of(hold);
    }

    pub(crate) fn new(backend: ArcBackend, settings: Settings) -> Self {
        let meters = Meters::new(backend.kind(), settings.label_lock_name);
        let (open, schedule, rescue) = (TaskTracker::new(), Arc::default(), Rescue::default());
        let (queue, own_holds) = (Arc::default(), Arc::default());
        let (own_releases, timer) = (Arc::default(), Timer::new(KEEPER_LIMIT));
        Self {
            backend,
            settings,
            meters,
            open,
            schedule,
            rescue,
            queue,
            own_holds,
            own_releases,
            timer,
        }
    }

    pub(crate) fn validity(&self, lease: &BoxLease) -> Validity {
        // Where a suspend delays the end of a lease, the TTL counts from that much later.
        let suspended = lease.suspended().map(clock::suspended_since).unwrap_or_default();
        Validity::new(lease.counted_from() + suspended, lease.certain_for(), self.settings.drift)
    }
}
