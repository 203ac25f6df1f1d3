//! What may end a lease before its TTL does.

use std::collections::{BTreeSet, HashMap};

use crate::history::{Call, Fault, Nanos, Op};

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

    /// The faults by which the store may lose leases.
    pub(super) fn of_losses(faults: &[Fault]) -> Self {
        let losses = faults.iter().filter(|fault| fault.loses_leases);
        Self::new(losses.map(|fault| (fault.at_ns, fault.until_ns)).collect())
    }

    /// The earliest start of those that were not over at `since`; [`Nanos::MAX`] if there is none.
    pub(super) fn first_start(&self, since: Nanos) -> Nanos {
        let over = self.0.partition_point(|(_, end)| *end < since);
        self.0.get(over).map_or(Nanos::MAX, |(start, _)| *start)
    }
}

/// The releases and immediate breaks of one lock, and the faults that lose leases.
///
/// A call counts whatever its answer was: a driver may have sent it twice. But it counts only against promises that were asked
/// for before it ended. A late release must not undo a renewal that came after its caller gave up.
#[derive(Debug)]
pub(super) struct Endings<'a> {
    pub(super) losses: &'a Windows,
    releases: HashMap<&'a str, Windows>,
    /// By the start of the owner that was broken. A break that names nobody has the empty start.
    breaks: HashMap<&'a str, Windows>,
    start_lengths: BTreeSet<usize>,
}

impl<'a> Endings<'a> {
    pub(super) fn new(calls: &[&'a Call], losses: &'a Windows) -> Self {
        let of = |ops: &[Op], owner: fn(&'a Call) -> Option<&'a str>| {
            let mut windows = HashMap::<_, Vec<_>>::new();
            for call in calls.iter().filter(|call| ops.contains(&call.ask.op)) {
                let end = call.answer.as_ref().map_or(Nanos::MAX, |answer| answer.at_ns);
                windows
                    .entry(owner(call).unwrap_or_default())
                    .or_default()
                    .push((call.ask.at_ns, end));
            }
            windows.into_iter().map(|(owner, all)| (owner, Windows::new(all))).collect()
        };
        let releases = of(&[Op::Release, Op::Abandon], Call::owner);
        let breaks: HashMap<_, _> = of(&[Op::Break], |call| call.success()?.owner.as_deref());
        let start_lengths = breaks.keys().map(|start| start.len()).collect();
        Self { losses, releases, breaks, start_lengths }
    }

    /// The earliest time at which something may have ended what `owner` was promised at `since`.
    pub(super) fn first(&self, owner: &str, since: Nanos) -> Nanos {
        let starts = self.start_lengths.iter().filter_map(|length| owner.get(..*length));
        let breaks = starts.filter_map(|start| self.breaks.get(start));
        let all = breaks.chain(self.releases.get(owner)).chain([self.losses]);
        all.map(|windows| windows.first_start(since)).min().unwrap_or(Nanos::MAX)
    }
}
