//! The verdict on the lock service: no unexpired grants exclude each other, tokens rise, and an ended lease is never renewed.
//!
//! Violations among a few grants are found first, since they are easy to explain. Then each grant must find room after the
//! grants before it. Tokens give that order. Without tokens the judge tries the order of the answers, and then searches.

use std::collections::BTreeMap;

use super::{
    Finding, Rule, Verdict,
    grant::{Grant, Success, finding, grants},
    locks::{Lock, broken, by_start},
    order::{self, NotDecided, first_misfit, search_order},
    search::Searched,
    shares::{self, Kind, Latest, Taken},
};
use crate::history::{Call, Nanos, Op, Outcome};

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
    verdict.add(Verdict { findings: revivals(lock), ..Verdict::default() });
    verdict
}

fn judge_store(name: &str, mut grants: Vec<&Grant<'_>>, limit: u64) -> Verdict {
    grants.sort_by_key(|grant| grant.answered_ns());
    let mut by_token: Vec<_> = grants.iter().copied().filter(|it| it.token().is_some()).collect();
    by_token.sort_by_key(|grant| grant.token());
    let mut findings = overlaps(&grants);
    findings.extend(too_many_permits(name, &grants));
    findings.extend(order::falling_tokens(&by_token));
    findings.extend(grants.iter().filter_map(|grant| renewed_after_release(grant)));
    let judged = grants.iter().filter(|grant| !grant.is_sequel).count();
    let mut verdict = Verdict { judged, findings, ..Verdict::default() };
    if verdict.findings.is_empty() {
        match check_order(&grants, &by_token, limit) {
            Ok(finding) => verdict.findings.extend(finding),
            Err(NotDecided) => verdict.undecided.push(name.to_owned()),
        }
    }
    verdict
}

fn check_order<'a>(
    grants: &[&'a Grant<'a>],
    by_token: &[&'a Grant<'a>],
    limit: u64,
) -> Result<Option<Finding>, NotDecided> {
    let early_token = first_misfit(by_token);
    let fits =
        (by_token.len() == grants.len() && early_token.is_none()) || first_misfit(grants).is_none();
    let any_order = grants.iter().map(|grant| (*grant, 0));
    let searched = if fits { Searched::Found } else { search_order(any_order, limit) };
    if let Searched::Stuck(place) = searched {
        return Ok(grants.get(place).copied().map(no_room));
    }
    match early_token.map_or(Ok(None), |misfit| order::search_swaps(by_token, misfit, limit))? {
        None if searched == Searched::NotDecided => Err(NotDecided),
        finding => Ok(finding),
    }
}

/// The least share that a grant takes, and the earliest end of that share.
#[derive(Clone, Copy)]
struct Hold<'a> {
    grant: &'a Grant<'a>,
    kind: Kind,
    end_ns: Nanos,
}

/// A writer that downgrades has two holds: all of the lock until then, and a reader's part throughout.
fn holds<'a>(grant: &'a Grant<'a>) -> impl Iterator<Item = Hold<'a>> {
    let (part, end_ns) = (grant.part, grant.end(grant.asked_ns));
    let granted = Hold { grant, kind: part.kind, end_ns: end_ns.min(part.downgraded_ns) };
    let reading = part.is_downgraded().then_some(Hold { grant, kind: Kind::Reader, end_ns });
    [granted].into_iter().chain(reading)
}

/// Pairs that exclude each other, of which neither can have ended before the other began. `grants` are in the order of their
/// answers.
fn overlaps<'a>(grants: &[&'a Grant<'a>]) -> Vec<Finding> {
    let (mut findings, mut longest) = (Vec::new(), Latest::<Hold<'a>>::new());
    for grant in grants {
        findings.extend(holds(grant).find_map(|later| {
            let meets = |earlier: &Hold<'_>| {
                earlier.kind.excludes(later.kind) && later.end_ns > earlier.grant.answered_ns()
            };
            Some(overlap(longest.after(grant.answered_ns()).find(meets)?, later))
        }));
        holds(grant).for_each(|hold| longest.raise(hold.kind, hold.end_ns, hold));
    }
    findings
}

fn overlap<'a>(earlier: Hold<'a>, later: Hold<'a>) -> Finding {
    let both = [earlier.grant, later.grant];
    let [first, second] = both.map(Grant::client);
    if let Some(success) = earlier.grant.stale_success(later.grant.answered_ns()) {
        return stale(
            &both,
            success,
            &format!("that lease had ended and {second} had been granted the lock"),
        );
    }
    if later.grant.first.call.ask.op != Op::Acquire {
        return stale(&both, &later.grant.first, &format!("{first} held the lock"));
    }
    let [held, asked] = [earlier.kind, later.grant.part.kind].map(Kind::told);
    let text = format!(
        "{second} was granted the lock{asked} while the lease of {first}{held} had not ended"
    );
    let finding = finding(Rule::TwoGrants, &both, text);
    Finding { until_ns: earlier.end_ns.min(later.end_ns).max(finding.at_ns), ..finding }
}

/// `grants` are in the order of their answers.
fn too_many_permits(name: &str, grants: &[&Grant<'_>]) -> Vec<Finding> {
    let taken = grants.iter().enumerate().filter_map(|(key, grant)| {
        let Kind::Permits(permits) = grant.part.kind else { return None };
        let (at_ns, until_ns) = (grant.answered_ns(), grant.end(grant.asked_ns));
        let (client, line) = (grant.client(), Some(grant.first.call.line));
        Some(Taken { key, permits, at_ns, until_ns, client, line })
    });
    shares::excess_permits(name, Rule::TooManyPermits, taken)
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

fn no_room(grant: &Grant<'_>) -> Finding {
    let (client, kind) = (grant.client(), grant.part.kind);
    let (share, room) = (kind.told(), if kind == Kind::Writer { "it free" } else { "there room" });
    let text =
        format!("{client} was granted the lock{share}, but in no order of the grants was {room}");
    finding(Rule::TwoGrants, &[grant], text)
}

/// What the calls so far show of one lease.
struct Lease<'a> {
    asked_ns: Nanos,
    /// By when it had begun. An earlier call may have come before the grant.
    granted_ns: Nanos,
    /// The refusal or break that was answered first.
    end: Option<(&'a Call, Nanos)>,
}

/// One finding for each lease that was renewed after a break or a refusal. A fault that loses leases may bring one back, and
/// excuses that.
fn revivals(lock: &Lock<'_>) -> Vec<Finding> {
    let (mut leases, mut findings) = (BTreeMap::<_, Lease<'_>>::new(), Vec::new());
    for call in lock.calls {
        let (asked_ns, answered_ns) = lock.deaths.window(call);
        let new = || Lease { asked_ns, granted_ns: answered_ns, end: None };
        let owner = call.owner().unwrap_or_default();
        let ended = match (call.ask.op, call.outcome()) {
            (Op::Acquire, Outcome::Ok) => leases.insert(owner, new()).and(None),
            // This acquire may make a new lease at any later time.
            (Op::Acquire, Outcome::Unknown) => leases.remove(owner).and(None),
            (Op::Renew | Op::Resume, Outcome::Ok) => {
                let lease = leases.entry(owner).or_insert_with(new);
                let is_excused = lock.endings.losses.first_start(lease.asked_ns) <= answered_ns;
                let end = lease.end.take_if(|(_, at_ns)| *at_ns < asked_ns).map(|(end, _)| end);
                let end = end.filter(|end| !is_excused && !is_forgotten(lock, end, answered_ns));
                findings.extend(end.map(|end| revival(end, call, answered_ns)));
                None
            }
            (Op::Renew | Op::Resume | Op::Release, Outcome::Refused) => Some(owner),
            (op, Outcome::Ok) if BREAKS.contains(&op) => {
                by_start(&leases, broken(call)).map(|(owner, _)| owner)
            }
            _ => None,
        };
        if let Some(lease) = ended.and_then(|owner| leases.get_mut(owner))
            && lease.granted_ns < asked_ns
            && lease.end.is_none_or(|(_, at_ns)| answered_ns < at_ns)
        {
            lease.end = Some((call, answered_ns));
        }
    }
    findings
}

pub(super) const BREAKS: [Op; 4] =
    [Op::Break, Op::BreakAtExpiry, Op::BreakHolder, Op::BreakHolderAtExpiry];

/// A server that crashes may forget a break. It may also forget a release that was sent twice, and refused the second time.
fn is_forgotten(lock: &Lock<'_>, end: &Call, by_ns: Nanos) -> bool {
    !matches!(end.ask.op, Op::Renew | Op::Resume) && lock.forgotten_ns(end) < by_ns
}

fn revival(end: &Call, renewal: &Call, until_ns: Nanos) -> Finding {
    let (first, second) = (&end.ask, &renewal.ask);
    let (what, how) = match end.outcome() {
        Outcome::Ok => ("was broken", "had succeeded"),
        _ => ("had ended", "was refused"),
    };
    Finding {
        rule: Rule::StaleSuccess,
        name: second.name.clone(),
        at_ns: second.at_ns,
        until_ns,
        clients: vec![first.client.clone(), second.client.clone()],
        lines: vec![end.line, renewal.line],
        text: format!(
            "the {} by {} succeeded, but that lease {what}: the {} by {} {how}",
            second.op, second.client, first.op, first.client
        ),
    }
}
