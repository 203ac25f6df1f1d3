//! The grants of one lock, as its calls show them: between which times each began, and how long it certainly lasted.

use std::collections::HashMap;

use super::{Finding, Rule, locks::Lock, shares::Part, verdict::Span};
use crate::history::{Answer, Call, Nanos, Op, Outcome};

pub(super) const NANOS_PER_MS: Nanos = 1_000_000;

/// One grant, with the calls that succeeded under it.
#[derive(Debug)]
pub(super) struct Grant<'a> {
    lock: &'a Lock<'a>,
    pub(super) owner: &'a str,
    /// The first call that shows the grant: the acquire, or a later call if no acquire has reported success.
    pub(super) first: Success<'a>,
    /// The grant began no earlier than this, and no later than the answer to `first`.
    pub(super) asked_ns: Nanos,
    /// Whether this may be the owner's former grant, continued or restored. Such a sequel has no token of its own.
    pub(super) is_sequel: bool,
    pub(super) part: Part,
    known_token: Option<u64>,
    pub(super) store: Option<&'a str>,
    /// The TTL of a renewal that names none.
    ttl_ms: Option<u64>,
    /// The renewals, downgrades and releases, by the time of asking.
    later: Vec<Success<'a>>,
    /// The clients that hold the lease, and since when. A store may free a dead holder's lock.
    holders: HashMap<&'a str, Nanos>,
    /// From when the owner's next grant may have taken its place.
    replaced_ns: Nanos,
    /// Until when the renewals and releases show that the grant lasted. [`Grant::settle`] sets it.
    lasts_ns: Nanos,
}

/// A call that succeeded.
#[derive(Clone, Copy, Debug)]
pub(super) struct Success<'a> {
    pub(super) call: &'a Call,
    pub(super) answer: &'a Answer,
}

impl Success<'_> {
    fn ttl_ms(&self) -> Option<u64> {
        self.answer.ttl_ms.or(self.call.ask.ttl_ms)
    }

    fn renews(&self) -> bool {
        !matches!(self.call.ask.op, Op::Release | Op::Downgrade)
    }

    fn releases(&self) -> bool {
        self.call.ask.op == Op::Release
    }
}

/// The part of a TTL that counts.
type Trust = fn(Nanos) -> Nanos;

/// The store's clock may run 1 % faster than the history's, and may round to milliseconds.
pub(super) fn less_drift(ttl_ns: Nanos) -> Nanos {
    (ttl_ns - ttl_ns / 100).saturating_sub(2 * NANOS_PER_MS)
}

impl<'a> Grant<'a> {
    pub(super) fn new(
        lock: &'a Lock<'a>,
        owner: &'a str,
        first: Success<'a>,
        asked_ns: Nanos,
    ) -> Self {
        Self {
            lock,
            owner,
            first,
            asked_ns,
            is_sequel: false,
            part: lock.shares.of(owner, first.call.ask.at_ns),
            known_token: first.answer.token,
            store: first.answer.store.as_deref(),
            ttl_ms: first.ttl_ms(),
            later: Vec::from_iter((first.call.ask.op != Op::Acquire).then_some(first)),
            holders: HashMap::new(),
            replaced_ns: Nanos::MAX,
            lasts_ns: 0,
        }
    }

    /// The sequel that `first` shows, which began at `since_ns` at the earliest.
    fn sequel(&mut self, first: Success<'a>, since_ns: Nanos) -> Self {
        self.replaced_ns = first.call.ask.at_ns;
        let next = Self::new(self.lock, self.owner, first, since_ns);
        Self {
            is_sequel: true,
            part: next.part.continued_at(first.answer.at_ns),
            known_token: self.known_token,
            store: next.store.or(self.store),
            ttl_ms: self.ttl_ms,
            holders: self.holders.clone(),
            ..next
        }
    }

    pub(super) fn add(&mut self, success: Success<'a>) {
        self.later.push(success);
    }

    /// Computes `lasts_ns`. Call it after the last call was added.
    fn settle(&mut self) {
        self.lasts_ns = self.lasts(&self.later, less_drift);
    }

    pub(super) fn token(&self) -> Option<u64> {
        self.known_token.filter(|_| !self.is_sequel)
    }

    pub(super) fn client(&self) -> &'a str {
        &self.first.call.ask.client
    }

    pub(super) fn answered_ns(&self) -> Nanos {
        self.first.answer.at_ns
    }

    /// The earliest time at which the grant can have ended, if it began at `began_ns`. A later beginning gives no earlier end.
    pub(super) fn end(&self, began_ns: Nanos) -> Nanos {
        self.promised(&self.first, began_ns, less_drift).max(self.lasts_ns)
    }

    fn release(&self) -> Option<&Success<'a>> {
        self.later.iter().find(|later| later.releases())
    }

    /// A renewal or downgrade that succeeded after the release had. A server that crashes just then may forget the release.
    pub(super) fn renewal_after_release(&self) -> Option<&Success<'a>> {
        let release = self.release()?;
        let forgotten_ns = self.lock.forgotten_ns(release.call);
        let is_after =
            |it: &&Success<'_>| !it.releases() && it.call.ask.at_ns > release.answer.at_ns;
        self.later.iter().find(is_after).filter(|renewal| renewal.answer.at_ns < forgotten_ns)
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
        let first_ns = self.promised(&self.first, self.asked_ns, whole);
        // A grant whose answer came after its end lay near the start of its TTL.
        let at_ns = match self.answered_ns() {
            at_ns if at_ns <= first_ns => at_ns,
            _ => self.first.answer.from_ns.unwrap_or(self.asked_ns).min(first_ns),
        };
        Span {
            name: self.lock.name.to_owned(),
            client: self.client().to_owned(),
            owner: self.owner.to_owned(),
            share: self.part.kind.share(),
            token: self.token(),
            at_ns,
            until_ns: first_ns.max(self.lasts(&self.later, whole)),
        }
    }

    fn lasts(&self, calls: &[Success<'a>], trust: Trust) -> Nanos {
        let ends = calls.iter().map(|later| self.promised(later, later.call.ask.at_ns, trust));
        ends.max().unwrap_or_default()
    }

    /// Until when a call that took effect at `at_ns` promises the lease.
    fn promised(&self, by: &Success<'a>, at_ns: Nanos, trust: Trust) -> Nanos {
        if !by.renews() {
            return at_ns;
        }
        let ttl_ns = by.ttl_ms().or(self.ttl_ms).map(|ms| trust(ms.saturating_mul(NANOS_PER_MS)));
        let expiry_ns =
            ttl_ns.map(|ttl_ns| by.answer.from_ns.unwrap_or(at_ns).saturating_add(ttl_ns));
        let death =
            |(client, since_ns): (&&str, &Nanos)| self.lock.deaths.of(client, at_ns.max(*since_ns));
        let ends = self.holders.iter().map(death).chain(expiry_ns);
        let ended_ns = self.lock.endings.first(self.owner, at_ns, &by.call.ask.client);
        ends.fold(ended_ns.min(self.replaced_ns), Nanos::min).max(at_ns)
    }
}

/// A finding at the answer to the last of `grants`.
pub(super) fn finding(rule: Rule, grants: &[&Grant<'_>], text: String) -> Finding {
    let last = grants.last();
    let at_ns = last.map(|grant| grant.answered_ns()).unwrap_or_default();
    Finding {
        rule,
        name: last.map(|grant| grant.first.call.ask.name.clone()).unwrap_or_default(),
        at_ns,
        until_ns: at_ns,
        clients: grants.iter().map(|grant| grant.client().to_owned()).collect(),
        lines: grants.iter().map(|grant| grant.first.call.line).collect(),
        text,
    }
}

/// All grants that some answer shows. A grant that nobody heard of can only have kept others waiting.
pub(super) fn grants<'a>(lock: &'a Lock<'a>) -> Vec<Grant<'a>> {
    let mut grants =
        Grants { lock, all: Vec::new(), latest: HashMap::new(), unheard: HashMap::new() };
    lock.calls.iter().for_each(|call| grants.add(call));
    // A release does not name its store, so it takes the store of the previous grant.
    let mut store = grants.all.iter().find_map(|grant| grant.store);
    for grant in &mut grants.all {
        grant.store = grant.store.or(store.filter(|_| grant.first.call.ask.op != Op::Acquire));
        store = grant.store.or(store);
        grant.settle();
    }
    grants.all
}

/// A grant and its sequels are one span, or two with a downgrade.
pub(super) fn spans(lock: &Lock<'_>) -> Vec<Span> {
    let (mut spans, mut latest) = (Vec::<(Span, Nanos)>::new(), HashMap::new());
    for grant in grants(lock) {
        let former = latest.get(grant.owner).filter(|_| grant.is_sequel);
        match former.and_then(|place: &usize| spans.get_mut(*place)) {
            Some((former, _)) => former.until_ns = grant.span().until_ns,
            None => {
                latest.insert(grant.owner, spans.len());
                spans.push((grant.span(), grant.part.downgraded_ns));
            }
        }
    }
    spans.into_iter().flat_map(|(span, downgraded_ns)| span.downgraded_at(downgraded_ns)).collect()
}

struct Grants<'a> {
    lock: &'a Lock<'a>,
    all: Vec<Grant<'a>>,
    /// The place in `all` of each owner's latest grant.
    latest: HashMap<&'a str, usize>,
    /// Each owner's first acquire with an unknown outcome. It may be granted at any later time.
    unheard: HashMap<&'a str, Nanos>,
}

impl<'a> Grants<'a> {
    fn add(&mut self, call: &'a Call) {
        let (Some(owner), ask) = (call.owner(), &call.ask) else { return };
        let success = call.success().map(|answer| Success { call, answer });
        let next = match (ask.op, success) {
            (Op::Acquire, Some(success)) => self.acquired(owner, success),
            (Op::Renew | Op::Resume | Op::Downgrade | Op::Release, Some(success)) => {
                self.used(owner, success)
            }
            _ => None,
        };
        if let Some(next) = next {
            self.latest.insert(owner, self.all.len());
            self.all.push(next);
        }
        match (ask.op, call.outcome(), self.latest(owner)) {
            (Op::Acquire, Outcome::Unknown, _) => {
                self.unheard.entry(owner).or_insert(ask.at_ns);
            }
            (Op::Acquire | Op::Resume, Outcome::Ok | Outcome::Unknown, Some(grant)) => {
                grant.holders.entry(&ask.client).or_insert(ask.at_ns);
            }
            (Op::Detach, Outcome::Ok, Some(grant)) => {
                grant.holders.remove(ask.client.as_str());
            }
            _ => {}
        }
    }

    /// The new grant, unless a retry has found the owner's own.
    fn acquired(&mut self, owner: &'a str, success: Success<'a>) -> Option<Grant<'a>> {
        let (token, at_ns) = (success.answer.token, success.call.ask.at_ns);
        let asked_ns = self.unheard.get(owner).copied().unwrap_or(at_ns);
        match self.latest(owner) {
            Some(former) if token.is_none() => former.replaced_ns = at_ns,
            Some(former) if token == former.known_token && former.release().is_none() => {
                former.add(success);
                return None;
            }
            _ => {}
        }
        Some(Grant::new(self.lock, owner, success, asked_ns))
    }

    /// The grant that a renewal, downgrade or release shows, unless it is certainly the owner's latest one.
    fn used(&mut self, owner: &'a str, success: Success<'a>) -> Option<Grant<'a>> {
        let (lock, unheard_ns) = (self.lock, self.unheard.get(owner).copied());
        // Without an acquire, the grant is older than the history.
        let new = || Some(Grant::new(lock, owner, success, unheard_ns.unwrap_or_default()));
        let Some(former) = self.latest(owner) else { return new() };
        let tokens = success.answer.token.zip(former.known_token);
        if unheard_ns.is_some() && tokens.is_some_and(|(now, before)| now != before) {
            return new();
        }
        // A restore may have brought the lease back, or a late acquire may have made another.
        let lost_ns = Some(lock.endings.losses.first_start(former.first.call.ask.at_ns));
        let lost_ns = lost_ns.filter(|lost_ns| *lost_ns <= success.answer.at_ns);
        let since_ns = lost_ns.into_iter().chain(unheard_ns.filter(|_| tokens.is_none())).min();
        if since_ns.is_none() {
            former.add(success);
        }
        since_ns.map(|since_ns| former.sequel(success, since_ns))
    }

    fn latest(&mut self, owner: &str) -> Option<&mut Grant<'a>> {
        self.all.get_mut(*self.latest.get(owner)?)
    }
}
