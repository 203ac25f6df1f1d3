//! What may end a lease before its TTL does.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::history::{Call, Died, Fault, Nanos, Op};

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

/// When each client died.
#[derive(Debug, Default)]
pub(super) struct Deaths<'a>(HashMap<&'a str, Vec<Nanos>>);

impl<'a> Deaths<'a> {
    pub(super) fn new(died: &'a [Died]) -> Self {
        let mut deaths = Self::default();
        died.iter().for_each(|died| deaths.0.entry(&died.client).or_default().push(died.at_ns));
        deaths
    }

    /// The first death of `client` from `since` on; [`Nanos::MAX`] if there is none.
    pub(super) fn of(&self, client: &str, since: Nanos) -> Nanos {
        let deaths = self.0.get(client).map(Vec::as_slice).unwrap_or_default();
        deaths.get(deaths.partition_point(|at| *at < since)).copied().unwrap_or(Nanos::MAX)
    }

    /// A call without an answer ends with its client.
    fn window(&self, Call { ask, answer, .. }: &Call) -> (Nanos, Nanos) {
        let answered_ns = answer.as_ref().map(|answer| answer.at_ns);
        (ask.at_ns, answered_ns.unwrap_or_else(|| self.of(&ask.client, ask.at_ns)))
    }
}

/// The releases and immediate breaks of one lock, and the faults that lose leases.
///
/// A call counts whatever its answer was: a driver may have sent it twice. But it counts only against promises that were asked
/// for before it ended. A late release must not undo a renewal that came after its caller gave up.
#[derive(Debug)]
pub(super) struct Endings<'a> {
    pub(super) losses: &'a Windows,
    /// By owner and client.
    releases: BTreeMap<(&'a str, &'a str), Windows>,
    /// By the start of the owner that was broken. A break that names nobody has the empty start.
    breaks: BTreeMap<&'a str, Windows>,
    start_lengths: BTreeSet<usize>,
}

impl<'a> Endings<'a> {
    pub(super) fn new(calls: &[&'a Call], deaths: &Deaths<'_>, losses: &'a Windows) -> Self {
        let of =
            |ops: &'static [Op]| calls.iter().copied().filter(|call| ops.contains(&call.ask.op));
        let releases = grouped(of(&[Op::Release, Op::Abandon]).map(|call| {
            ((call.owner().unwrap_or_default(), call.ask.client.as_str()), deaths.window(call))
        }));
        let breaks = grouped(of(&[Op::Break]).map(|call| {
            let broken = call.success().and_then(|answer| answer.owner.as_deref());
            (broken.unwrap_or_default(), deaths.window(call))
        }));
        let start_lengths = breaks.keys().map(|start| start.len()).collect();
        Self { losses, releases, breaks, start_lengths }
    }

    /// The earliest time at which something may have ended what `owner` was promised at `since`. The releases of the client
    /// `except` do not count.
    pub(super) fn first(&self, owner: &str, since: Nanos, except: Option<&str>) -> Nanos {
        let starts = self.start_lengths.iter().filter_map(|length| owner.get(..*length));
        let breaks = starts.filter_map(|start| self.breaks.get(start));
        let releases = self.releases.range((owner, "")..).take_while(|((of, _), _)| *of == owner);
        let releases = releases.filter(|((_, by), _)| Some(*by) != except);
        let all = breaks.chain(releases.map(|(_, windows)| windows)).chain([self.losses]);
        all.map(|windows| windows.first_start(since)).min().unwrap_or(Nanos::MAX)
    }
}

fn grouped<K: Ord>(windows: impl Iterator<Item = (K, (Nanos, Nanos))>) -> BTreeMap<K, Windows> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    windows.for_each(|(key, window)| groups.entry(key).or_default().push(window));
    groups.into_iter().map(|(key, all)| (key, Windows::new(all))).collect()
}
