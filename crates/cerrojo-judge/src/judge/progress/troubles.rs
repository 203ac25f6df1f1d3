//! The faults and delays of a history, and how much time they cost a client.

use std::collections::BTreeMap;

use crate::{
    history::{Bounds, Call, Nanos, Op, Outcome, Transcript},
    judge::{
        grant::NANOS_PER_MS,
        intervals::{Interval, Intervals},
        locks::wholes,
    },
};

/// The round trips of a call on an open connection, and of one that must first connect and log in.
const TRIPS_OPEN: Nanos = 2;
const TRIPS_MAX: Nanos = 12;

/// By when a lock server has done a request that nothing has delayed.
const DONE_WITHIN_MS: u64 = 100;

pub(super) fn nanos(ms: u64) -> Nanos {
    ms.saturating_mul(NANOS_PER_MS)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    /// A round trip takes up to so much longer.
    Delays(Nanos),
    /// Connections end, or requests and answers get lost.
    Breaks,
}

#[derive(Debug)]
pub(super) struct Troubles<'a> {
    pub(super) bounds: &'a Bounds,
    /// The faults and delays that hit all clients.
    of_servers: Intervals<Effect>,
    has_several_servers: bool,
    by_client: BTreeMap<&'a str, Intervals<Effect>>,
    /// When each client last asked for any lock.
    last_acquires: BTreeMap<&'a str, Nanos>,
    /// The faults by which the store loses leases.
    pub(super) losses: Intervals<()>,
}

impl<'a> Troubles<'a> {
    pub(super) fn of(transcript: &'a Transcript, bounds: &'a Bounds) -> Self {
        let history = &transcript.history;
        let servers = history.start.as_ref().map_or(&[][..], |start| &start.servers);
        let faults = history.faults.iter();
        let faults = faults.map(|it| (&it.on, (it.at_ns, it.until_ns), Effect::Breaks));
        let delays = transcript.delays.iter().map(|it| {
            (&it.on, (it.at_ns, it.until_ns), Effect::Delays(it.by_ms.map_or(Nanos::MAX, nanos)))
        });
        let (mut of_servers, mut by_client) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for (on, interval, effect) in faults.chain(delays) {
            if on.is_empty() || on.iter().any(|name| servers.contains(name)) {
                of_servers.push((interval, effect));
                continue;
            }
            for client in on {
                by_client.entry(client.as_str()).or_default().push((interval, effect));
            }
        }
        let of_servers = of_servers.into_iter().collect();
        let by_client = by_client.into_iter().map(|(key, all)| (key, all.into_iter().collect()));
        let losses = history.faults.iter().filter(|fault| fault.loses_leases);
        let losses = losses.map(|fault| ((fault.at_ns, fault.until_ns), ())).collect();
        let has_several_servers = servers.len() > 1;
        let mut last_acquires = BTreeMap::new();
        for Call { ask, .. } in history.calls.iter().filter(|call| call.ask.op == Op::Acquire) {
            let last_ns = last_acquires.entry(ask.client.as_str()).or_default();
            *last_ns = ask.at_ns.max(*last_ns);
        }
        let by_client = by_client.collect();
        Self { bounds, of_servers, has_several_servers, by_client, last_acquires, losses }
    }

    /// Whether a call of `client` in this time may have failed. The machine may need the other half of the call's limit.
    pub(super) fn may_fail(&self, client: &str, during: Interval) -> bool {
        let limit_ns = nanos(self.bounds.call_limit_ms);
        self.cost(client, during, limit_ns) >= limit_ns / 2
    }

    /// For how much of this time, and of the recovery before it, `client` may have waited in vain for calls with this limit.
    pub(super) fn cost(&self, client: &str, (from, to): Interval, limit_ns: Nanos) -> Nanos {
        let recovery_ns = nanos(self.bounds.recovery_ms);
        let from = from.saturating_sub(recovery_ns);
        let cost = |((start_ns, end_ns), effect): (Interval, Effect)| {
            let length_ns = end_ns.min(to) - start_ns.max(from);
            match effect {
                Effect::Delays(by_ns) if !fails(by_ns, end_ns - start_ns, limit_ns) => {
                    length_ns.min(by_ns.saturating_mul(TRIPS_MAX))
                }
                _ => length_ns.saturating_add(recovery_ns.max(limit_ns)),
            }
        };
        self.meeting(client, (from, to)).map(cost).fold(0, Nanos::saturating_add)
    }

    /// When the faults and delays that hit `client` in this time let its last request arrive. `None`: there were none.
    pub(super) fn over(&self, client: &str, during: Interval) -> Option<Nanos> {
        let (limit_ns, recovery_ns) =
            (nanos(self.bounds.call_limit_ms), nanos(self.bounds.recovery_ms));
        let over = |((start_ns, end_ns), effect): (Interval, Effect)| match effect {
            Effect::Delays(by_ns) if !fails(by_ns, end_ns - start_ns, limit_ns / 2) => None,
            _ => Some(end_ns.saturating_add(recovery_ns)),
        };
        self.meeting(client, during).filter_map(over).max()
    }

    /// Whether a request that `client` sent within this call may have failed. A delay does that only if the call was long.
    pub(super) fn may_lose_a_request(&self, client: &str, during: Interval) -> bool {
        let is_long = during.1 - during.0 >= nanos(self.bounds.call_limit_ms) / 2;
        self.breaks(client, during) || is_long && self.over(client, during).is_some()
    }

    /// Whether delays can have made lost races cost `client` half of a call's limit in this time.
    pub(super) fn is_slow_in_races(&self, client: &str, during: Interval) -> bool {
        let cost = |((start_ns, end_ns), effect): (Interval, Effect)| match effect {
            Effect::Delays(by_ns) => {
                let length_ns = end_ns.min(during.1) - start_ns.max(during.0);
                length_ns.min(by_ns.saturating_mul(TRIPS_MAX))
            }
            Effect::Breaks => 0,
        };
        let cost_ns = self.meeting(client, during).map(cost).fold(0, Nanos::saturating_add);
        self.bounds.has_races && cost_ns >= nanos(self.bounds.call_limit_ms) / 2
    }

    /// By when the last request of this call has arrived, if one may have outlived the call. The first copy is sent after a
    /// quarter of the call's limit, or after a failure.
    pub(super) fn last_copy(&self, call: &Call, during: Interval) -> Option<Nanos> {
        let client = call.ask.client.as_str();
        let may_have_one = self.bounds.sends_copies
            && (during.1 - during.0 >= nanos(self.bounds.call_limit_ms) / 4
                || call.outcome() == Outcome::Unknown
                || self.breaks(client, during));
        self.over(client, during).filter(|_| may_have_one)
    }

    /// Whether a request sent at `next_ns` may overtake an acquire that was dropped at the end of this time. That takes a fault, or
    /// lock servers and an acquire that was just sent. A client of those that goes on releases again.
    pub(super) fn may_be_overtaken(&self, client: &str, during: Interval, next_ns: Nanos) -> bool {
        let cost_ns = self.cost(client, (during.0, next_ns), nanos(self.bounds.call_limit_ms));
        let is_new = next_ns - during.0 < nanos(DONE_WITHIN_MS).saturating_add(cost_ns);
        let is_last = self.last_acquires.get(client).is_none_or(|last_ns| *last_ns <= during.1);
        self.over(client, (during.1, during.1)).is_some()
            || self.bounds.sends_copies && is_new && is_last
    }

    /// Whether the calls of a lease show a store like Redlock, where a majority of the nodes has the lease.
    pub(super) fn is_by_majority(&self, calls: &[&Call]) -> bool {
        self.has_several_servers
            && calls.iter().filter_map(|it| it.success()).all(|answer| answer.token.is_none())
    }

    /// Whether a server may have crashed in this time.
    pub(super) fn may_crash(&self, during: Interval) -> bool {
        self.of_servers.meeting(during).any(|(_, effect)| *effect == Effect::Breaks)
    }

    fn breaks(&self, client: &str, during: Interval) -> bool {
        self.meeting(client, during).any(|(_, effect)| effect == Effect::Breaks)
    }

    fn meeting(&self, client: &str, during: Interval) -> impl Iterator<Item = (Interval, Effect)> {
        let hit =
            wholes(client).filter_map(|name| self.by_client.get(name)).chain([&self.of_servers]);
        hit.flat_map(move |all| all.meeting(during)).map(|(interval, effect)| (interval, *effect))
    }
}

/// Whether a delay of this length makes even a call on an open connection miss its limit.
fn fails(by_ns: Nanos, length_ns: Nanos, limit_ns: Nanos) -> bool {
    by_ns.saturating_mul(TRIPS_OPEN).min(length_ns) >= limit_ns
}
