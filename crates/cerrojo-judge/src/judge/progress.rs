//! The verdict on progress: each loss, refusal, error and long wait has a reason in the history.
//!
//! It judges what callers were told, and uses the backend's calls only as evidence. So an error that the keeper has retried
//! with success needs no reason.

mod holds;
mod losses;
mod owners;
mod troubles;

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use super::{
    Lapse, Progress, ProgressRule, belief::Beliefs, intervals::Interval, locks::Locks, shares::Kind,
};
use crate::history::{Call, History, Nanos, Op, Seen, Setback, Sure, Told, Transcript};
use holds::{Guards, Holds, Refused};
use losses::{Losses, survived_ns};
use troubles::{Troubles, nanos};

pub(super) fn judge(transcript: &Transcript) -> Progress {
    let Some(bounds) = &transcript.bounds else { return Progress::default() };
    let (history, troubles) = (&transcript.history, &Troubles::of(transcript, bounds));
    let locks = Locks::of(history);
    let locks = Vec::from_iter(locks.each());
    let beliefs = Beliefs::of(history);
    let evidence = locks.iter().map(|lock| {
        let guards = Guards::of(lock, beliefs.spans(lock));
        (lock.name, Evidence { holds: Holds::of(lock, troubles), losses: Losses::of(lock), guards })
    });
    let rules =
        Rules { troubles, locks: evidence.collect(), first_beliefs: first_beliefs(history) };
    let acquires = || history.calls.iter().filter(|call| call.ask.op == Op::Acquire);
    let setbacks = transcript.setbacks.iter().filter_map(|(line, it)| rules.setback(*line, it));
    let of_acquires = acquires().flat_map(|call| [rules.wait(call), rules.validity(call)]);
    let seen = transcript.seen.iter();
    let seen = seen.flat_map(|(line, it)| [rules.shortened(*line, it), rules.left(*line, it)]);
    let late = rules.locks.values().flat_map(|it| &it.holds.late_renewals).map(|call| {
        let text = "renewed a lease whose TTL had ended, and no fault had made it longer";
        lapse(ProgressRule::LateRenewal, call, (call.ask.at_ns, call.ask.at_ns), text)
    });
    let mut findings =
        Vec::from_iter(setbacks.chain(of_acquires.chain(seen).flatten()).chain(late));
    findings.sort_by_key(|finding| finding.until_ns);
    Progress {
        judged: transcript.setbacks.len() + transcript.seen.len() + acquires().count(),
        findings,
    }
}

/// The first belief of each client and owner.
type FirstBeliefs<'a> = HashMap<(&'a str, &'a str), &'a Sure>;

fn first_beliefs(history: &History) -> FirstBeliefs<'_> {
    history.sure.iter().rev().map(|it| ((it.client.as_str(), it.owner.as_str()), it)).collect()
}

/// What the history says of one lock.
struct Evidence<'a> {
    holds: Holds<'a>,
    losses: Losses<'a>,
    guards: Guards<'a>,
}

struct Rules<'a> {
    troubles: &'a Troubles<'a>,
    locks: BTreeMap<&'a str, Evidence<'a>>,
    first_beliefs: FirstBeliefs<'a>,
}

impl Rules<'_> {
    fn setback(&self, line: usize, setback: &Setback) -> Option<Lapse> {
        let Setback { at_ns, until_ns, client, names, .. } = setback;
        let mut locks = names.iter().filter_map(|name| self.locks.get(name.as_str()));
        let (during, kind) = ((*at_ns, *until_ns), Kind::of(setback.share.unwrap_or_default()));
        // After a fault, a grant that the caller has given back may still be there.
        let takes_several = names.len() > 1 && !self.troubles.may_fail(client, during);
        let (is_explained, rule, text) = match setback.told {
            Told::Refused => (
                locks.any(|Evidence { holds, guards, .. }| {
                    holds.may_refuse(Refused { client, kind, during, takes_several })
                        || guards.may_refuse(client, during, self.troubles)
                }),
                ProgressRule::NeedlessRefusal,
                "was refused, but nobody can have held the lock or waited for it",
            ),
            Told::Lost => (
                locks.any(|it| it.losses.explains(setback, self.troubles)),
                ProgressRule::NeedlessLoss,
                "lost its lease, but nobody had ended it and no fault was long enough",
            ),
            Told::Failed => (
                self.troubles.may_fail(client, during),
                ProgressRule::NeedlessError,
                "got an error, but no fault was long enough",
            ),
        };
        let why = setback.why.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
        (!is_explained).then(|| Lapse {
            rule,
            name: names.first().cloned().unwrap_or_default(),
            at_ns: *at_ns,
            until_ns: *until_ns,
            clients: vec![client.clone()],
            lines: vec![line],
            text: format!("{client} {text}{why}"),
        })
    }

    fn shortened(&self, line: usize, seen: &Seen) -> Option<Lapse> {
        let Evidence { losses, .. } = self.locks.get(seen.name.as_str())?;
        let (end_ns, call) = losses.broken_promise(seen, self.troubles)?;
        let text = format!(
            "was promised {} more than the store then kept for it",
            seconds(end_ns - seen.until_ns)
        );
        let mut lapse = lapse(ProgressRule::ShortenedLease, call, (seen.at_ns, seen.at_ns), &text);
        lapse.lines.push(line);
        Some(lapse)
    }

    fn left(&self, line: usize, seen: &Seen) -> Option<Lapse> {
        let Evidence { holds, .. } = self.locks.get(seen.name.as_str())?;
        let (acquire, end_ns) = holds.ended_before(&seen.owner, seen.at_ns)?;
        let text = format!(
            "had a lease that must have ended, but {} later the store showed it",
            seconds(seen.at_ns - end_ns)
        );
        let mut lapse = lapse(ProgressRule::LeftTaken, acquire, (end_ns, seen.at_ns), &text);
        lapse.lines.push(line);
        Some(lapse)
    }

    fn wait(&self, acquire: &Call) -> Option<Lapse> {
        let (ask, bounds) = (&acquire.ask, self.troubles.bounds);
        let Evidence { holds, .. } = self.locks.get(ask.name.as_str())?;
        let is_too_long = |free: &Interval| {
            let cost_ns = self.troubles.cost(&ask.client, *free, nanos(bounds.call_limit_ms));
            free.1 - free.0 > nanos(bounds.hand_off_ms).saturating_add(cost_ns)
        };
        let free = holds.free(acquire, (ask.at_ns, acquire.answer.as_ref()?.at_ns));
        let free = free.into_iter().find(is_too_long)?;
        let text =
            format!("waited for {} while nobody can have held the lock", seconds(free.1 - free.0));
        Some(lapse(ProgressRule::NeedlessWait, acquire, free, &text))
    }

    /// The guard must start with the validity that an outage may use up.
    fn validity(&self, acquire: &Call) -> Option<Lapse> {
        let (ask, ttl_ms) = (&acquire.ask, acquire.ask.ttl_ms?);
        let sure = self.first_beliefs.get(&(ask.client.as_str(), acquire.owner()?))?;
        let (validity_ns, answered_ns) =
            (sure.until_ns?.saturating_sub(sure.at_ns), acquire.success()?.at_ns);
        let during = (answered_ns.min(sure.at_ns), sure.at_ns);
        let cost_ns = self.troubles.cost(&ask.client, during, nanos(ttl_ms / 3));
        let is_short =
            validity_ns.saturating_add(cost_ns) < survived_ns(self.troubles.bounds, ttl_ms);
        let (got, asked) = (seconds(validity_ns), seconds(nanos(ttl_ms)));
        let text = format!("got the lock with a validity of {got}, but had asked for {asked}");
        is_short.then(|| lapse(ProgressRule::ShortValidity, acquire, during, &text))
    }
}

fn lapse(rule: ProgressRule, call: &Call, (at_ns, until_ns): Interval, text: &str) -> Lapse {
    let client = &call.ask.client;
    Lapse {
        rule,
        name: call.ask.name.clone(),
        at_ns,
        until_ns,
        clients: vec![client.clone()],
        lines: vec![call.line],
        text: format!("{client} {text}"),
    }
}

fn seconds(length_ns: Nanos) -> String {
    format!("{:.1} s", Duration::from_nanos(length_ns).as_secs_f64())
}
