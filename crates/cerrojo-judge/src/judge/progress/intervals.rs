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

    /// The parts of this interval that nothing overlaps, by time.
    pub(super) fn gaps(&self, (from, to): Interval) -> Vec<Interval> {
        let first = self.begun_by(from);
        let mut free_ns = first.last().map_or(from, |(_, latest_ns, _)| from.max(*latest_ns));
        let later = self.begun_by(to).iter().skip(first.len()).map(|(interval, ..)| *interval);
        let gap = |(start_ns, end_ns): Interval| {
            let gap = (free_ns < start_ns).then_some((free_ns, start_ns));
            free_ns = free_ns.max(end_ns);
            gap
        };
        later.chain([(to, to)]).filter_map(gap).collect()
    }

    fn begun_by(&self, at_ns: Nanos) -> &[(Interval, Nanos, T)] {
        self.0.split_at(self.0.partition_point(|((start_ns, _), ..)| *start_ns <= at_ns)).0
    }
}
