//! Two indexes of time intervals: one finds what overlaps a time, the other the earliest event that can follow a time.

use std::collections::BTreeMap;

use crate::history::{Fault, Nanos};

/// From one time to another, both included.
pub(super) type Interval = (Nanos, Nanos);

/// Things that each last for an interval.
#[derive(Debug)]
pub(super) struct Intervals<T>(
    /// Sorted by start. Each entry also has the latest end among itself and all earlier entries.
    Vec<(Interval, Nanos, T)>,
);

impl<T> FromIterator<(Interval, T)> for Intervals<T> {
    fn from_iter<I: IntoIterator<Item = (Interval, T)>>(all: I) -> Self {
        let mut all = Vec::from_iter(all.into_iter().map(|(interval, it)| (interval, 0, it)));
        all.sort_by_key(|(interval, ..)| *interval);
        let mut latest_ns = 0;
        for ((_, end_ns), so_far_ns, _) in &mut all {
            latest_ns = latest_ns.max(*end_ns);
            *so_far_ns = latest_ns;
        }
        Self(all)
    }
}

impl<T> Intervals<T> {
    /// The entries that overlap this interval, the latest first.
    pub(super) fn meeting(&self, (from, to): Interval) -> impl Iterator<Item = (Interval, &T)> {
        self.begun_by(to)
            .iter()
            .rev()
            .take_while(move |(_, latest_ns, _)| *latest_ns >= from)
            .filter(move |((_, end_ns), ..)| *end_ns >= from)
            .map(|(interval, _, it)| (*interval, it))
    }

    /// The parts of this interval that no entry overlaps, sorted by time. Only entries that `counts` accepts are considered.
    pub(super) fn gaps(&self, (from, to): Interval, counts: impl Fn(&T) -> bool) -> Vec<Interval> {
        let met = self.meeting((from, to)).filter(|(_, it)| counts(it));
        let met = Vec::from_iter(met.map(|(interval, _)| interval));
        let mut free_ns = from;
        let gap = |(start_ns, end_ns): Interval| {
            let gap = (free_ns < start_ns).then_some((free_ns, start_ns));
            free_ns = free_ns.max(end_ns);
            gap
        };
        met.into_iter().rev().chain([(to, to)]).filter_map(gap).collect()
    }

    fn begun_by(&self, at_ns: Nanos) -> &[(Interval, Nanos, T)] {
        self.0.split_at(self.0.partition_point(|((start_ns, _), ..)| *start_ns <= at_ns)).0
    }
}

/// Calls or faults that may each take effect between two times.
#[derive(Debug, Default)]
pub(super) struct Windows(
    /// Sorted by end. Each entry has the earliest start among itself and all later entries.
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

    /// The earliest start of the windows that were not over at `since`; [`Nanos::MAX`] if there is none.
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
