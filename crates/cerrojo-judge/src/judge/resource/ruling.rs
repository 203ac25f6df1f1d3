//! Judges each resource in the cheapest way that its accesses allow.

use std::collections::BTreeMap;

use super::{
    access::{Access, Reads},
    fence, overlap, sequence,
};
use crate::{
    history::{Call, History, Outcome},
    judge::{
        search::Searched,
        verdict::{Finding, Rule, Verdict},
    },
};

/// `limit` bounds the search of each resource.
pub(in crate::judge) fn judge(history: &History, limit: u64) -> Verdict {
    let mut resources: BTreeMap<&str, Vec<&Call>> = BTreeMap::new();
    for call in history.calls.iter().filter(|call| call.ask.op.is_access()) {
        resources.entry(&call.ask.name).or_default().push(call);
    }
    let reads = if history.has_shares() { Reads::Shared } else { Reads::Ordered };
    let mut verdict = Verdict::default();
    for (name, calls) in resources {
        let accesses: Vec<_> = calls.iter().filter_map(|call| Access::of(call, reads)).collect();
        let one = if sequence::is_sequence(&accesses) {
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
    let mut findings = fence::fallen_in_sequence(accesses);
    findings.extend(sequence::lost_updates(accesses));
    Verdict { findings, ..Verdict::default() }
}

fn by_search(name: &str, mut accesses: Vec<Access<'_>>, limit: u64) -> Verdict {
    let findings = fence::fallen_in_real_time(&accesses);
    if !findings.is_empty() {
        // The search would stop at the first of these. Without tokens it can still judge the values.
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
