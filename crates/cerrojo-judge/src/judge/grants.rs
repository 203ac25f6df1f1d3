//! Finds the grants of one lock in its calls.

use std::collections::HashMap;

use super::{
    grant::{Grant, Success},
    locks::Lock,
    spans::Span,
};
use crate::history::{Call, Nanos, Op, Outcome};

/// All grants that some answer shows. A grant that nobody heard of can only have kept others waiting.
pub(super) fn grants<'a>(lock: &'a Lock<'a>) -> Vec<Grant<'a>> {
    let mut grants =
        Grants { lock, all: Vec::new(), latest: HashMap::new(), unheard: HashMap::new() };
    lock.calls.iter().for_each(|call| grants.add(call));
    // A release does not name its store. It is that of the grant before.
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
                grant.keepers.entry(&ask.client).or_insert(ask.at_ns);
            }
            (Op::Detach, Outcome::Ok, Some(grant)) => {
                grant.keepers.remove(ask.client.as_str());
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
