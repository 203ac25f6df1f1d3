//! The reasons for which a caller may be told that its lease is lost.

use std::collections::BTreeMap;

use super::troubles::{Troubles, nanos};
use crate::{
    history::{Bounds, Call, Nanos, Op, Outcome, Seen, Setback},
    judge::{
        grant::less_drift,
        intervals::{Interval, Intervals},
        locks::{Lock, broken, by_start, is_part_of},
        service::BREAKS,
    },
};

/// The outage that a lease survives, in percent of a fresh validity. A guard always has half of that validity left, but the
/// pauses between its retries use some of it.
const SURVIVED_PERCENT: Nanos = 40;

/// The longest outage that a lease with this TTL certainly survives.
pub(super) fn survived_ns(bounds: &Bounds, ttl_ms: u64) -> Nanos {
    (nanos(ttl_ms) / 10_000)
        .saturating_mul(bounds.validity_percent)
        .saturating_mul(SURVIVED_PERCENT)
}

/// The calls of one lock, as losses need them.
#[derive(Debug)]
pub(super) struct Losses<'a> {
    lock: &'a Lock<'a>,
    calls: Intervals<&'a Call>,
    by_owner: BTreeMap<&'a str, Vec<&'a Call>>,
}

impl<'a> Losses<'a> {
    pub(super) fn of(lock: &'a Lock<'a>) -> Self {
        let mut by_owner = BTreeMap::<_, Vec<_>>::new();
        for call in lock.calls.iter().filter(|call| !BREAKS.contains(&call.ask.op)) {
            by_owner.entry(call.owner().unwrap_or_default()).or_default().push(*call);
        }
        let calls = lock.calls.iter().map(|call| (lock.deaths.window(call), *call)).collect();
        Self { lock, calls, by_owner }
    }

    /// Whether one of the leases that the caller kept or asked for in that time had a reason to end.
    pub(super) fn explains(&self, setback: &Setback, troubles: &Troubles<'_>) -> bool {
        let calls = self.calls.meeting((setback.at_ns, setback.until_ns)).map(|(_, call)| *call);
        let mut own = calls.filter(|call| {
            call.ask.at_ns >= setback.at_ns && is_part_of(&call.ask.client, &setback.client)
        });
        own.any(|call| match (call.ask.op, call.outcome()) {
            (Op::Acquire | Op::Resume, Outcome::Ok) => {
                self.was_ended(call, setback.until_ns, troubles)
                    || self.was_cut_off(call, setback.until_ns, troubles)
            }
            (Op::Renew | Op::Resume | Op::Release | Op::Downgrade, Outcome::Refused) => {
                self.was_ended(call, setback.until_ns, troubles)
                    || match self.kept_by(&setback.client, call) {
                        Some(grant) => self.was_cut_off(grant, setback.until_ns, troubles),
                        None => self.had_expired(call),
                    }
            }
            _ => false,
        })
    }

    /// Whether a release, a break, a death or a loss of leases may have ended the lease of `call` by that time.
    fn was_ended(&self, call: &Call, by_ns: Nanos, troubles: &Troubles<'_>) -> bool {
        let calls = self.of_owner(call);
        let life = (calls.first().map_or(0, |first| first.ask.at_ns), by_ns);
        let ends = |it: &&Call| match (it.ask.op, it.outcome()) {
            // A release that is sent twice is refused the second time.
            (Op::Release, Outcome::Refused) => {
                troubles.may_fail(&it.ask.client, self.lock.deaths.window(it))
            }
            (Op::Release, _) => true,
            (Op::Acquire | Op::Resume, _) => {
                self.lock.deaths.of(&it.ask.client, it.ask.at_ns) <= by_ns
            }
            _ => false,
        };
        calls.iter().take_while(|it| it.ask.at_ns <= by_ns).any(ends)
            || troubles.losses.meeting(life).next().is_some()
            || self.was_broken(call.owner().unwrap_or_default(), life, troubles)
    }

    fn was_broken(&self, owner: &str, during: Interval, troubles: &Troubles<'_>) -> bool {
        let hits = |(window, call): (Interval, &&Call)| {
            let is_of_all = matches!(call.ask.op, Op::Break | Op::BreakAtExpiry);
            owner.starts_with(broken(call))
                || is_of_all && self.lock.shares.may_be_a_sharer(owner)
                // A break that is sent twice names only the second holder.
                || troubles.may_fail(&call.ask.client, window)
        };
        self.calls.meeting(during).filter(|(_, call)| BREAKS.contains(&call.ask.op)).any(hits)
    }

    /// Whether the client that got a lease by `grant` had outages that the lease need not survive.
    fn was_cut_off(&self, grant: &Call, by_ns: Nanos, troubles: &Troubles<'_>) -> bool {
        let (Some(ttl_ms), Some(answer)) = (grant.ask.ttl_ms, &grant.answer) else { return false };
        let (client, survived_ns) = (&grant.ask.client, survived_ns(troubles.bounds, ttl_ms));
        // An outage did no harm if an unbroken series of timely renewals followed it.
        let mut renewed_ns = answer.at_ns;
        let own = self.of_owner(grant).iter().filter(|it| it.ask.client == *client);
        for renewal in own.filter(|it| it.ask.op == Op::Renew).filter_map(|it| it.success()) {
            if renewal.at_ns <= by_ns.min(renewed_ns.saturating_add(survived_ns)) {
                renewed_ns = renewed_ns.max(renewal.at_ns);
            }
        }
        let since_ns = renewed_ns.saturating_sub(nanos(ttl_ms)).max(grant.ask.at_ns);
        // A renewal is given up after a third of the TTL.
        let limit_ns = nanos(troubles.bounds.call_limit_ms.min(ttl_ms / 3));
        troubles.cost(client, (since_ns, by_ns.max(answer.at_ns)), limit_ns) >= survived_ns
    }

    /// The call by which `client` began to keep the lease of `call`, unless it has detached it since.
    fn kept_by(&self, client: &str, call: &Call) -> Option<&'a Call> {
        let own = self.of_owner(call).iter().filter(|it| is_part_of(&it.ask.client, client));
        let earlier = own.take_while(|it| it.ask.at_ns < call.ask.at_ns);
        earlier.fold(None, |grant, it| match (it.ask.op, it.outcome()) {
            (Op::Acquire | Op::Resume, Outcome::Ok) => Some(*it),
            (Op::Detach, _) => None,
            _ => grant,
        })
    }

    /// Whether all promised ends of the lease had passed when `call` was answered.
    fn had_expired(&self, call: &Call) -> bool {
        let (asked_ns, answered_ns) = self.lock.deaths.window(call);
        longest_promise(self.of_owner(call), asked_ns)
            .is_none_or(|(end_ns, _)| end_ns <= answered_ns)
    }

    /// The call that had promised a later end than the store has shown, and that end.
    pub(super) fn broken_promise(
        &self,
        seen: &Seen,
        troubles: &Troubles<'_>,
    ) -> Option<(Nanos, &'a Call)> {
        let (_, calls) = by_start(&self.by_owner, &seen.owner)?;
        let is_release = |it: &Call, outcome| {
            it.ask.op == Op::Release && it.ask.at_ns <= seen.at_ns && it.outcome() == outcome
        };
        // An owner that has released may acquire again.
        let mut calls = calls.rsplit(|it| is_release(it, Outcome::Ok)).next()?;
        // Redlock shows the end of a majority of the nodes, and only some of them may have the longer lease.
        let is_by_majority = troubles.is_by_majority(calls);
        // A release with an unknown outcome may have reached one node. What is promised after that call's end still counts.
        let in_doubt = calls.iter().filter(|it| is_by_majority && is_release(it, Outcome::Unknown));
        if let Some(ended_ns) = in_doubt.map(|it| self.lock.deaths.window(it).1).max() {
            calls = calls.get(calls.partition_point(|it| it.ask.at_ns <= ended_ns)..)?;
        }
        let (end_ns, call) = longest_promise(calls, seen.at_ns)?;
        let is_excused = troubles.losses.meeting((call.ask.at_ns, seen.until_ns)).next().is_some();
        // A node may also have lost the lease in a crash.
        let look = (seen.at_ns, seen.at_ns.saturating_add(nanos(troubles.bounds.call_limit_ms)));
        let is_partial = is_by_majority && troubles.may_crash(look);
        (end_ns > seen.until_ns && !is_excused && !is_partial).then_some((end_ns, call))
    }

    fn of_owner(&self, call: &Call) -> &[&'a Call] {
        self.by_owner.get(call.owner().unwrap_or_default()).map_or(&[], Vec::as_slice)
    }
}

/// The latest end that the answers up to that time have given a lease, and the call that gave it.
fn longest_promise<'a>(calls: &[&'a Call], by_ns: Nanos) -> Option<(Nanos, &'a Call)> {
    let promise = |call: &&'a Call| {
        let answer = call.success().filter(|answer| answer.at_ns <= by_ns)?;
        let ttl_ns = less_drift(nanos(answer.ttl_ms.or(call.ask.ttl_ms)?));
        Some((answer.from_ns.unwrap_or(call.ask.at_ns).saturating_add(ttl_ns), *call))
    };
    calls.iter().filter_map(promise).max_by_key(|(end_ns, _)| *end_ns)
}
