//! The reasons for a refusal or a wait: the times in which somebody may have held a lock or waited for it.

use std::collections::BTreeMap;

use super::{
    owners::{Hold, Owners},
    troubles::{Troubles, nanos},
};
use crate::{
    history::{Ask, Call, Nanos, Op},
    judge::{
        Span,
        intervals::{Interval, Intervals},
        locks::{Lock, by_start, is_part_of},
        shares::Kind,
    },
};

/// What can have kept others from one lock.
#[derive(Debug)]
pub(super) struct Holds<'a> {
    /// The holds, each from the time of asking, since its owner may have stood in the queue.
    asked: Intervals<Asked<'a>>,
    /// The holds, each from the latest time at which it can have been granted, with the owner that asked.
    granted: Intervals<&'a str>,
    /// The refused acquires that had a reason to stand in the queue.
    waiters: Intervals<()>,
    /// The dead waiters that a later grant has passed. Without an order of arrival, they may still keep readers out.
    passed: Intervals<()>,
    /// The times in which a restore may have brought back any lease.
    restored: Intervals<()>,
    /// By owner: its last hold's first request, and the latest end of that hold.
    ends: BTreeMap<&'a str, (&'a Call, Nanos)>,
    /// The renewals that succeeded when their leases must have ended.
    pub(super) late_renewals: Vec<&'a Call>,
}

#[derive(Debug)]
struct Asked<'a> {
    kind: Kind,
    /// `None` for what a restore has brought back.
    ask: Option<&'a Ask>,
    is_heard: bool,
}

/// A caller that was refused.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refused<'a> {
    pub(super) client: &'a str,
    pub(super) kind: Kind,
    pub(super) during: Interval,
    /// Whether the caller asked for a set of locks. Its own grants of the set's first names are then no reason for a refusal.
    pub(super) takes_several: bool,
}

impl<'a> Holds<'a> {
    pub(super) fn of(lock: &Lock<'a>, troubles: &Troubles<'_>) -> Self {
        let owners = Owners::of(lock, troubles);
        let copies = Vec::from_iter(owners.all.iter().filter_map(|hold| owners.copy_of(hold)));
        let all = owners.all.iter().chain(&copies);
        let all = Vec::from_iter(all.map(|hold| (hold, owners.end(hold))));
        let restored = owners.restored();
        let anything = || Asked { kind: Kind::Writer, ask: None, is_heard: true };
        let asked = all.iter().filter(|(it, _)| !it.is_refusal);
        let asked = asked.flat_map(|(it, end_ns)| as_asked(it, *end_ns));
        let passed = all.iter().filter(|(it, _)| !it.is_heard && !it.is_refusal);
        let passed = passed.map(|(it, end_ns)| ((*end_ns, owners.end_by_itself(it)), ()));
        let granted =
            all.iter().map(|(it, end_ns)| ((it.granted_ns, *end_ns), asked_by(it.acquire)));
        let end = |(owner, place): (&&'a str, &usize)| {
            let (hold, end_ns) = all.get(*place)?;
            let copy_ns = owners.copy_of(hold).map_or(0, |copy| owners.end(&copy));
            Some((*owner, (hold.acquire, copy_ns.max(*end_ns))))
        };
        let mut holds = Self {
            asked: asked.chain(restored.iter().map(|it| (*it, anything()))).collect(),
            granted: granted.chain(restored.iter().map(|it| (*it, ""))).collect(),
            waiters: Intervals::from_iter([]),
            passed: passed.filter(|((from, to), ())| from < to).collect(),
            restored: restored.iter().map(|it| (*it, ())).collect(),
            ends: owners.latest.iter().filter_map(end).collect(),
            late_renewals: owners.late_renewals.clone(),
        };
        let waiter = |(call, place): &(&'a Call, Option<usize>)| {
            let (client, during) = (call.ask.client.as_str(), lock.deaths.window(call));
            let left = place.and_then(|place| owners.all.get(place));
            let refused = Refused { client, kind: kind_of(call), during, takes_several: false };
            (refused, left.map_or(during.1, |hold| owners.end(hold)))
        };
        holds.find_waiters(owners.refused.iter().map(waiter).collect());
        holds
    }

    /// Whether a holder or a waiter may have kept the caller out at some moment. Its own attempts do not count.
    pub(super) fn may_refuse(&self, refused: Refused<'_>) -> bool {
        let Refused { client, kind, during, takes_several } = refused;
        let is_own = |ask: &Ask| ask.at_ns >= during.0 && is_part_of(&ask.client, client);
        let counts = |it: &&Asked<'_>| it.is_heard && !takes_several || !it.ask.is_some_and(is_own);
        let mut permits = 0_u32;
        let keeps_out = |held: &Asked<'_>| match (kind, held.kind) {
            (Kind::Permits(wanted), Kind::Permits(taken)) if !kind.excludes(held.kind) => {
                permits = permits.saturating_add(taken.taken());
                permits.saturating_add(wanted.taken()) > wanted.total()
            }
            _ => (kind, held.kind) != (Kind::Reader, Kind::Reader),
        };
        self.asked.meeting(during).map(|(_, it)| it).filter(counts).any(keeps_out)
            || self.waiters.meeting(during).next().is_some()
            || kind == Kind::Reader && self.passed.meeting(during).next().is_some()
    }

    /// The request and the end of the last hold of the owner with the prefix `start`, if that hold must have ended before
    /// `at_ns`.
    pub(super) fn ended_before(&self, start: &str, at_ns: Nanos) -> Option<(&'a Call, Nanos)> {
        let is_restored = self.restored.meeting((at_ns, at_ns)).next().is_some();
        let (_, end) = by_start(&self.ends, start)?;
        Some(*end).filter(|(_, end_ns)| *end_ns < at_ns && !is_restored)
    }

    /// The parts of this time in which nobody but the owner of `acquire` can have held the lock.
    pub(super) fn free(&self, acquire: &Call, during: Interval) -> Vec<Interval> {
        self.granted.gaps(during, |owner| *owner != asked_by(acquire))
    }

    /// Finds the waiters that are a reason for a refusal: those that came behind a holder, or behind such a waiter. Waiters
    /// that only met each other are no reason.
    ///
    /// Each entry of `open` has the time until which the waiter may have stood in the queue.
    fn find_waiters(&mut self, mut open: Vec<(Refused<'_>, Nanos)>) {
        let mut found = Vec::new();
        loop {
            let before = found.len();
            found.extend(open.extract_if(.., |(refused, _)| self.may_refuse(*refused)));
            if found.len() == before {
                return;
            }
            let stood = |(it, left_ns): &(Refused<'_>, Nanos)| {
                ((it.during.0, it.during.1.max(*left_ns)), ())
            };
            self.waiters = found.iter().map(stood).collect();
        }
    }
}

/// A hold as it was asked for, and as a reader's from its downgrade on.
fn as_asked<'a>(
    hold: &Hold<'a>,
    end_ns: Nanos,
) -> impl Iterator<Item = (Interval, Asked<'a>)> + use<'a> {
    let (ask, is_heard) = (&hold.acquire.ask, hold.is_heard);
    let part = |kind, during| (during, Asked { kind, ask: Some(ask), is_heard });
    let downgraded_ns = hold.downgraded_ns.filter(|at_ns| *at_ns < end_ns);
    let first = part(kind_of(hold.acquire), (hold.asked_ns, downgraded_ns.unwrap_or(end_ns)));
    [first].into_iter().chain(downgraded_ns.map(|at_ns| part(Kind::Reader, (at_ns, end_ns))))
}

fn kind_of(acquire: &Call) -> Kind {
    Kind::of(acquire.share().unwrap_or_default())
}

fn asked_by(acquire: &Call) -> &str {
    acquire.ask.owner.as_deref().unwrap_or_default()
}

/// The exclusive guards of one lock. A client's tasks wait behind its own guard without asking the store, and a guard outlasts
/// its lease until it hears of a break or a loss.
#[derive(Debug)]
pub(super) struct Guards<'a> {
    /// When each client was sure of the lock.
    sure: Intervals<String>,
    /// When each client sent an acquire.
    asked: Intervals<&'a str>,
}

impl<'a> Guards<'a> {
    pub(super) fn of(lock: &Lock<'a>, beliefs: Vec<Span>) -> Self {
        let sure = beliefs.into_iter().filter(|it| it.share.is_exclusive());
        let asked = lock.calls.iter().map(|call| &call.ask).filter(|ask| ask.op == Op::Acquire);
        Self {
            sure: sure.map(|it| ((it.at_ns, it.until_ns), it.client)).collect(),
            asked: asked.map(|ask| ((ask.at_ns, ask.at_ns), ask.client.as_str())).collect(),
        }
    }

    /// Whether the caller's deadline may have passed behind its client's own guard. A caller that asked the store has passed
    /// that guard.
    pub(super) fn may_refuse(
        &self,
        client: &str,
        during: Interval,
        troubles: &Troubles<'_>,
    ) -> bool {
        // After its deadline, the caller reads who holds the lock.
        let limit_ns = nanos(troubles.bounds.call_limit_ms);
        let read_ns = troubles.cost(client, during, limit_ns).saturating_add(limit_ns / 2);
        let deadline = (during.1.saturating_sub(read_ns).max(during.0), during.1);
        self.sure.meeting(deadline).any(|(_, part)| is_part_of(part, client))
            && !self.asked.meeting(during).any(|(_, part)| is_part_of(part, client))
    }
}
