//! The verdict on the lock service: no two unexpired grants, rising tokens, no success for a stale owner.
//!
//! A grant began at some moment between its call and its answer. The grants of a lock are in order if each can begin after the
//! one before has ended. Tokens give that order; without them it is searched for.

use std::collections::BTreeMap;

use super::{
    Finding, Rule, Verdict,
    grant::{Grant, Success},
    grants::grants,
    locks::Lock,
    search::{Model, Searched, Timed, search},
};
use crate::history::{Nanos, Op};

pub(super) fn judge(lock: &Lock<'_>, limit: u64) -> Verdict {
    let all = grants(lock);
    // A store with a new id starts anew: neither its tokens nor its leases continue the old ones.
    let mut by_store = BTreeMap::<_, Vec<_>>::new();
    for grant in &all {
        by_store.entry(grant.store).or_default().push(grant);
    }
    let mut verdict = Verdict::default();
    by_store.into_values().for_each(|grants| verdict.add(judge_store(lock.name, grants, limit)));
    verdict.undecided.dedup();
    verdict
}

fn judge_store(name: &str, mut grants: Vec<&Grant<'_>>, limit: u64) -> Verdict {
    grants.sort_by_key(|grant| grant.answered_ns());
    let mut by_token: Vec<_> = grants.iter().copied().filter(|it| it.token().is_some()).collect();
    by_token.sort_by_key(|grant| grant.token());
    let mut findings = overlaps(&grants);
    findings.extend(falling_tokens(&by_token));
    findings.extend(grants.iter().filter_map(|grant| renewed_after_release(grant)));
    let judged = grants.iter().filter(|grant| !grant.is_sequel).count();
    let mut verdict = Verdict { judged, findings, ..Verdict::default() };
    if !verdict.findings.is_empty() {
        return verdict;
    }
    let early_token = first_misfit(&by_token);
    let fits = (by_token.len() == grants.len() && early_token.is_none())
        || first_misfit(&grants).is_none();
    match (if fits { Searched::Found } else { search_order(&grants, limit) }, early_token) {
        (Searched::Stuck(place), _) => {
            verdict.findings.extend(grants.get(place).copied().map(no_room));
        }
        (_, Some(grant)) => verdict.findings.push(out_of_turn(grant)),
        (Searched::NotDecided, None) => verdict.undecided.push(name.to_owned()),
        (Searched::Found, None) => {}
    }
    verdict
}

/// The earliest time at which the lock can be free.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct FreeAt<'a>(Nanos, std::marker::PhantomData<&'a ()>);

impl<'a> Model for FreeAt<'a> {
    type Step = &'a Grant<'a>;

    fn after(&self, grant: &Self::Step) -> Option<Self> {
        let began_ns = self.0.max(grant.asked_ns);
        (began_ns <= grant.answered_ns()).then(|| Self(grant.end(began_ns), self.1))
    }
}

const FREE: FreeAt<'_> = FreeAt(0, std::marker::PhantomData);

/// The first grant that cannot begin after those before it have ended.
fn first_misfit<'a>(grants: &[&'a Grant<'a>]) -> Option<&'a Grant<'a>> {
    grants.iter().try_fold(FREE, |free, grant| free.after(grant).ok_or(*grant)).err()
}

fn search_order<'a>(grants: &[&'a Grant<'a>], limit: u64) -> Searched {
    let timed = |grant: &&'a Grant<'a>| Timed {
        from_ns: grant.asked_ns,
        until_ns: Some(grant.answered_ns()),
        step: *grant,
    };
    search(FREE, &grants.iter().map(timed).collect::<Vec<_>>(), limit)
}

/// Pairs of which neither can have ended before the other began. `grants` are in the order of their answers.
fn overlaps(grants: &[&Grant<'_>]) -> Vec<Finding> {
    let (mut findings, mut longest) = (Vec::new(), None::<(&Grant<'_>, Nanos)>);
    for grant in grants {
        let end_ns = grant.end(grant.asked_ns);
        if let Some((earlier, earlier_end_ns)) = longest
            && earlier_end_ns > grant.answered_ns()
            && end_ns > earlier.answered_ns()
        {
            findings.push(overlap(earlier, grant, earlier_end_ns.min(end_ns)));
        }
        if longest.is_none_or(|(_, longest_ns)| end_ns > longest_ns) {
            longest = Some((grant, end_ns));
        }
    }
    findings
}

fn overlap(earlier: &Grant<'_>, later: &Grant<'_>, until_ns: Nanos) -> Finding {
    let (first, second, both) = (earlier.client(), later.client(), [earlier, later]);
    if let Some(success) = earlier.stale_success(later.answered_ns()) {
        return stale(
            &both,
            success,
            &format!("that lease had ended and {second} had been granted the lock"),
        );
    }
    if later.first.call.ask.op != Op::Acquire {
        return stale(&both, &later.first, &format!("{first} held the lock"));
    }
    let text = format!("{second} was granted the lock while the lease of {first} had not ended");
    let finding = finding(Rule::TwoGrants, &both, text);
    Finding { until_ns: until_ns.max(finding.at_ns), ..finding }
}

fn renewed_after_release(grant: &Grant<'_>) -> Option<Finding> {
    Some(stale(&[grant], grant.renewal_after_release()?, "that lease had been released"))
}

fn stale(grants: &[&Grant<'_>], Success { call, answer }: &Success<'_>, but: &str) -> Finding {
    let text = format!("the {} by {} succeeded, but {but}", call.ask.op, call.ask.client);
    let mut finding = finding(Rule::StaleSuccess, grants, text);
    finding.lines.push(call.line);
    finding.lines.dedup();
    Finding { at_ns: call.ask.at_ns, until_ns: answer.at_ns, ..finding }
}

/// `grants` are in the order of their tokens.
fn falling_tokens(grants: &[&Grant<'_>]) -> Vec<Finding> {
    let (mut findings, mut last_asked, mut before) = (Vec::new(), None::<&Grant<'_>>, None);
    for grant in grants.iter().copied() {
        let twin = before.replace(grant).filter(|before| before.token() == grant.token());
        let smaller = last_asked.filter(|smaller| grant.answered_ns() < smaller.asked_ns);
        findings.extend(match (twin, smaller) {
            (Some(twin), _) => Some(token_not_greater(twin, grant)),
            (None, smaller) => smaller.map(|smaller| token_not_greater(grant, smaller)),
        });
        if last_asked.is_none_or(|last| grant.asked_ns > last.asked_ns) {
            last_asked = Some(grant);
        }
    }
    findings.dedup_by(|one, other| one.lines.last() == other.lines.last());
    findings
}

fn token_not_greater(earlier: &Grant<'_>, later: &Grant<'_>) -> Finding {
    let text = format!(
        "{} got token {} after {} had got token {}",
        later.client(),
        later.token().unwrap_or_default(),
        earlier.client(),
        earlier.token().unwrap_or_default(),
    );
    finding(Rule::TokenOrder, &[earlier, later], text)
}

fn out_of_turn(grant: &Grant<'_>) -> Finding {
    let (client, token) = (grant.client(), grant.token().unwrap_or_default());
    let text =
        format!("{client} got token {token} before the leases with smaller tokens had ended");
    finding(Rule::TokenOrder, &[grant], text)
}

fn no_room(grant: &Grant<'_>) -> Finding {
    let text = format!(
        "{} was granted the lock, but in no order of the grants was it free",
        grant.client()
    );
    finding(Rule::TwoGrants, &[grant], text)
}

/// A finding at the answer to the last of `grants`.
fn finding(rule: Rule, grants: &[&Grant<'_>], text: String) -> Finding {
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
