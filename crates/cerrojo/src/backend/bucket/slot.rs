//! What one client knows of each name.

use std::{collections::HashMap, sync::Arc};

use tokio::sync::Notify;

use super::{
    record::Record,
    watch::{Sighting, Watch},
};
use crate::{LockName, clock::Instant, objects::values::Version, runtime::mutex::Mutex};

/// The most names that are remembered beside those in use.
const REMEMBERED_MAX: usize = 10_000;

pub(super) struct Slot {
    pub(super) name: LockName,
    /// Locked for a whole call, so the calls of one client do not conflict with each other.
    pub(super) known: tokio::sync::Mutex<Known>,
    /// Wakes this client's waiters when it has made room itself.
    pub(super) freed: Notify,
}

#[derive(Default)]
pub(super) struct Known {
    /// `None`: there was no object.
    pub(super) current: Option<(Record, Version)>,
    /// Just before the request left that showed `current`. `None`: nothing is known.
    pub(super) asked_at: Option<Instant>,
    /// The store's time at the last look, and ours.
    pub(super) store_time: Option<(u64, Instant)>,
    /// A write on `current`, or on any version if nothing is known, has had no clear answer, and may still arrive.
    pub(super) has_write_under_way: bool,
    pub(super) watch: Watch,
}

impl Known {
    pub(super) fn version(&self) -> Option<&Version> {
        self.current.as_ref().map(|(_, version)| version)
    }

    pub(super) fn record(&self) -> Option<&Record> {
        self.current.as_ref().map(|(record, _)| record)
    }

    /// An estimate of the store's time now, for people.
    pub(super) fn store_secs(&self) -> Option<u64> {
        self.store_time.map(|(secs, at)| secs.saturating_add(Instant::now().since(at).as_secs()))
    }

    pub(super) fn learn(&mut self, current: Option<(Record, Version)>, sighting: Sighting) {
        let is_same = self.version() == current.as_ref().map(|(_, version)| version);
        self.has_write_under_way &= is_same || self.asked_at.is_none();
        match &current {
            Some((record, _)) => self.watch.see(record, sighting),
            None => self.watch = Watch::default(),
        }
        (self.current, self.asked_at) = (current, Some(sighting.asked_at));
    }
}

#[derive(Default)]
pub(super) struct Slots(Mutex<Table>);

#[derive(Default)]
struct Table {
    slots: HashMap<LockName, Arc<Slot>>,
    left_by_last_sweep: usize,
}

impl Slots {
    pub(super) fn of(&self, name: &LockName) -> Arc<Slot> {
        let mut table = self.0.lock();
        if table.slots.len() >= 2 * table.left_by_last_sweep.max(500) {
            table.sweep();
        }
        let new = || Slot { name: name.clone(), known: Default::default(), freed: Notify::new() };
        Arc::clone(table.slots.entry(name.clone()).or_insert_with(|| Arc::new(new())))
    }
}

impl Table {
    /// Forgets names that are not in use. This is safe: the client then watches their terms from the start again.
    fn sweep(&mut self) {
        let mut remembered = 0;
        self.slots.retain(|_, slot| {
            let is_of_use = |known: &Known| !known.watch.is_empty() || known.has_write_under_way;
            let is_kept = remembered < REMEMBERED_MAX
                && slot.known.try_lock().is_ok_and(|known| is_of_use(&known));
            remembered += usize::from(is_kept);
            is_kept || Arc::strong_count(slot) > 1
        });
        self.left_by_last_sweep = self.slots.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_nobody_uses_are_forgotten() {
        let (slots, name) = (Slots::default(), "kept".parse().unwrap());
        let kept = slots.of(&name);
        (0..5_000).for_each(|number| drop(slots.of(&number.to_string().parse().unwrap())));
        assert!(slots.0.lock().slots.len() <= 1_000 && Arc::ptr_eq(&kept, &slots.of(&name)));
    }
}
