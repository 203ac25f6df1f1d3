//! Finds the things that overlap a time.

use crate::history::Nanos;

/// From one time to another, both included.
pub(super) type Interval = (Nanos, Nanos);

/// Things that each last for an interval.
#[derive(Debug)]
pub(super) struct Intervals<T>(
    /// By their starts. Each has the latest end of itself and all earlier ones.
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
    /// Those that overlap this interval, the latest first.
    pub(super) fn meeting(&self, (from, to): Interval) -> impl Iterator<Item = (Interval, &T)> {
        self.begun_by(to)
            .iter()
            .rev()
            .take_while(move |(_, latest_ns, _)| *latest_ns >= from)
            .filter(move |((_, end_ns), ..)| *end_ns >= from)
            .map(|(interval, _, it)| (*interval, it))
    }

    /// The parts of this interval that none of those overlaps which `counts` picks, by time.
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
