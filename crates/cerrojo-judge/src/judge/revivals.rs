//! A lease that was broken, or has been refused as ended, is never renewed again.

use std::collections::BTreeMap;

use super::{
    Finding, Rule,
    endings::{broken, by_start},
    locks::Lock,
};
use crate::history::{Call, Nanos, Op, Outcome};

/// What the calls so far show of one lease.
struct Lease<'a> {
    asked_ns: Nanos,
    /// By when it had begun. An earlier call may have come before the grant.
    granted_ns: Nanos,
    /// The refusal or break that was answered first.
    end: Option<(&'a Call, Nanos)>,
}

/// One finding for each lease that came back. A fault that loses leases may also bring one back.
pub(super) fn revivals(lock: &Lock<'_>) -> Vec<Finding> {
    let (mut leases, mut findings) = (BTreeMap::<_, Lease<'_>>::new(), Vec::new());
    for call in lock.calls {
        let (asked_ns, answered_ns) = lock.deaths.window(call);
        let new = || Lease { asked_ns, granted_ns: answered_ns, end: None };
        let owner = call.owner().unwrap_or_default();
        let ended = match (call.ask.op, call.outcome()) {
            (Op::Acquire, Outcome::Ok) => leases.insert(owner, new()).and(None),
            // It may make a new lease at any later time.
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
