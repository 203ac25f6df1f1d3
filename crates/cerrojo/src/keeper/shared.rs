//! The state that all leases of one locker share: the backend, the settings, and the lists of its own holds and releases.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio_util::task::TaskTracker;

use super::{
    queue::Queue,
    schedule::Schedule,
    shutdown::Rescue,
    status::{LostSignal, Witness},
    watched::Meters,
};
use crate::{
    Drift, LockName,
    clock::{self, Instant},
    runtime::{flag::Flag, timer::Timer},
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
    pub(crate) settings: Settings,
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
        self.queue.give_up_slot_of(hold);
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

type Names = HashMap<LockName, BTreeMap<u64, LostSignal>>;

/// The holds of one locker that have no slot in its queue: readers, permits, and locks that were taken without waiting.
#[derive(Debug, Default)]
pub(crate) struct OwnHolds {
    names: Mutex<Names>,
    /// How many holds were ever added.
    added: AtomicU64,
}

/// Lists a hold until it is dropped.
#[derive(Debug)]
pub(super) struct OwnHold {
    holds: Arc<OwnHolds>,
    name: LockName,
    number: u64,
}

impl OwnHolds {
    pub(super) fn add(self: &Arc<Self>, signal: &LostSignal) -> Box<OwnHold> {
        let (name, number) = (signal.name().clone(), self.added.fetch_add(1, Ordering::Relaxed));
        self.names().entry(name.clone()).or_default().insert(number, signal.clone());
        Box::new(OwnHold { holds: Arc::clone(self), name, number })
    }

    /// Counts a reader that the queue lists, since it was a writer.
    pub(super) fn count_downgrade(&self) {
        self.added.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether there has never been one, and no downgrade.
    pub(crate) fn is_unused(&self) -> bool {
        self.added.load(Ordering::Relaxed) == 0
    }

    /// The holds of `name` that pass the filter.
    pub(crate) fn of(
        &self,
        name: &LockName,
        is_wanted: impl Fn(&LostSignal) -> bool,
    ) -> Vec<LostSignal> {
        let names = self.names();
        let holds = names.get(name).into_iter().flat_map(BTreeMap::values);
        holds.filter(|hold| is_wanted(hold)).cloned().collect()
    }

    fn names(&self) -> MutexGuard<'_, Names> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for OwnHold {
    fn drop(&mut self) {
        let mut names = self.holds.names();
        let Some(holds) = names.get_mut(&self.name) else { return };
        holds.remove(&self.number);
        if holds.is_empty() {
            names.remove(&self.name);
        }
    }
}

/// The last part numbers the releases as they begin.
type Key = (LockName, Of, u64);

/// What is given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Of {
    Acquisition,
    Lease,
}

/// What one locker is giving up, and has no answer for yet: releases, and acquisitions that were dropped. A request that waits no
/// longer lets them go first, so that they do not refuse it.
#[derive(Debug, Default)]
pub(crate) struct OwnReleases(Mutex<Releases>);

#[derive(Debug, Default)]
struct Releases {
    listed: BTreeMap<Key, Arc<Release>>,
    last: u64,
}

#[derive(Debug)]
struct Release {
    begun: Instant,
    answered: Flag,
}

/// Lists a release until it is dropped.
#[derive(Debug)]
pub(super) struct Releasing {
    releases: Arc<OwnReleases>,
    key: Key,
}

impl OwnReleases {
    pub(super) fn begin(self: &Arc<Self>, name: &LockName, of: Of) -> Releasing {
        let release = Arc::new(Release { begun: Instant::now(), answered: Flag::default() });
        let mut all = self.all();
        all.last += 1;
        let key = (name.clone(), of, all.last);
        all.listed.insert(key.clone(), release);
        drop(all);
        Releasing { releases: Arc::clone(self), key }
    }

    /// Waits for the first attempt of each release of `name` that has begun by now, within the time limit of that attempt. In all,
    /// it waits for at most one such limit after `since`, or after now.
    pub(crate) async fn wait_for(&self, name: &LockName, mut since: Option<Instant>) {
        // An acquisition that is granted after all ends by beginning the release of its lease.
        for of in [Of::Acquisition, Of::Lease] {
            let mut below = u64::MAX;
            while let Some((number, release)) = self.newest(name, of, below) {
                // The keeper of that lease may be on an idle runtime.
                let end = release.begun.min(*since.get_or_insert_with(Instant::now)) + CALL_LIMIT;
                if Box::pin(clock::until(end, release.answered.wait())).await.is_err() {
                    break;
                }
                below = number;
            }
        }
    }

    fn newest(&self, name: &LockName, of: Of, below: u64) -> Option<(u64, Arc<Release>)> {
        let keys = (name.clone(), of, 0)..(name.clone(), of, below);
        self.all().listed.range(keys).next_back().map(|(key, it)| (key.2, Arc::clone(it)))
    }

    fn all(&self) -> MutexGuard<'_, Releases> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Releasing {
    fn drop(&mut self) {
        let release = self.releases.all().listed.remove(&self.key);
        if let Some(release) = release {
            release.answered.set();
        }
    }
}
