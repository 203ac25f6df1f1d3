//! A history split by lock, with the releases, breaks, deaths and faults that may end a lease before its TTL does.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    ops::Bound,
};

use super::{
    intervals::{Windows, grouped},
    shares::Shares,
};
use crate::history::{Call, Died, Fault, History, Nanos, Op};

/// A server may answer a release or a break before it has stored it. A crash within this time brings the lease back.
pub(super) const STORED_WITHIN_NS: Nanos = 1_000_000_000;

/// What a history says of all its locks.
#[derive(Debug)]
pub(super) struct Locks<'a> {
    calls: BTreeMap<&'a str, Vec<&'a Call>>,
    deaths: Deaths<'a>,
    losses: Windows,
    server_faults: Windows,
}

/// What a history says of one lock.
#[derive(Debug)]
pub(super) struct Lock<'a> {
    pub(super) name: &'a str,
    /// Sorted by the time of asking.
    pub(super) calls: &'a [&'a Call],
    pub(super) shares: Shares<'a>,
    pub(super) endings: Endings<'a>,
    pub(super) deaths: &'a Deaths<'a>,
    server_faults: &'a Windows,
}

impl<'a> Locks<'a> {
    pub(super) fn of(history: &'a History) -> Self {
        let mut calls = BTreeMap::<_, Vec<_>>::new();
        for call in history.calls.iter().filter(|call| !call.ask.op.is_access()) {
            calls.entry(call.ask.name.as_str()).or_default().push(call);
        }
        for sure in &history.sure {
            calls.entry(sure.name.as_str()).or_default();
        }
        let servers =
            history.start.as_ref().map(|start| start.servers.as_slice()).unwrap_or_default();
        let faults = || history.faults.iter();
        let hits_a_server = |fault: &&Fault| fault.on.iter().any(|on| servers.contains(on));
        Self {
            calls,
            deaths: Deaths::new(&history.died),
            losses: Windows::of_faults(faults().filter(|fault| fault.loses_leases)),
            server_faults: Windows::of_faults(faults().filter(hits_a_server)),
        }
    }

    pub(super) fn each(&self) -> impl Iterator<Item = Lock<'_>> {
        self.calls.iter().map(|(name, calls)| {
            let shares = Shares::new(calls);
            Lock {
                name,
                calls,
                endings: Endings::new(calls, &shares, &self.deaths, &self.losses),
                shares,
                deaths: &self.deaths,
                server_faults: &self.server_faults,
            }
        })
    }
}

impl Lock<'_> {
    /// From when a server may have forgotten this call; [`Nanos::MAX`] for never.
    pub(super) fn forgotten_ns(&self, call: &Call) -> Nanos {
        let (asked_ns, answered_ns) = self.deaths.window(call);
        let crashed_ns = self.server_faults.first_start(asked_ns);
        if crashed_ns <= answered_ns.saturating_add(STORED_WITHIN_NS) {
            crashed_ns
        } else {
            Nanos::MAX
        }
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

    /// When a call began and ended. A call without an answer ends with its client, whose death may have begun before the call.
    pub(super) fn window(&self, Call { ask, answer, .. }: &Call) -> (Nanos, Nanos) {
        let answered_ns = answer.as_ref().map(|answer| answer.at_ns);
        (ask.at_ns, answered_ns.unwrap_or_else(|| self.of(&ask.client, ask.at_ns).max(ask.at_ns)))
    }
}

/// The releases and immediate breaks of one lock, and the faults that lose leases.
///
/// A call counts whatever its answer was: a driver may have sent it twice. But it counts only against promises that were asked
/// for before it ended. A late release must not undo a renewal that came after its caller gave up. A clean-up counts only against
/// what its own client was promised.
#[derive(Debug)]
pub(super) struct Endings<'a> {
    pub(super) losses: &'a Windows,
    /// The releases, by owner.
    releases: BTreeMap<&'a str, Windows>,
    /// The releases, by owner and client.
    releases_by: BTreeMap<(&'a str, &'a str), Windows>,
    /// The clean-ups, by owner and client.
    clean_ups: BTreeMap<(&'a str, &'a str), Windows>,
    /// The breaks, by the prefix of the owner that they name. A break that names nobody has the empty prefix.
    breaks: BTreeMap<&'a str, Windows>,
    start_lengths: BTreeSet<usize>,
    /// The breaks of a whole lock that may have hit several holders. Such a break names only one of them.
    of_sharers: Windows,
    /// The owners that the breaks in `of_sharers` cannot have hit.
    writers: BTreeSet<&'a str>,
}

impl<'a> Endings<'a> {
    pub(super) fn new(
        calls: &[&'a Call],
        shares: &Shares<'a>,
        deaths: &Deaths<'_>,
        losses: &'a Windows,
    ) -> Self {
        let of =
            |ops: &'static [Op]| calls.iter().copied().filter(|call| ops.contains(&call.ask.op));
        let by_client = |call: &'a Call| {
            ((call.owner().unwrap_or_default(), call.ask.client.as_str()), deaths.window(call))
        };
        let releases = || of(&[Op::Release]).map(by_client);
        let (releases_by, clean_ups) =
            (grouped(releases()), grouped(of(&[Op::Abandon]).map(by_client)));
        let releases = grouped(releases().map(|((owner, _), window)| (owner, window)));
        let breaks = || of(&[Op::Break, Op::BreakHolder]).map(|call| (broken(call), call));
        let of_sharers = breaks()
            .filter(|(start, call)| call.ask.op == Op::Break && shares.may_be_a_sharer(start));
        let of_sharers = Windows::new(of_sharers.map(|(_, call)| deaths.window(call)).collect());
        let breaks = grouped(breaks().map(|(start, call)| (start, deaths.window(call))));
        let start_lengths = breaks.keys().map(|start| start.len()).collect();
        let writers = shares.writers().collect();
        Self {
            losses,
            releases,
            releases_by,
            clean_ups,
            breaks,
            start_lengths,
            of_sharers,
            writers,
        }
    }

    /// The earliest time at which something may have ended what `client` was promised for `owner` at `since`.
    pub(super) fn first(&self, owner: &'a str, since: Nanos, client: &'a str) -> Nanos {
        let own = self.clean_ups.get(&(owner, client));
        self.first_with(owner, since, self.releases.get(owner).into_iter().chain(own))
    }

    /// As [`Self::first`], but ignores the releases and clean-ups of `client`. It is slower where many clients share the owner.
    pub(super) fn first_by_others(&self, owner: &str, since: Nanos, client: &str) -> Nanos {
        let releases =
            self.releases_by.range((owner, "")..).take_while(|((of, _), _)| *of == owner);
        let others = releases.filter(|((_, by), _)| !is_part_of(by, client));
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
        let all = all.chain((!self.writers.contains(owner)).then_some(&self.of_sharers));
        all.map(|windows| windows.first_start(since)).min().unwrap_or(Nanos::MAX)
    }
}

/// The prefix of the owner that a break names.
pub(super) fn broken(call: &Call) -> &str {
    let answered = call.success().and_then(|answer| answer.owner.as_deref());
    let is_of_one = matches!(call.ask.op, Op::BreakHolder | Op::BreakHolderAtExpiry);
    let asked = call.ask.owner.as_deref().filter(|_| is_of_one);
    answered.or(asked).unwrap_or_default()
}

/// The entry of the only owner whose id begins with `start`.
pub(super) fn by_start<'a, 'b, T>(
    owners: &'b BTreeMap<&'a str, T>,
    start: &str,
) -> Option<(&'a str, &'b T)> {
    let from_there = owners.range::<str, _>((Bound::Included(start), Bound::Unbounded));
    let mut all = from_there.take_while(|(owner, _)| owner.starts_with(start));
    let (owner, found) = all.next().filter(|_| !start.is_empty())?;
    (*owner == start || all.next().is_none()).then_some((owner, found))
}

/// The client itself, and each client that it is a part of: `web/17` is a part of `web`.
pub(super) fn wholes(client: &str) -> impl Iterator<Item = &str> {
    iter::successors(Some(client), |part| Some(part.rsplit_once('/')?.0))
}

/// A client is also a part of itself.
pub(super) fn is_part_of(part: &str, whole: &str) -> bool {
    wholes(part).any(|it| it == whole)
}
