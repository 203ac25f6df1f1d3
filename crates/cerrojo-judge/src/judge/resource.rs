//! The verdict on resources: the tokens of admitted accesses never fall, and no update is lost.
//!
//! One pass judges accesses that came one after the other. Accesses that overlap, or whose outcome is unknown, need a search.

mod access;
mod overlap;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use super::{
    search::Searched,
    verdict::{Finding, Rule, Verdict},
};
use crate::history::{Call, History, Outcome};
use access::{Access, Effect, Reads, shown};

/// `limit` bounds the search of each resource.
pub(super) fn judge(history: &History, limit: u64) -> Verdict {
    let mut resources: BTreeMap<&str, Vec<&Call>> = BTreeMap::new();
    for call in history.calls.iter().filter(|call| call.ask.op.is_access()) {
        resources.entry(&call.ask.name).or_default().push(call);
    }
    let reads = if history.has_shares() { Reads::Shared } else { Reads::Ordered };
    let mut verdict = Verdict::default();
    for (name, calls) in resources {
        let accesses: Vec<_> = calls.iter().filter_map(|call| Access::of(call, reads)).collect();
        let one = if is_sequence(&accesses) {
            by_pass(&accesses)
        } else {
            by_search(name, accesses, limit)
        };
        let judged = calls.iter().filter(|call| call.outcome() != Outcome::Unknown).count();
        verdict.add(Verdict { judged, ..one });
    }
    verdict
}

fn by_pass(accesses: &[Access<'_>]) -> Verdict {
    let mut findings = fallen_in_sequence(accesses);
    findings.extend(lost_updates(accesses));
    Verdict { findings, ..Verdict::default() }
}

fn by_search(name: &str, mut accesses: Vec<Access<'_>>, limit: u64) -> Verdict {
    let findings = fallen_in_real_time(&accesses);
    if !findings.is_empty() {
        // The search would stop at the first fallen token. Without tokens it can still judge the values.
        accesses.iter_mut().for_each(|access| access.token = None);
    }
    let mut verdict = Verdict { findings, ..Verdict::default() };
    match overlap::search_order(&accesses, limit) {
        Searched::Found => {}
        Searched::Stuck(at) => verdict.findings.extend(accesses.get(at).map(no_order)),
        Searched::NotDecided => verdict.undecided.push(name.to_owned()),
    }
    verdict
}

fn no_order(access: &Access<'_>) -> Finding {
    let with = access.token.map(|token| format!(" with token {token}")).unwrap_or_default();
    let text = format!("{}{with}, but no order of the accesses so far allows that", access.told());
    access.finding(Rule::NoOrder, None, text)
}

/// Finds the accesses that a fence would have refused, among accesses that came one after the other.
fn fallen_in_sequence(accesses: &[Access<'_>]) -> Vec<Finding> {
    let mut greatest = Greatest::default();
    let check = |access| {
        let finding = greatest.check(access);
        greatest.raise(access);
        finding
    };
    accesses.iter().filter_map(check).collect()
}

/// Finds the accesses that a fence would have refused, among accesses that overlap. Each is compared with those that were
/// answered before it was asked.
fn fallen_in_real_time(accesses: &[Access<'_>]) -> Vec<Finding> {
    let known = || accesses.iter().filter(|access| access.until_ns.is_some());
    let mut by_end: Vec<_> = known().collect();
    by_end.sort_by_key(|access| access.until_ns);
    let mut by_end = by_end.into_iter().peekable();
    let mut greatest = Greatest::default();
    let check = |access: &Access<'_>| {
        while let Some(ended) = by_end.next_if(|other| other.until_ns < Some(access.asked_ns())) {
            greatest.raise(ended);
        }
        greatest.check(access)
    };
    known().filter_map(check).collect()
}

/// The greatest tokens so far, each with the last access that presented it.
#[derive(Default)]
struct Greatest<'a> {
    of_all: Option<(u64, &'a Access<'a>)>,
    /// Leaves out the reads that need no order among themselves.
    of_writes: Option<(u64, &'a Access<'a>)>,
}

impl<'a> Greatest<'a> {
    fn raise(&mut self, access: &'a Access<'a>) {
        let of_writes = (!access.is_shared).then_some(&mut self.of_writes);
        for greatest in [&mut self.of_all].into_iter().chain(of_writes) {
            if access.token >= greatest.map(|(token, _)| token) {
                *greatest = access.token.map(|token| (token, access));
            }
        }
    }

    fn check(&self, access: &Access<'_>) -> Option<Finding> {
        let (greatest, earlier) = if access.is_shared { self.of_writes } else { self.of_all }?;
        let token = access.token.filter(|token| *token < greatest)?;
        let (late, first) = (access.told(), earlier.told());
        let text = format!("{late} with token {token}, after {first} with token {greatest}");
        Some(access.finding(Rule::TokenFell, Some(earlier), text))
    }
}

/// Whether all outcomes are known and no two accesses overlap. Accesses that take no time keep the order of the file.
fn is_sequence(accesses: &[Access<'_>]) -> bool {
    let is_instant = |access: &Access<'_>| access.until_ns == Some(access.asked_ns());
    let follows = |first: &Access<'_>, next: &Access<'_>| {
        first.until_ns < Some(next.asked_ns()) || (is_instant(first) && is_instant(next))
    };
    accesses.iter().all(|access| access.until_ns.is_some()) && accesses.is_sorted_by(follows)
}

fn lost_updates(accesses: &[Access<'_>]) -> Vec<Finding> {
    let mut current: Option<Current<'_>> = None;
    let check = |access| {
        let finding = current.as_ref().and_then(|current| current.check(access));
        current = Current::after(current.take(), access);
        finding
    };
    accesses.iter().filter_map(check).collect()
}

/// The value, once an access has shown it.
struct Current<'a> {
    value: String,
    /// The access that wrote the value, or first read it.
    source: &'a Access<'a>,
}

impl<'a> Current<'a> {
    /// A wrong read is believed from then on, so that one lost update is one finding.
    fn after(current: Option<Self>, source: &'a Access<'a>) -> Option<Self> {
        match (source.effect, current) {
            (Effect::Read(value), Some(current)) if current.value == value => Some(current),
            (Effect::Read(value) | Effect::Write { value, .. }, _) => {
                Some(Self { value: value.to_owned(), source })
            }
            (Effect::Append(text), current) => Some(Self { value: current?.value + text, source }),
            (Effect::Conflict(_), current) => current,
        }
    }

    fn check(&self, access: &Access<'_>) -> Option<Finding> {
        let but = match access.effect {
            Effect::Read(seen) | Effect::Write { replaces: Some(seen), .. }
                if seen != self.value =>
            {
                format!("the value was {}: {}", shown(&self.value), self.consequence())
            }
            Effect::Conflict(denied) if denied == self.value => self.source.told(),
            _ => return None,
        };
        let text = format!("{}, but {but}", access.told());
        Some(access.finding(Rule::LostUpdate, Some(self.source), text))
    }

    fn consequence(&self) -> String {
        let client = self.source.client();
        match self.source.effect {
            Effect::Read(_) => format!("{client} read that, and nobody has written since"),
            _ => format!("the update by {client} is lost"),
        }
    }
}
