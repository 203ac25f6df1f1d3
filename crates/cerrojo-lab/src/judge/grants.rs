//! The grants of one lock: between which times each began, and how long it certainly lasted.

use std::collections::HashMap;

use super::{locks::Lock, spans::Span};
use crate::history::{Answer, Call, Nanos, Op, Outcome};

const NANOS_PER_MS: Nanos = 1_000_000;

/// One grant, with the calls that succeeded under it.
#[derive(Debug)]
pub(super) struct Grant<'a> {
    lock: &'a Lock<'a>,
    pub(super) owner: &'a str,
    /// The first call that shows it: the acquire, or a renewal if the acquire had no answer.
    pub(super) first: Success<'a>,
    /// It began no earlier than this, and no later than the answer to `first`.
    pub(super) asked_ns: Nanos,
    /// The renewals and releases, by the time of asking.
    later: Vec<Success<'a>>,
    /// The clients that keep it, each with the time of its death. A store may free a dead keeper's lock.
    keepers: HashMap<&'a str, Nanos>,
    /// Until when the renewals and releases show it to last. Set when all calls are known.
    lasts_ns: Nanos,
    /// From when anything may have ended it, beside the lock's endings.
    unbound_ns: Nanos,
}

/// A call that succeeded.
#[derive(Clone, Copy, Debug)]
pub(super) struct Success<'a> {
    pub(super) call: &'a Call,
    pub(super) answer: &'a Answer,
}

impl Success<'_> {
    /// The end of the TTL, if the call took effect at `at_ns`. `trust` gives the part of the TTL that counts.
    fn expiry(&self, at_ns: Nanos, trust: fn(Nanos) -> Nanos) -> Nanos {
        let ttl_ms = self.answer.ttl_ms.or(self.call.ask.ttl_ms);
        let from_ns = self.answer.from_ns.unwrap_or(at_ns);
        ttl_ms
            .map_or(Nanos::MAX, |ms| from_ns.saturating_add(trust(ms.saturating_mul(NANOS_PER_MS))))
    }

    fn renews(&self) -> bool {
        self.call.ask.op != Op::Release
    }
}

/// The store's clock may run 1 % faster than the history's, and may round to milliseconds.
fn less_drift(ttl_ns: Nanos) -> Nanos {
    (ttl_ns - ttl_ns / 100).saturating_sub(2 * NANOS_PER_MS)
}

impl<'a> Grant<'a> {
    pub(super) fn token(&self) -> Option<u64> {
        self.first.answer.token
    }

    pub(super) fn client(&self) -> &'a str {
        &self.first.call.ask.client
    }

    pub(super) fn answered_ns(&self) -> Nanos {
        self.first.answer.at_ns
    }

    /// The earliest time at which it can have ended, if it began at `began_ns`. A later beginning gives no earlier end.
    pub(super) fn end(&self, began_ns: Nanos) -> Nanos {
        self.promised(&self.first, began_ns, less_drift).max(self.lasts_ns)
    }

    /// The first renewal or release that was asked after `at_ns`, unless the earlier calls had promised the lease beyond `at_ns`.
    pub(super) fn stale_success(&self, at_ns: Nanos) -> Option<&Success<'a>> {
        let (before, after) =
            self.later.split_at(self.later.partition_point(|later| later.call.ask.at_ns <= at_ns));
        let first = self.promised(&self.first, self.asked_ns, less_drift);
        after.first().filter(|_| first.max(self.lasts(before, less_drift)) <= at_ns)
    }

    /// The lease as the client's answers show it.
    pub(super) fn span(&self) -> Span {
        let whole = |ttl_ns| ttl_ns;
        let at_ns = self.answered_ns();
        let first = self.promised(&self.first, self.asked_ns, whole);
        // A grant whose answer came after its end: it lay near the start of its TTL.
        let at_ns = if first < at_ns {
            self.first.answer.from_ns.unwrap_or(self.asked_ns).min(first)
        } else {
            at_ns
        };
        Span {
            name: self.lock.name.to_owned(),
            client: self.client().to_owned(),
            owner: self.owner.to_owned(),
            token: self.token(),
            at_ns,
            until_ns: first.max(self.lasts(&self.later, whole)),
        }
    }

    fn lasts(&self, calls: &[Success<'_>], trust: fn(Nanos) -> Nanos) -> Nanos {
        let ends = calls.iter().map(|later| match later.call.ask.at_ns {
            at_ns if later.renews() => self.promised(later, at_ns, trust),
            at_ns => at_ns,
        });
        ends.max().unwrap_or_default()
    }

    fn promised(&self, by: &Success<'_>, at_ns: Nanos, trust: fn(Nanos) -> Nanos) -> Nanos {
        let ended_ns = self.lock.endings.first(self.owner, at_ns, None).min(self.unbound_ns);
        by.expiry(at_ns, trust).min(ended_ns).max(at_ns)
    }

    fn add(&mut self, success: Success<'a>) {
        let ask = &success.call.ask;
        // A restore may bring back a lease that had ended.
        let may_be_revived =
            self.lock.endings.losses.first_start(self.asked_ns) <= success.answer.at_ns;
        match ask.op {
            Op::Detach => drop(self.keepers.remove(ask.client.as_str())),
            _ if may_be_revived => {}
            _ => self.later.push(success),
        }
    }

    fn add_keeper(&mut self, call: &'a Call) {
        let client = call.ask.client.as_str();
        self.keepers.insert(client, self.lock.deaths.of(client, call.ask.at_ns));
    }

    fn settle(&mut self) {
        self.unbound_ns = self.keepers.values().copied().fold(self.unbound_ns, Nanos::min);
        self.lasts_ns = self.lasts(&self.later, less_drift);
    }
}

/// All grants that some answer shows. A grant that nobody heard of can only have kept others waiting.
pub(super) fn grants<'a>(lock: &'a Lock<'a>) -> Vec<Grant<'a>> {
    let mut grants =
        Grants { lock, all: Vec::new(), latest: HashMap::new(), asked: HashMap::new() };
    lock.calls.iter().for_each(|call| grants.add(call));
    grants.all.iter_mut().for_each(Grant::settle);
    grants.all
}

struct Grants<'a> {
    lock: &'a Lock<'a>,
    all: Vec<Grant<'a>>,
    /// The place in `all` of each owner's latest grant.
    latest: HashMap<&'a str, usize>,
    /// When an owner began to ask for the grant that it has not heard of yet.
    asked: HashMap<&'a str, Nanos>,
}

impl<'a> Grants<'a> {
    fn add(&mut self, call: &'a Call) {
        let (Some(owner), op) = (call.owner(), call.ask.op) else { return };
        if op == Op::Acquire && call.outcome() != Outcome::Refused {
            self.asked.entry(owner).or_insert(call.ask.at_ns);
        }
        if let Some(answer) = call.success() {
            self.add_success(owner, Success { call, answer });
        }
        let keeps = op == Op::Resume || (op == Op::Acquire && call.success().is_some());
        if let Some(grant) = self.latest(owner).filter(|_| keeps) {
            grant.add_keeper(call);
        }
    }

    fn add_success(&mut self, owner: &'a str, success: Success<'a>) {
        let (ask, token) = (&success.call.ask, success.answer.token);
        let may_be_granted_anew = self.asked.contains_key(owner);
        match (ask.op, self.latest(owner)) {
            (Op::Acquire, Some(grant)) if token.is_some() && grant.token() == token => {
                grant.add(success);
                self.asked.remove(owner);
            }
            (Op::Acquire, _) | (Op::Renew | Op::Resume, None) => self.begin(owner, success),
            (Op::Renew | Op::Resume, Some(_)) if may_be_granted_anew => self.begin(owner, success),
            (Op::Renew | Op::Resume | Op::Release | Op::Detach, Some(grant))
                if !may_be_granted_anew =>
            {
                grant.add(success);
            }
            _ => {}
        }
    }

    fn begin(&mut self, owner: &'a str, first: Success<'a>) {
        // Without an acquire, the grant is older than the history.
        let asked_ns = self.asked.remove(owner).unwrap_or_default();
        if let Some(former) = self.latest(owner) {
            // The same owner asks again, so the former grant may go on as this one.
            former.unbound_ns = asked_ns;
        }
        let later = if first.call.ask.op == Op::Acquire { Vec::new() } else { vec![first] };
        let (lock, keepers) = (self.lock, HashMap::new());
        self.latest.insert(owner, self.all.len());
        let unbound_ns = Nanos::MAX;
        self.all.push(Grant {
            lock,
            owner,
            first,
            asked_ns,
            later,
            keepers,
            lasts_ns: 0,
            unbound_ns,
        });
    }

    fn latest(&mut self, owner: &str) -> Option<&mut Grant<'a>> {
        self.all.get_mut(*self.latest.get(owner)?)
    }
}
