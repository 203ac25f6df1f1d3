//! How long each owner's lease, or its place in the queue, can have lasted.
//!
//! The verdict on the service asks how long a lease certainly lasted. This is the other bound.

use std::collections::BTreeMap;

use cerrojo::Share;

use super::troubles::{Troubles, nanos};
use crate::{
    history::{Call, Nanos, Op, Outcome},
    judge::{
        intervals::Interval,
        locks::{Lock, STORED_WITHIN_NS, by_start},
    },
};

/// One owner's time as a waiter and holder.
#[derive(Debug)]
pub(super) struct Hold<'a> {
    pub(super) acquire: &'a Call,
    pub(super) asked_ns: Nanos,
    pub(super) granted_ns: Nanos,
    /// False until a grant is heard of. The owner may be a waiter that nobody removes.
    pub(super) is_heard: bool,
    /// Whether all of the owner's acquires were refused. The owner may still have failed to leave the queue.
    pub(super) is_refusal: bool,
    /// By when the owner was certainly a reader.
    pub(super) downgraded_ns: Option<Nanos>,
    /// When the owner's latest acquire was answered.
    answered_ns: Nanos,
    /// The latest time at which a call can have started the TTL.
    renewed_ns: Nanos,
    /// By when the owner's last acquire has arrived, if it ever does.
    arrived_ns: Nanos,
    /// The time of the last acquire, if it was dropped without waiting for its time limit.
    dropped: Option<Interval>,
    /// By when all late copies of the owner's acquires have arrived.
    copied_ns: Option<Nanos>,
    /// The longest TTL so far. `None`: the lease has no TTL.
    ttl_ns: Option<Nanos>,
    /// When the first release was asked for.
    releasing_ns: Option<Nanos>,
    /// The earliest time at which the lease can expire, if a grant was heard of.
    expiring_ns: Option<Nanos>,
    /// By when a call has certainly ended the hold.
    ended_ns: Option<Nanos>,
    clients: Vec<&'a str>,
}

impl<'a> Hold<'a> {
    fn new(acquire: &'a Call, granted_ns: Nanos) -> Self {
        Self {
            acquire,
            asked_ns: acquire.ask.at_ns,
            granted_ns,
            is_heard: false,
            is_refusal: true,
            downgraded_ns: None,
            answered_ns: 0,
            renewed_ns: 0,
            arrived_ns: 0,
            dropped: None,
            copied_ns: None,
            ttl_ns: None,
            releasing_ns: None,
            expiring_ns: None,
            ended_ns: None,
            clients: Vec::new(),
        }
    }
}

/// The holds of one lock.
pub(super) struct Owners<'a, 'b> {
    lock: &'b Lock<'a>,
    troubles: &'b Troubles<'b>,
    pub(super) all: Vec<Hold<'a>>,
    /// The place in `all` of each owner's latest hold. A grant may have another owner than its request; both are here.
    pub(super) latest: BTreeMap<&'a str, usize>,
    /// The refused acquires. One that may have stayed in the queue has the place of its hold.
    pub(super) refused: Vec<(&'a Call, Option<usize>)>,
    /// The renewals that succeeded when their leases must have ended.
    pub(super) late_renewals: Vec<&'a Call>,
    /// The exclusive grants, by the time of asking. Each has the earliest answer of itself and all later ones.
    writers: Vec<Interval>,
}

impl<'a, 'b> Owners<'a, 'b> {
    pub(super) fn of(lock: &'b Lock<'a>, troubles: &'b Troubles<'b>) -> Self {
        let (all, latest, refused, late_renewals, writers) = Default::default();
        let mut owners = Self { lock, troubles, all, latest, refused, late_renewals, writers };
        lock.calls.iter().for_each(|call| owners.add(call));
        let mut earliest_ns = Nanos::MAX;
        for (_, answered_ns) in owners.writers.iter_mut().rev() {
            earliest_ns = earliest_ns.min(*answered_ns);
            *answered_ns = earliest_ns;
        }
        owners
    }

    /// The latest end of a hold. An exclusive grant that was asked for after all of its calls shows that it had ended.
    pub(super) fn end(&self, hold: &Hold<'_>) -> Nanos {
        self.end_by_itself(hold).min(self.next_writer(hold.renewed_ns.max(hold.arrived_ns)))
    }

    pub(super) fn end_by_itself(&self, hold: &Hold<'_>) -> Nanos {
        let (Some(ttl_ns), None) = (hold.ttl_ns, hold.ended_ns) else {
            return hold.ended_ns.unwrap_or(Nanos::MAX);
        };
        let queued_ms = if hold.is_heard { 0 } else { self.troubles.bounds.silent_waiter_ms };
        self.expiry(hold.renewed_ns, ttl_ns.saturating_add(nanos(queued_ms)), &hold.clients)
    }

    /// The lease that a late copy of the acquire may have got after this hold. No call ends that lease. A copy that arrives
    /// during the hold only finds its owner's grant.
    pub(super) fn copy_of(&self, hold: &Hold<'a>) -> Option<Hold<'a>> {
        let (ask, renewed_ns) = (&hold.acquire.ask, hold.copied_ns?);
        let left_ns = if hold.is_refusal { hold.answered_ns } else { self.end(hold) };
        let ends = [hold.releasing_ns, hold.expiring_ns, self.first_break(hold.asked_ns)];
        let asked_ns = ends.into_iter().flatten().fold(left_ns, Nanos::min).checked_add(1)?;
        let copy = Hold {
            asked_ns,
            is_refusal: false,
            renewed_ns,
            ttl_ns: ask.ttl_ms.map(nanos),
            clients: vec![&ask.client],
            ..Hold::new(hold.acquire, asked_ns)
        };
        Some(copy).filter(|copy| asked_ns <= self.end(copy))
    }

    /// The earliest time from this one on at which a break can have freed the lock.
    fn first_break(&self, since_ns: Nanos) -> Option<Nanos> {
        let breaks =
            self.lock.calls.iter().filter(|it| matches!(it.ask.op, Op::Break | Op::BreakHolder));
        let mut windows = breaks.map(|call| self.lock.deaths.window(call));
        windows.find(|during| during.1 >= since_ns).map(|during| during.0.max(since_ns))
    }

    /// A restore may bring back any lease and any waiter.
    pub(super) fn restored(&self) -> Vec<Interval> {
        let ttl_ns = self.all.iter().filter_map(|hold| hold.ttl_ns).max().unwrap_or_default();
        let lasts_ns = ttl_ns.saturating_add(nanos(self.troubles.bounds.silent_waiter_ms));
        let end = |until_ns| self.expiry(until_ns, lasts_ns, &[""]).min(self.next_writer(until_ns));
        let losses = self.troubles.losses.meeting((0, Nanos::MAX));
        losses.map(|((at_ns, until_ns), ())| (at_ns, end(until_ns))).collect()
    }

    /// The first answer to an exclusive grant that was asked for after this time.
    fn next_writer(&self, since_ns: Nanos) -> Nanos {
        let next = self.writers.partition_point(|(asked_ns, _)| *asked_ns <= since_ns);
        self.writers.get(next).map_or(Nanos::MAX, |(_, answered_ns)| *answered_ns)
    }

    fn add(&mut self, call: &'a Call) {
        let during = self.lock.deaths.window(call);
        let owner = call.owner().unwrap_or_default();
        let place = self.latest.get(owner).copied();
        if call.ask.op == Op::Release
            && let Some(hold) = place.and_then(|place| self.all.get_mut(place))
        {
            hold.releasing_ns.get_or_insert(during.0);
        }
        // An owner that has not heard of its grant yet asks again.
        let knows = |place: &usize| {
            self.all.get(*place).is_some_and(|it| it.is_heard && it.answered_ns < during.0)
        };
        match (call.ask.op, call.outcome()) {
            // Under a fault, or after a lost race, the waiter may have failed to leave the queue.
            (Op::Acquire, Outcome::Refused)
                if self.troubles.may_lose_a_request(&call.ask.client, during)
                    || self.troubles.last_copy(call, during).is_some()
                    || self.may_be_outrun(call, during) =>
            {
                let place = self.acquire(call, (during.1, during.1));
                self.refused.push((call, Some(place)));
            }
            (Op::Acquire, Outcome::Refused) => {
                self.refused.push((call, None));
                self.end_unheard(place, during);
            }
            (Op::Acquire, _) => _ = self.acquire(call, during),
            (Op::Renew | Op::Resume | Op::Detach, Outcome::Ok | Outcome::Unknown) => {
                self.late_renewals.extend(self.is_late(place, call).then_some(call));
                self.renew(place, call, during);
            }
            (Op::Downgrade, Outcome::Ok) if self.is_stored(during) => {
                if let Some(hold) = place.and_then(|place| self.all.get_mut(place)) {
                    hold.downgraded_ns.get_or_insert(during.1);
                }
            }
            (Op::Release, Outcome::Ok) if self.may_be_undone(place, call, during) => {}
            (Op::Release, Outcome::Ok) => self.end_at(place, during),
            (Op::Release, Outcome::Refused) => self.end_at(place.filter(knows), during),
            (Op::Abandon, Outcome::Refused) if self.may_overtake(place, call) => {}
            (Op::Abandon, Outcome::Ok | Outcome::Refused) => self.end_unheard(place, during),
            (Op::Break | Op::BreakHolder, Outcome::Ok) => {
                let place = by_start(&self.latest, owner).map(|(_, place)| *place);
                self.end_at(place.filter(knows), during);
            }
            _ => {}
        }
    }

    /// Adds an acquire, and returns the index of its hold. A retry by the same owner continues the hold.
    fn acquire(&mut self, call: &'a Call, during: Interval) -> usize {
        let (asked, client) = (call.ask.owner.as_deref().unwrap_or_default(), &call.ask.client);
        let goes_on = |place: &usize| self.all.get(*place).is_some_and(|it| it.ended_ns.is_none());
        let place = self.latest.get(asked).copied().filter(goes_on).unwrap_or(self.all.len());
        let is_granted = call.success().is_some();
        if place == self.all.len() {
            let is_prompt = is_granted && !self.troubles.may_fail(client, during);
            let hold = Hold::new(call, if is_prompt { during.1 } else { during.0 });
            let copied_ns = self.latest.get(asked).and_then(|it| self.all.get(*it)?.copied_ns);
            self.all.push(Hold { copied_ns, ..hold });
            // Only a first request counts, since a retry may find a grant that is older than the retry.
            if is_granted && call.share().is_none_or(Share::is_exclusive) {
                self.writers.push(during);
            }
        }
        for owner in [asked].into_iter().chain(call.owner()) {
            self.latest.insert(owner, place);
        }
        if let Some(hold) = self.all.get_mut(place) {
            let late_ns = self.troubles.over(client, (call.ask.at_ns, during.1));
            hold.arrived_ns = late_ns.filter(|_| !is_granted).unwrap_or(during.1);
            hold.answered_ns = during.1;
            let has_no_error = call.answer.as_ref().is_some_and(|answer| answer.why.is_none());
            hold.dropped = (call.outcome() == Outcome::Unknown && has_no_error).then_some(during);
            let copied_ns = self.troubles.last_copy(call, self.lock.deaths.window(call));
            hold.copied_ns = hold.copied_ns.max(copied_ns);
            hold.is_refusal &= call.outcome() == Outcome::Refused;
        }
        self.renew(Some(place), call, during);
        place
    }

    fn renew(&mut self, place: Option<usize>, call: &'a Call, (_, answered_ns): Interval) {
        let Some(hold) = place.and_then(|place| self.all.get_mut(place)) else { return };
        // The answer's TTL is the part that the client may trust.
        let whole =
            |ms| (nanos(ms) / self.troubles.bounds.validity_percent.max(1)).saturating_mul(100);
        let granted = call.success().and_then(|it| it.ttl_ms).map(whole);
        hold.ttl_ns = hold.ttl_ns.max(call.ask.ttl_ms.map(nanos)).max(granted);
        let promised_ns = call.success().and(call.ask.ttl_ms).map(nanos);
        hold.expiring_ns =
            hold.expiring_ns.max(promised_ns.map(|it| call.ask.at_ns.saturating_add(it)));
        hold.is_heard |= call.success().is_some();
        hold.is_refusal &= !hold.is_heard;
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
            && self.end_by_itself(hold) < call.ask.at_ns
    }

    /// Whether another owner may have changed the lock's record while this far waiter tried to leave it.
    fn may_be_outrun(&self, call: &Call, during: Interval) -> bool {
        let limit_ns = nanos(self.troubles.bounds.call_limit_ms);
        let leaving = (during.1.saturating_sub(limit_ns).max(during.0), during.1);
        let races = |other: &&Call| {
            let (asked_ns, answered_ns) = self.lock.deaths.window(other);
            other.owner() != call.owner() && asked_ns <= leaving.1 && answered_ns >= leaving.0
        };
        self.troubles.is_slow_in_races(&call.ask.client, leaving)
            && self.lock.calls.iter().any(races)
    }

    /// Whether this is the clean-up of a program that ends while its acquire is on the way, which may be granted later.
    fn may_overtake(&self, place: Option<usize>, Call { ask, .. }: &Call) -> bool {
        let goes_on = |later: &&Call| {
            let is_leaving =
                matches!(later.ask.op, Op::Abandon | Op::Release | Op::Resume | Op::Detach);
            later.ask.client == ask.client && later.ask.at_ns > ask.at_ns && !is_leaving
        };
        let dropped = place.and_then(|place| self.all.get(place)?.dropped);
        dropped.is_some_and(|during| self.troubles.may_be_overtaken(&ask.client, during, ask.at_ns))
            && !self.lock.calls.iter().any(goes_on)
    }

    /// Whether another client has renewed the lease during this release. On Redlock, that puts it back on the nodes that lack it.
    fn may_be_undone(&self, place: Option<usize>, release: &Call, during: Interval) -> bool {
        let Some(hold) = place.and_then(|place| self.all.get(place)) else { return false };
        let first = self.lock.calls.partition_point(|it| it.ask.at_ns < hold.asked_ns);
        let mut since =
            self.lock.calls.iter().skip(first).take_while(|it| it.ask.at_ns <= during.1);
        since.any(|call| {
            matches!(call.ask.op, Op::Renew | Op::Resume)
                && call.owner() == release.owner()
                && call.ask.client != release.ask.client
                && call.success().is_some_and(|answer| answer.at_ns >= during.0)
                && self.troubles.is_by_majority(&[hold.acquire, call])
        })
    }

    /// Ends a hold whose grant was never heard of. The clean-up of a known grant shows no end, since it may leave the lease to
    /// other processes.
    fn end_unheard(&mut self, place: Option<usize>, during: Interval) {
        let is_unheard = |place: &usize| self.all.get(*place).is_some_and(|hold| !hold.is_heard);
        self.end_at(place.filter(is_unheard), during);
    }

    fn end_at(&mut self, place: Option<usize>, during: Interval) {
        let place = place.filter(|_| self.is_stored(during));
        if let Some(hold) = place.and_then(|place| self.all.get_mut(place)) {
            hold.ended_ns.get_or_insert(during.1);
        }
    }

    /// Whether no crash can have undone a call of this time.
    fn is_stored(&self, (asked_ns, answered_ns): Interval) -> bool {
        !self.troubles.may_crash((asked_ns, answered_ns.saturating_add(STORED_WITHIN_NS)))
    }

    /// The latest expiry of a lease. Each fault and each death before the TTL is over may restart the TTL, as a failover or a
    /// late request does.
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
