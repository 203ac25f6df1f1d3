//! The times in which somebody may have held a lock or waited for it.
//!
//! The verdict on the service asks how long a lease certainly lasted. This asks how long it can have lasted.

use std::collections::HashMap;

use super::{
    intervals::{Interval, Intervals},
    troubles::{Troubles, nanos},
};
use crate::{
    history::{Ask, Call, Nanos, Op, Outcome},
    judge::{clients::is_part_of, locks::Lock, shares::Kind},
};

/// A server may answer a release before it has stored it. A crash within this time brings the lease back.
const STORED_WITHIN_MS: u64 = 1000;

/// What can have kept others from one lock.
#[derive(Debug)]
pub(super) struct Holds<'a> {
    /// Each from the time of asking, since its owner may have stood in the queue. One that nobody heard of has its request.
    asked: Intervals<(Kind, Option<&'a Ask>)>,
    /// Each from the latest time at which it was granted.
    granted: Intervals<()>,
    /// The refused acquires that had a reason to stand in the queue.
    waiters: Intervals<()>,
    /// The times in which a restore may have brought back any lease.
    restored: Intervals<()>,
    /// By the start of the owner: its last hold's first request, and the latest end of that hold.
    ends: HashMap<&'a str, (&'a Call, Nanos)>,
    /// The renewals that succeeded when their leases must have ended.
    pub(super) late_renewals: Vec<&'a Call>,
}

/// One owner's time.
#[derive(Debug)]
struct Hold<'a> {
    acquire: &'a Call,
    granted_ns: Nanos,
    /// When its latest acquire was answered.
    heard_ns: Nanos,
    /// The latest time at which a call can have started the TTL.
    renewed_ns: Nanos,
    /// The longest so far. `None`: the lease has none.
    ttl_ns: Option<Nanos>,
    /// The request, until a grant is heard of. The owner may be a waiter that nobody removes.
    unheard: Option<&'a Ask>,
    /// By when it has certainly ended.
    ended_ns: Option<Nanos>,
    clients: Vec<&'a str>,
}

impl<'a> Holds<'a> {
    pub(super) fn of(lock: &Lock<'a>, troubles: &Troubles<'_>) -> Self {
        let mut finder = Finder::new(lock, troubles);
        lock.calls.iter().for_each(|call| finder.add(call));
        let all = Vec::from_iter(finder.all.iter().map(|hold| (hold, finder.end(hold))));
        let restored = finder.restored();
        let asked = all.iter().map(|(it, end_ns)| {
            ((it.acquire.ask.at_ns, *end_ns), (kind_of(it.acquire), it.unheard))
        });
        let end = |(start, place): (&&'a str, &usize)| {
            all.get(*place).map(|(hold, end_ns)| (*start, (hold.acquire, *end_ns)))
        };
        let granted = all.iter().map(|(it, end_ns)| (it.granted_ns, *end_ns));
        let mut holds = Self {
            asked: asked.chain(restored.iter().map(|it| (*it, (Kind::Writer, None)))).collect(),
            granted: granted.chain(restored.iter().copied()).map(|it| (it, ())).collect(),
            waiters: Intervals::from_iter([]),
            restored: restored.iter().map(|it| (*it, ())).collect(),
            ends: finder.by_start.iter().filter_map(end).collect(),
            late_renewals: finder.late_renewals,
        };
        holds.find_waiters(finder.refused);
        holds
    }

    /// Whether a holder or a waiter may have kept out `client` at some moment of this time. Its own attempts do not count.
    pub(super) fn may_refuse(&self, client: &str, kind: Kind, during: Interval) -> bool {
        let is_own = |ask: &Ask| ask.at_ns >= during.0 && is_part_of(&ask.client, client);
        let keeps_out = |(held, unheard): &(Kind, Option<&Ask>)| {
            (kind, *held) != (Kind::Reader, Kind::Reader) && !unheard.is_some_and(is_own)
        };
        self.asked.meeting(during).any(|(_, hold)| keeps_out(hold))
            || self.waiters.meeting(during).next().is_some()
    }

    /// The request and the end of this owner's last hold, if that must have ended before this time.
    pub(super) fn ended_before(&self, owner: &str, at_ns: Nanos) -> Option<(&'a Call, Nanos)> {
        let is_restored = self.restored.meeting((at_ns, at_ns)).next().is_some();
        self.ends
            .get(start_of(owner))
            .copied()
            .filter(|(_, end_ns)| *end_ns < at_ns && !is_restored)
    }

    /// The parts of this time in which nobody can have held the lock.
    pub(super) fn free(&self, during: Interval) -> Vec<Interval> {
        self.granted.gaps(during)
    }

    /// A waiter counts if it came behind a holder, or behind a waiter that counts. So those that only met each other do not.
    fn find_waiters(&mut self, mut open: Vec<(&Call, Interval)>) {
        let mut found = Vec::new();
        loop {
            let before = found.len();
            found.extend(open.extract_if(.., |(call, during)| {
                self.may_refuse(&call.ask.client, kind_of(call), *during)
            }));
            if found.len() == before {
                return;
            }
            self.waiters = found.iter().map(|(_, during)| (*during, ())).collect();
        }
    }
}

fn kind_of(acquire: &Call) -> Kind {
    Kind::of(acquire.share().unwrap_or_default())
}

struct Finder<'a, 'b> {
    lock: &'b Lock<'a>,
    troubles: &'b Troubles<'b>,
    all: Vec<Hold<'a>>,
    /// The place in `all` of each owner's latest hold. A grant may have another owner than its request; both are here.
    latest: HashMap<&'a str, usize>,
    /// The same by the first characters, which are all that a break may tell.
    by_start: HashMap<&'a str, usize>,
    refused: Vec<(&'a Call, Interval)>,
    late_renewals: Vec<&'a Call>,
}

/// A break names at least so many characters of an owner.
const START_LENGTH: usize = 8;

fn start_of(owner: &str) -> &str {
    owner.get(..START_LENGTH).unwrap_or(owner)
}

impl<'a, 'b> Finder<'a, 'b> {
    fn new(lock: &'b Lock<'a>, troubles: &'b Troubles<'b>) -> Self {
        let (all, latest, by_start, refused, late_renewals) = Default::default();
        Self { lock, troubles, all, latest, by_start, refused, late_renewals }
    }

    fn add(&mut self, call: &'a Call) {
        let during = self.lock.deaths.window(call);
        let owner = call.owner().unwrap_or_default();
        let place = self.latest.get(owner).copied();
        match (call.ask.op, call.outcome()) {
            (Op::Acquire, Outcome::Refused) => {
                self.refused.push((call, during));
                // Under a fault, the waiter may have failed to leave the queue.
                match self.troubles.may_lose_a_request(&call.ask.client, during) {
                    true => self.acquire(call, (during.1, during.1)),
                    false => self.end_unheard(place, during),
                }
            }
            (Op::Acquire, _) => self.acquire(call, during),
            (Op::Renew | Op::Resume | Op::Detach, Outcome::Ok | Outcome::Unknown) => {
                self.late_renewals.extend(self.is_late(place, call).then_some(call));
                self.renew(place, call, during);
            }
            (Op::Release, Outcome::Ok) => self.end_at(place, during),
            (Op::Abandon, Outcome::Ok | Outcome::Refused) => self.end_unheard(place, during),
            (Op::Break | Op::BreakHolder, Outcome::Ok) => {
                // An owner that has not heard of its grant yet asks again.
                let knows =
                    |place: &usize| self.all.get(*place).is_some_and(|it| it.heard_ns < during.0);
                self.end_at(self.by_start.get(start_of(owner)).copied().filter(knows), during);
            }
            _ => {}
        }
    }

    /// A retry by the same owner goes on with its hold.
    fn acquire(&mut self, call: &'a Call, during: Interval) {
        let asked = call.ask.owner.as_deref().unwrap_or_default();
        let goes_on = |place: &usize| self.all.get(*place).is_some_and(|it| it.ended_ns.is_none());
        let place = self.latest.get(asked).copied().filter(goes_on).unwrap_or(self.all.len());
        if place == self.all.len() {
            let is_prompt =
                call.success().is_some() && !self.troubles.may_fail(&call.ask.client, during);
            self.all.push(Hold {
                acquire: call,
                granted_ns: if is_prompt { during.1 } else { during.0 },
                heard_ns: 0,
                renewed_ns: 0,
                ttl_ns: None,
                unheard: Some(&call.ask),
                ended_ns: None,
                clients: Vec::new(),
            });
        }
        for owner in [asked].into_iter().chain(call.owner()) {
            self.latest.insert(owner, place);
            self.by_start.insert(start_of(owner), place);
        }
        if let Some(hold) = self.all.get_mut(place) {
            hold.heard_ns = during.1;
        }
        self.renew(Some(place), call, during);
    }

    fn renew(&mut self, place: Option<usize>, call: &'a Call, (_, answered_ns): Interval) {
        let Some(hold) = place.and_then(|place| self.all.get_mut(place)) else { return };
        // The answer's TTL is the part that the client may trust.
        let percent = self.troubles.bounds.validity_percent.max(1);
        let granted = call.success().and_then(|it| it.ttl_ms).map(|ms| nanos(ms) / percent * 100);
        hold.ttl_ns = hold.ttl_ns.max(call.ask.ttl_ms.map(nanos)).max(granted);
        hold.unheard = hold.unheard.filter(|_| call.success().is_none());
        hold.renewed_ns = hold.renewed_ns.max(answered_ns);
        if !hold.clients.contains(&call.ask.client.as_str()) {
            hold.clients.push(&call.ask.client);
        }
    }

    fn is_late(&self, place: Option<usize>, call: &Call) -> bool {
        let hold = place.and_then(|place| self.all.get(place));
        let Some(hold) = hold.filter(|hold| hold.ended_ns.is_none()) else { return false };
        let is_restored =
            self.troubles.losses.meeting((hold.acquire.ask.at_ns, call.ask.at_ns)).next();
        call.ask.op != Op::Detach
            && call.success().is_some()
            && is_restored.is_none()
            && self.end(hold) < call.ask.at_ns
    }

    /// The clean-up of a lease that was granted may leave it to other processes, so it shows no end.
    fn end_unheard(&mut self, place: Option<usize>, during: Interval) {
        let is_unheard =
            |place: &usize| self.all.get(*place).is_some_and(|hold| hold.unheard.is_some());
        self.end_at(place.filter(is_unheard), during);
    }

    fn end_at(&mut self, place: Option<usize>, (asked_ns, answered_ns): Interval) {
        let stored_ns = answered_ns.saturating_add(nanos(STORED_WITHIN_MS));
        let hold = place.and_then(|place| self.all.get_mut(place));
        if let Some(hold) = hold.filter(|_| !self.troubles.may_crash((asked_ns, stored_ns))) {
            hold.ended_ns.get_or_insert(answered_ns);
        }
    }

    /// A restore may bring back any lease and any waiter.
    fn restored(&self) -> Vec<Interval> {
        let ttl_ns = self.all.iter().filter_map(|hold| hold.ttl_ns).max().unwrap_or_default();
        let lasts_ns = ttl_ns.saturating_add(nanos(self.troubles.bounds.silent_waiter_ms));
        let losses = self.troubles.losses.meeting((0, Nanos::MAX));
        losses
            .map(|((at_ns, until_ns), ())| (at_ns, self.expiry(until_ns, lasts_ns, &[""])))
            .collect()
    }

    fn end(&self, hold: &Hold<'_>) -> Nanos {
        let (Some(ttl_ns), None) = (hold.ttl_ns, hold.ended_ns) else {
            return hold.ended_ns.unwrap_or(Nanos::MAX);
        };
        let queued_ms = hold.unheard.map_or(0, |_| self.troubles.bounds.silent_waiter_ms);
        self.expiry(hold.renewed_ns, ttl_ns.saturating_add(nanos(queued_ms)), &hold.clients)
    }

    /// Each fault and each death that comes before the TTL is over may start it anew, as a failover or a late request does.
    fn expiry(&self, since_ns: Nanos, ttl_ns: Nanos, clients: &[&str]) -> Nanos {
        let lasts_ns = ttl_ns.saturating_add(nanos(self.troubles.bounds.late_end_ms));
        let mut renewed_ns = since_ns;
        loop {
            let during = (since_ns, renewed_ns.saturating_add(lasts_ns));
            let restarts = clients.iter().flat_map(|client| {
                let died_ns = Some(self.lock.deaths.of(client, since_ns));
                [self.troubles.over(client, during), died_ns.filter(|it| *it <= during.1)]
            });
            match restarts.flatten().max() {
                Some(later_ns) if later_ns > renewed_ns => renewed_ns = later_ns,
                _ => return during.1,
            }
        }
    }
}
