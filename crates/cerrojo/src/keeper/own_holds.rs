//! The holds of one locker that have no turn in its queue: readers, permits, and locks that were taken without waiting.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use super::status::LostSignal;
use crate::LockName;

type Names = HashMap<LockName, BTreeMap<u64, LostSignal>>;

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
