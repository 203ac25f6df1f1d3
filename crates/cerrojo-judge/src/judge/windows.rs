//! Events whose moment is known only roughly.

use std::collections::BTreeMap;

use crate::history::{Fault, Nanos};

/// Calls or faults that may each take effect between two times.
#[derive(Debug, Default)]
pub(super) struct Windows(
    /// By their ends. Each has the earliest start of itself and all later ones.
    Vec<(Nanos, Nanos)>,
);

impl Windows {
    pub(super) fn new(mut windows: Vec<(Nanos, Nanos)>) -> Self {
        windows.sort_unstable_by_key(|(_, end)| *end);
        let mut earliest = Nanos::MAX;
        for (start, _) in windows.iter_mut().rev() {
            earliest = earliest.min(*start);
            *start = earliest;
        }
        Self(windows)
    }

    pub(super) fn of_faults<'a>(faults: impl Iterator<Item = &'a Fault>) -> Self {
        Self::new(faults.map(|fault| (fault.at_ns, fault.until_ns)).collect())
    }

    /// The earliest start of those that were not over at `since`; [`Nanos::MAX`] if there is none.
    pub(super) fn first_start(&self, since: Nanos) -> Nanos {
        let over = self.0.partition_point(|(_, end)| *end < since);
        self.0.get(over).map_or(Nanos::MAX, |(start, _)| *start)
    }
}

pub(super) fn grouped<K: Ord>(
    windows: impl Iterator<Item = (K, (Nanos, Nanos))>,
) -> BTreeMap<K, Windows> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    windows.for_each(|(key, window)| groups.entry(key).or_default().push(window));
    groups.into_iter().map(|(key, all)| (key, Windows::new(all))).collect()
}
