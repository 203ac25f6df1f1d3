//! The verdict on beliefs: owners that exclude each other are never sure of one lock at one time.

use std::collections::{BTreeMap, HashMap};

use super::{
    Finding, Rule, Span, Verdict,
    locks::{Lock, wholes},
    shares::{self, Kind, Part, Taken},
};
use crate::history::{History, Nanos, Op, Sure};

/// How many overlapping beliefs are compared with the next one. This bounds the time for a history in which all beliefs
/// overlap.
const COMPARED_MAX: usize = 64;

/// One `sure`, up to the next event of its client and owner.
#[derive(Clone, Copy, Debug)]
struct Belief<'a> {
    sure: &'a Sure,
    /// What the owner's lease takes of the lock.
    part: Part,
    until_ns: Nanos,
    /// Up to here the store owes the lock to this belief. Later, a release, a break or a fault may have taken it.
    owed_ns: Nanos,
}

impl Belief<'_> {
    /// Whether `earlier` leaves no room for this belief as it begins. Later on, a downgrade can only make room.
    fn is_excluded_by(&self, earlier: &Self) -> bool {
        let at_ns = self.sure.at_ns;
        earlier.sure.owner != self.sure.owner
            && earlier.part.at(at_ns).excludes(self.part.at(at_ns))
    }
}

/// A client and an owner.
type Holder<'a> = (&'a str, &'a str);

/// The beliefs of a history, by lock and holder.
#[derive(Debug)]
pub(super) struct Beliefs<'a> {
    sure: HashMap<&'a str, BTreeMap<Holder<'a>, Vec<&'a Sure>>>,
    done: HashMap<(&'a str, Holder<'a>), Vec<Nanos>>,
}

impl<'a> Beliefs<'a> {
    pub(super) fn of(history: &'a History) -> Self {
        let mut beliefs = Self { sure: HashMap::new(), done: HashMap::new() };
        for sure in &history.sure {
            let holders = beliefs.sure.entry(&sure.name).or_default();
            holders.entry((&sure.client, &sure.owner)).or_default().push(sure);
        }
        for done in &history.done {
            let key = (done.name.as_str(), (done.client.as_str(), done.owner.as_str()));
            beliefs.done.entry(key).or_default().push(done.at_ns);
        }
        beliefs
    }

    pub(super) fn judge(&self, lock: &Lock<'a>) -> Verdict {
        let mut beliefs = self.of_lock(lock);
        beliefs.sort_by_key(|belief| belief.sure.at_ns);
        let judged = self.sure.get(lock.name).map_or(0, BTreeMap::len);
        let overlaps = overlaps(&beliefs);
        let explained = overlaps.values().filter(|finding| finding.is_none()).count();
        let mut findings: Vec<_> = overlaps.into_values().flatten().collect();
        let owed = too_many(lock.name, &beliefs, |belief| belief.owed_ns);
        let all = too_many(lock.name, &beliefs, |belief| belief.until_ns);
        let explained = explained + all.len().saturating_sub(owed.len());
        findings.extend(owed);
        Verdict { judged, findings, explained, undecided: Vec::new() }
    }

    /// The beliefs of one holder that follow each other without a gap are one span, or two with a downgrade.
    pub(super) fn spans(&self, lock: &Lock<'a>) -> Vec<Span> {
        let granted =
            lock.calls.iter().filter_map(|call| Some((call.owner()?, call.success()?.token?)));
        let (tokens, mut spans) = (granted.collect::<HashMap<_, _>>(), Vec::<(Span, Part)>::new());
        for Belief { sure, part, until_ns, .. } in self.of_lock(lock) {
            let Sure { at_ns, client, name, owner, .. } = sure.clone();
            match spans.last_mut() {
                Some((last, _))
                    if (&last.client, &last.owner, last.until_ns) == (&client, &owner, at_ns) =>
                {
                    last.until_ns = until_ns;
                }
                _ => {
                    let (share, token) = (part.kind.share(), tokens.get(owner.as_str()).copied());
                    spans.push((Span { name, client, owner, share, token, at_ns, until_ns }, part));
                }
            }
        }
        spans.into_iter().flat_map(|(span, part)| span.downgraded_at(part.downgraded_ns)).collect()
    }

    /// The beliefs in this lock, sorted by holder and then by time.
    fn of_lock(&self, lock: &Lock<'a>) -> Vec<Belief<'a>> {
        let (promises, mut beliefs) = (promises(lock), Vec::new());
        for (holder, all) in self.sure.get(lock.name).into_iter().flatten() {
            let done = self.done.get(&(lock.name, *holder)).map(Vec::as_slice).unwrap_or_default();
            let promises = promises.get(holder).map(Vec::as_slice).unwrap_or_default();
            let nexts = all.iter().skip(1).map(|next| next.at_ns).chain([Nanos::MAX]);
            for (sure, next_ns) in all.iter().zip(nexts) {
                let done_ns = done.get(done.partition_point(|at_ns| *at_ns < sure.at_ns));
                let ends = [
                    sure.until_ns,
                    done_ns.copied(),
                    Some(lock.deaths.of(&sure.client, sure.at_ns)),
                ];
                let until_ns = ends.into_iter().flatten().fold(next_ns, Nanos::min);
                let since_ns = asked_before(promises, sure.at_ns);
                let mut owed_ns = until_ns;
                if lock.endings.first(&sure.owner, since_ns, &sure.client) < until_ns {
                    // A client knows of its own release, so that one is no excuse.
                    owed_ns = owed_ns.min(lock.endings.first_by_others(
                        &sure.owner,
                        since_ns,
                        &sure.client,
                    ));
                }
                beliefs.extend((until_ns > sure.at_ns).then_some(Belief {
                    sure,
                    part: lock.shares.of(&sure.owner, sure.at_ns),
                    until_ns,
                    owed_ns,
                }));
            }
        }
        beliefs
    }
}

/// When each holder's grants and renewals were answered and asked, by the time of the answer.
fn promises<'a>(lock: &Lock<'a>) -> HashMap<Holder<'a>, Vec<(Nanos, Nanos)>> {
    let mut promises = HashMap::<_, Vec<_>>::new();
    for call in lock.calls {
        if let (Op::Acquire | Op::Renew | Op::Resume, Some(owner), Some(answer)) =
            (call.ask.op, call.owner(), call.success())
        {
            let times = (answer.at_ns, call.ask.at_ns);
            for client in wholes(&call.ask.client) {
                promises.entry((client, owner)).or_default().push(times);
            }
        }
    }
    promises.values_mut().for_each(|times| times.sort_unstable());
    promises
}

/// When the call that a belief rests on was asked. That call is the last one answered before `at_ns`.
fn asked_before(promises: &[(Nanos, Nanos)], at_ns: Nanos) -> Nanos {
    let answered = promises.partition_point(|(answered_ns, _)| *answered_ns <= at_ns);
    let last = answered.checked_sub(1).and_then(|last| promises.get(last));
    last.map_or(at_ns, |(_, asked_ns)| *asked_ns)
}

/// Each pair of owners that exclude each other and were sure at one time, with a finding unless the history explains it.
/// `beliefs` are by time.
fn overlaps<'a>(beliefs: &[Belief<'a>]) -> BTreeMap<[&'a str; 2], Option<Finding>> {
    let (mut pairs, mut open) = (BTreeMap::<_, Option<Finding>>::new(), Vec::<Belief<'a>>::new());
    for belief in beliefs {
        open.retain(|other| other.until_ns > belief.sure.at_ns);
        for other in open.iter().filter(|other| belief.is_excluded_by(other)) {
            let mut owners = [other.sure.owner.as_str(), belief.sure.owner.as_str()];
            owners.sort_unstable();
            let finding = pairs.entry(owners).or_default();
            let until_ns = other.owed_ns.min(belief.owed_ns).min(both_read_ns(other, belief));
            if until_ns > belief.sure.at_ns {
                finding.get_or_insert_with(|| both_sure(other, belief)).until_ns = until_ns;
            }
        }
        open.push(*belief);
        open.sort_by_key(|belief| std::cmp::Reverse(belief.owed_ns));
        open.truncate(COMPARED_MAX);
    }
    pairs
}

/// The time from which both believers may be readers.
fn both_read_ns(one: &Belief<'_>, other: &Belief<'_>) -> Nanos {
    let reads_ns = |part: Part| if part.kind == Kind::Reader { 0 } else { part.downgraded_ns };
    reads_ns(one.part).max(reads_ns(other.part))
}

fn both_sure(first: &Belief<'_>, second: &Belief<'_>) -> Finding {
    let Sure { name, at_ns, .. } = second.sure.clone();
    let told = |belief: &Belief<'_>| belief.sure.client.clone() + &belief.part.at(at_ns).told();
    Finding {
        rule: Rule::TwoBeliefs,
        name,
        at_ns,
        until_ns: at_ns,
        clients: vec![first.sure.client.clone(), second.sure.client.clone()],
        lines: Vec::new(),
        text: format!(
            "{} and {} were both sure that they held the lock",
            told(first),
            told(second)
        ),
    }
}

/// Finds owners that were sure of too many permits. Clients that keep one lease together count once. `beliefs` are sorted by
/// time.
fn too_many(name: &str, beliefs: &[Belief<'_>], end: fn(&Belief<'_>) -> Nanos) -> Vec<Finding> {
    let taken = beliefs.iter().filter_map(|belief| {
        let Kind::Permits(permits) = belief.part.kind else { return None };
        let Sure { at_ns, client, owner, .. } = belief.sure;
        Some(Taken {
            key: owner,
            permits,
            at_ns: *at_ns,
            until_ns: end(belief),
            client,
            line: None,
        })
    });
    shares::excess_permits(name, Rule::TooManySure, taken)
}
