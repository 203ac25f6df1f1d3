//! A lease that has been refused as ended is never renewed again.

use std::collections::HashMap;

use super::{Finding, Rule, locks::Lock};
use crate::history::{Call, Nanos, Op, Outcome};

/// What the calls so far show of one lease.
struct Lease<'a> {
    asked_ns: Nanos,
    /// The refusal that was answered first.
    refusal: Option<(&'a Call, Nanos)>,
}

/// One finding for each lease that came back. A fault that loses leases may also bring one back.
pub(super) fn revivals(lock: &Lock<'_>) -> Vec<Finding> {
    let (mut leases, mut findings) = (HashMap::new(), Vec::new());
    for call in lock.calls {
        let (Some(owner), Some(answer)) = (call.owner(), &call.answer) else { continue };
        match (call.ask.op, answer.outcome, leases.get_mut(owner)) {
            (Op::Acquire, Outcome::Ok, _) => {
                leases.insert(owner, Lease { asked_ns: call.ask.at_ns, refusal: None });
            }
            (Op::Renew | Op::Resume | Op::Release, Outcome::Refused, Some(lease))
                if lease.refusal.is_none_or(|(_, at_ns)| answer.at_ns < at_ns) =>
            {
                lease.refusal = Some((call, answer.at_ns));
            }
            (Op::Renew | Op::Resume, Outcome::Ok, Some(lease)) => {
                let is_excused = lock.endings.losses.first_start(lease.asked_ns) <= answer.at_ns;
                let ended = lease.refusal.take_if(|(_, at_ns)| *at_ns < call.ask.at_ns);
                let ended =
                    ended.filter(|(refusal, _)| !is_excused && !was_repeated(lock, refusal, call));
                findings.extend(ended.map(|(refusal, _)| revival(refusal, call, answer.at_ns)));
            }
            _ => {}
        }
    }
    findings
}

/// A release that was sent twice is refused the second time, and a server that crashes may forget the first.
fn was_repeated(lock: &Lock<'_>, refusal: &Call, renewal: &Call) -> bool {
    refusal.ask.op == Op::Release
        && lock.server_faults.first_start(refusal.ask.at_ns) < lock.deaths.window(renewal).1
}

fn revival(refusal: &Call, renewal: &Call, until_ns: Nanos) -> Finding {
    let (first, second) = (&refusal.ask, &renewal.ask);
    Finding {
        rule: Rule::StaleSuccess,
        name: second.name.clone(),
        at_ns: second.at_ns,
        until_ns,
        clients: vec![first.client.clone(), second.client.clone()],
        lines: vec![refusal.line, renewal.line],
        text: format!(
            "the {} by {} succeeded, but that lease had ended: the {} by {} was refused",
            second.op, second.client, first.op, first.client
        ),
    }
}
