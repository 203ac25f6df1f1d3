//! What may end a lease before its TTL does.

use std::collections::{BTreeMap, BTreeSet};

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

    pub(super) fn of_faults<'a>(faults: impl Iterator<Item = &'a Fault>) -> Self {
        Self::new(faults.map(|fault| (fault.at_ns, fault.until_ns)).collect())
    }

    /// The earliest start of those that were not over at `since`; [`Nanos::MAX`] if there is none.
    pub(super) fn first_start(&self, since: Nanos) -> Nanos {
        let over = self.0.partition_point(|(_, end)| *end < since);
        self.0.get(over).map_or(Nanos::MAX, |(start, _)| *start)
    }
}

/// When each client died.
#[derive(Debug, Default)]
pub(super) struct Deaths<'a>(BTreeMap<&'a str, Windows>);

impl<'a> Deaths<'a> {
    pub(super) fn new(died: &'a [Died]) -> Self {
        let window = |died: &'a Died| {
            (died.client.as_str(), (died.at_ns, died.until_ns.unwrap_or(died.at_ns)))
        };
        Self(grouped(died.iter().map(window)))
    }

    /// The first death of `client` that was not over at `since`; [`Nanos::MAX`] if there is none.
    pub(super) fn of(&self, client: &str, since: Nanos) -> Nanos {
        self.0.get(client).map_or(Nanos::MAX, |deaths| deaths.first_start(since))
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
    /// By owner.
    releases: BTreeMap<&'a str, Windows>,
    /// The same by owner and client.
    releases_by: BTreeMap<(&'a str, &'a str), Windows>,
    /// By the start of the owner that was broken. A break that names nobody has the empty start.
    breaks: BTreeMap<&'a str, Windows>,
    start_lengths: BTreeSet<usize>,
}

impl<'a> Endings<'a> {
    pub(super) fn new(calls: &[&'a Call], deaths: &Deaths<'_>, losses: &'a Windows) -> Self {
        let of =
            |ops: &'static [Op]| calls.iter().copied().filter(|call| ops.contains(&call.ask.op));
        let releases =
            || of(&[Op::Release, Op::Abandon]).map(|call| (call.owner().unwrap_or_default(), call));
        let releases_by = grouped(
            releases()
                .map(|(owner, call)| ((owner, call.ask.client.as_str()), deaths.window(call))),
        );
        let releases = grouped(releases().map(|(owner, call)| (owner, deaths.window(call))));
        let breaks = grouped(of(&[Op::Break]).map(|call| {
            let broken = call.success().and_then(|answer| answer.owner.as_deref());
            (broken.unwrap_or_default(), deaths.window(call))
        }));
        let start_lengths = breaks.keys().map(|start| start.len()).collect();
        Self { losses, releases, releases_by, breaks, start_lengths }
    }

    /// The earliest time at which something may have ended what `owner` was promised at `since`.
    pub(super) fn first(&self, owner: &str, since: Nanos) -> Nanos {
        self.first_with(owner, since, self.releases.get(owner).into_iter())
    }

    /// The same without the releases of one client. It takes longer where many clients share the owner.
    pub(super) fn first_by_others(&self, owner: &str, since: Nanos, client: &str) -> Nanos {
        let releases =
            self.releases_by.range((owner, "")..).take_while(|((of, _), _)| *of == owner);
        let others = releases.filter(|((_, by), _)| *by != client);
        self.first_with(owner, since, others.map(|(_, windows)| windows))
    }

    fn first_with<'b>(
        &'b self,
        owner: &str,
        since: Nanos,
        releases: impl Iterator<Item = &'b Windows>,
    ) -> Nanos {
        let starts = self.start_lengths.iter().filter_map(|length| owner.get(..*length));
        let all =
            starts.filter_map(|start| self.breaks.get(start)).chain(releases).chain([self.losses]);
        all.map(|windows| windows.first_start(since)).min().unwrap_or(Nanos::MAX)
    }
}

fn grouped<K: Ord>(windows: impl Iterator<Item = (K, (Nanos, Nanos))>) -> BTreeMap<K, Windows> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    windows.for_each(|(key, window)| groups.entry(key).or_default().push(window));
    groups.into_iter().map(|(key, all)| (key, Windows::new(all))).collect()
}
