//! Which times and names of a history are shown.

use std::{collections::BTreeSet, ops::RangeInclusive};

use crate::{
    history::{Call, History, Nanos, Op},
    judge::Span,
    verdicts::Violation,
};

/// A history with no more calls than this, routine aside, is shown whole.
const WHOLE_CALLS_MAX: usize = 28;
/// Of a longer one, so many are shown.
const WINDOW_CALLS: usize = 16;

/// The times and names that are shown.
pub(super) struct Window<'a> {
    pub(super) times: RangeInclusive<Nanos>,
    /// None: all.
    pub(super) names: Option<BTreeSet<&'a str>>,
    /// Where the window lies, if it is not the whole history.
    pub(super) place: Option<&'static str>,
}

impl Window<'_> {
    pub(super) fn meets(&self, at_ns: Nanos, until_ns: Nanos) -> bool {
        at_ns <= *self.times.end() && until_ns >= *self.times.start()
    }

    pub(super) fn has_name(&self, name: &str) -> bool {
        self.names.as_ref().is_none_or(|names| names.contains(name))
    }

    pub(super) fn has_span(&self, span: &Span) -> bool {
        self.has_name(&span.name) && self.meets(span.at_ns, span.until_ns)
    }
}

/// The window, and those of `calls` that lie in it.
pub(super) fn choose<'a>(
    history: &'a History,
    mut calls: Vec<&'a Call>,
    finding: Option<Violation<'a>>,
) -> (Window<'a>, Vec<&'a Call>) {
    if calls.len() <= WHOLE_CALLS_MAX {
        let times = start_ns(history)..=end_ns(history);
        return (Window { times, names: None, place: None }, calls);
    }
    let names = finding.map(|finding| names_of(finding, history));
    calls.retain(|call| names.as_ref().is_none_or(|names| names.contains(call.ask.name.as_str())));
    let (place, focus_ns, calls_after) = focus(history, finding);
    let end = calls.partition_point(|call| call.ask.at_ns <= focus_ns) + calls_after;
    let mut shown = calls.split_off(end.min(calls.len()).saturating_sub(WINDOW_CALLS));
    let from_ns = shown.first().map_or(focus_ns, |call| sent_ns(call).min(focus_ns));
    let times = from_ns..=cut(&mut shown).unwrap_or_default().max(focus_ns);
    // Without the answers to earlier waiters, their leases would come from nowhere.
    calls.retain(|call| call.ask.op == Op::Acquire && times.contains(&ended_ns(call)));
    calls.truncate(WINDOW_CALLS / 2);
    (Window { times, names, place: Some(place) }, [calls, shown].concat())
}

/// What a window is about, when that is, and how many of its calls come later. A finding has its
/// cause before it, and a fault its effect after it.
fn focus(history: &History, finding: Option<Violation<'_>>) -> (&'static str, Nanos, usize) {
    match (finding, history.faults.first()) {
        (Some(finding), _) => ("the time around the first finding", finding.at_ns, 4),
        (_, Some(fault)) => ("the time around the first fault", fault.at_ns, WINDOW_CALLS - 4),
        _ => ("its beginning", start_ns(history), 0),
    }
}

/// Keeps the calls of one window, and says when it ends: before any call that is not shown.
fn cut(calls: &mut Vec<&Call>) -> Option<Nanos> {
    let next_ns = calls.get(WINDOW_CALLS).map_or(Nanos::MAX, |next| next.ask.at_ns);
    calls.truncate(WINDOW_CALLS);
    let times = calls.iter().flat_map(|call| [call.ask.at_ns, ended_ns(call)]);
    times.filter(|at_ns| *at_ns <= next_ns).max()
}

/// The finding's name. A resource comes with the lock that the finding's client took last.
fn names_of<'a>(finding: Violation<'a>, history: &'a History) -> BTreeSet<&'a str> {
    let before = history.calls.iter().rev().filter(|call| call.ask.at_ns <= finding.at_ns);
    let mut grants = before.filter(|call| call.ask.op == Op::Acquire && call.success().is_some());
    let is_resource = |call: &Call| call.ask.op.is_access() && call.ask.name == *finding.name;
    let lock = grants
        .find(|call| finding.clients.contains(&call.ask.client))
        .filter(|_| history.calls.iter().any(is_resource));
    lock.map(|call| call.ask.name.as_str()).into_iter().chain([finding.name.as_str()]).collect()
}

fn ended_ns(call: &Call) -> Nanos {
    call.answer.as_ref().map_or(call.ask.at_ns, |answer| answer.at_ns)
}

fn sent_ns(call: &Call) -> Nanos {
    call.ask.sent_ns.unwrap_or(Nanos::MAX).min(call.ask.at_ns)
}

/// The time of the first event that is drawn. Before it, a run only starts its processes.
fn start_ns(history: &History) -> Nanos {
    let firsts = [
        history.calls.iter().map(sent_ns).min(),
        history.sure.first().map(|sure| sure.at_ns),
        history.died.first().map(|died| died.at_ns),
        history.faults.first().map(|fault| fault.at_ns),
        history.kept.first().map(|kept| kept.at_ns),
        history.steps.first().map(|step| step.at_ns),
    ];
    firsts.into_iter().flatten().min().unwrap_or(history.origin_ns())
}

/// The time of the last event. What lasts longer runs off the picture's edge.
fn end_ns(history: &History) -> Nanos {
    let faults = history.faults.iter().flat_map(|fault| [fault.at_ns, fault.until_ns]);
    let lasts = [
        history.calls.iter().map(ended_ns).max(),
        faults.filter(|at_ns| *at_ns != Nanos::MAX).max(),
        history.sure.last().map(|sure| sure.at_ns),
        history.done.last().map(|done| done.at_ns),
        history.died.last().map(|died| died.at_ns),
        history.kept.last().map(|kept| kept.at_ns),
        history.steps.last().map(|step| step.at_ns),
    ];
    lasts.into_iter().flatten().fold(start_ns(history), Nanos::max)
}
