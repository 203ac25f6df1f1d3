//! The bounded part of a run that is shown.

use std::{
    collections::{BTreeSet, HashMap},
    ops::RangeInclusive,
};

use super::{
    run::Run,
    text::clip,
    words::{Times, Tokens, count},
};
use crate::{
    history::{Call, Died, Fault, History, Kept, Nanos, Op, Outcome, Step},
    judge::{self, Finding, Span},
};

/// A history with no more calls than this, routine aside, is shown whole.
const WHOLE_CALLS_MAX: usize = 28;
/// Of a longer one, so many are shown.
const WINDOW_CALLS: usize = 16;
const ROUTINE_MAX: usize = 120;
const BARS_MAX: usize = 60;
const MARKS_MAX: usize = 24;
const FINDINGS_MAX: usize = 6;

/// What the picture and the table show.
pub(super) struct Excerpt<'a> {
    pub(super) history: &'a History,
    pub(super) window: Window<'a>,
    /// The calls that get arrows and a label.
    pub(super) calls: Vec<&'a Call>,
    /// Renewals, clean-ups and repeated tries.
    pub(super) routine: Vec<&'a Call>,
    pub(super) leases: Vec<Span>,
    pub(super) beliefs: Vec<Span>,
    pub(super) kept: Vec<&'a Kept>,
    pub(super) faults: Vec<&'a Fault>,
    pub(super) died: Vec<&'a Died>,
    /// Each with its number.
    pub(super) steps: Vec<(usize, &'a Step)>,
    pub(super) findings: Vec<&'a Finding>,
    /// How many events inside the window are beyond the bounds.
    pub(super) left_out: usize,
}

/// The times and names that are shown.
pub(super) struct Window<'a> {
    pub(super) times: RangeInclusive<Nanos>,
    /// None: all.
    names: Option<BTreeSet<&'a str>>,
    /// Where the window lies, if it is not the whole history.
    place: Option<&'static str>,
}

impl Window<'_> {
    fn meets(&self, at_ns: Nanos, until_ns: Nanos) -> bool {
        at_ns <= *self.times.end() && until_ns >= *self.times.start()
    }

    fn has_name(&self, name: &str) -> bool {
        self.names.as_ref().is_none_or(|names| names.contains(name))
    }

    fn has_span(&self, span: &Span) -> bool {
        self.has_name(&span.name) && self.meets(span.at_ns, span.until_ns)
    }
}

impl<'a> Excerpt<'a> {
    pub(super) fn of(run: &'a Run) -> Self {
        let (history, findings) = (&run.history, run.findings());
        let (calls, routine) = split_routine(history, &findings);
        let (window, calls) = choose(history, calls, findings.first().copied());
        let mut bound = Bound::default();
        let has = |at_ns| window.times.contains(&at_ns);
        Self {
            history,
            calls,
            routine: bound.take(ROUTINE_MAX, routine, |call| {
                window.has_name(&call.ask.name) && has(call.ask.at_ns)
            }),
            leases: bound.take(BARS_MAX, judge::leases(history), |span| window.has_span(span)),
            beliefs: bound.take(BARS_MAX, judge::beliefs(history), |span| window.has_span(span)),
            kept: bound.take(BARS_MAX, &history.kept, |it| window.meets(it.at_ns, it.until_ns)),
            faults: bound
                .take(MARKS_MAX, &history.faults, |it| window.meets(it.at_ns, it.until_ns)),
            died: bound.take(MARKS_MAX, &history.died, |died| has(died.at_ns)),
            steps: bound.take(MARKS_MAX, (1..).zip(&history.steps), |(_, step)| has(step.at_ns)),
            findings: bound.take(FINDINGS_MAX, findings, |finding| {
                window.has_name(&finding.name) && window.meets(finding.at_ns, finding.until_ns)
            }),
            left_out: bound.left_out,
            window,
        }
    }

    pub(super) fn times(&self) -> Times {
        let (from, until) = (self.window.times.start(), self.window.times.end());
        Times::new(self.history.origin_ns(), until.saturating_sub(*from))
    }

    pub(super) fn tokens(&self) -> Tokens {
        let of_call = |call: &&Call| [call.ask.token, call.success().and_then(|it| it.token)];
        let of_leases = self.leases.iter().map(|lease| lease.token);
        Tokens::new(&self.calls.iter().flat_map(of_call).chain(of_leases).flatten().collect())
    }

    /// Whether labels must say which lock they mean.
    pub(super) fn has_several_locks(&self) -> bool {
        let asks = self.calls.iter().map(|call| &call.ask).filter(|ask| !ask.op.is_access());
        let spans = self.leases.iter().chain(&self.beliefs).map(|span| &span.name);
        asks.map(|ask| &ask.name).chain(spans).collect::<BTreeSet<_>>().len() > 1
    }

    /// Sentences on what is not shown.
    pub(super) fn notes(&self) -> Vec<String> {
        let Window { times, names, place } = &self.window;
        let part = place.map(|place| {
            let span = self.times().span(*times.start(), *times.end());
            let all = count(self.history.calls.len(), "call", "calls");
            format!("The history has {all}. Only {place} is shown: {span}.")
        });
        let names = names.as_ref().map(|names| {
            let names: Vec<_> = names.iter().map(|name| clip(name, 60)).collect();
            format!("Only calls about {} are shown.", names.join(" and "))
        });
        let more = (self.left_out > 0).then(|| {
            format!("{} left out.", count(self.left_out, "more event is", "more events are"))
        });
        [part, names, more].into_iter().flatten().collect()
    }
}

#[derive(Default)]
struct Bound {
    left_out: usize,
}

impl Bound {
    fn take<T>(
        &mut self,
        max: usize,
        all: impl IntoIterator<Item = T>,
        is_shown: impl Fn(&T) -> bool,
    ) -> Vec<T> {
        let mut shown = all.into_iter().filter(is_shown);
        let taken = shown.by_ref().take(max).collect();
        self.left_out += shown.count();
        taken
    }
}

/// The calls that tell the story, and the routine ones. What a finding cites is never routine.
fn split_routine<'a>(
    history: &'a History,
    findings: &[&Finding],
) -> (Vec<&'a Call>, Vec<&'a Call>) {
    let cited: BTreeSet<_> = findings.iter().flat_map(|finding| &finding.lines).collect();
    let mut last = HashMap::new();
    history.calls.iter().partition(|call| {
        let (ask, outcome) = (&call.ask, call.outcome());
        let repeats = last.insert((&ask.client, &ask.name, ask.op), outcome) == Some(outcome);
        let is_routine = match (ask.op, outcome) {
            (Op::Abandon, _) | (Op::Renew, Outcome::Ok) => true,
            (op, outcome) => repeats && outcome != Outcome::Ok && !op.is_access(),
        };
        !is_routine || cited.contains(&call.line)
    })
}

fn choose<'a>(
    history: &'a History,
    mut calls: Vec<&'a Call>,
    finding: Option<&'a Finding>,
) -> (Window<'a>, Vec<&'a Call>) {
    let origin_ns = history.origin_ns();
    if calls.len() <= WHOLE_CALLS_MAX {
        return (Window { times: origin_ns..=end_ns(history), names: None, place: None }, calls);
    }
    let Some(finding) = finding else {
        let until_ns = cut(&mut calls).unwrap_or(origin_ns);
        let place = Some("its beginning");
        return (Window { times: origin_ns..=until_ns, names: None, place }, calls);
    };
    let names = names_of(finding, history);
    calls.retain(|call| names.contains(call.ask.name.as_str()));
    let mut calls = calls.split_off(first_shown(&calls, finding));
    let from_ns = calls.first().map_or(finding.at_ns, |call| call.ask.at_ns).min(finding.at_ns);
    let until_ns = cut(&mut calls).unwrap_or_default().max(finding.at_ns);
    let place = Some("the time around the first finding");
    (Window { times: from_ns..=until_ns, names: Some(names), place }, calls)
}

/// Keeps the calls of one window, and says when it ends: before any call that is not shown.
fn cut(calls: &mut Vec<&Call>) -> Option<Nanos> {
    let next_ns = calls.get(WINDOW_CALLS).map_or(Nanos::MAX, |next| next.ask.at_ns);
    calls.truncate(WINDOW_CALLS);
    let times = calls.iter().flat_map(|call| [call.ask.at_ns, ended_ns(call)]);
    times.filter(|at_ns| *at_ns <= next_ns).max()
}

/// Most of the window lies before the finding, where its cause is.
fn first_shown(calls: &[&Call], finding: &Finding) -> usize {
    let after = calls.partition_point(|call| call.ask.at_ns <= finding.at_ns);
    (after + WINDOW_CALLS / 4).min(calls.len()).saturating_sub(WINDOW_CALLS)
}

/// The finding's name. A resource comes with the lock that the finding's client took last.
fn names_of<'a>(finding: &'a Finding, history: &'a History) -> BTreeSet<&'a str> {
    let before = history.calls.iter().rev().filter(|call| call.ask.at_ns <= finding.at_ns);
    let mut grants = before.filter(|call| call.ask.op == Op::Acquire && call.success().is_some());
    let is_resource = |call: &Call| call.ask.op.is_access() && call.ask.name == finding.name;
    let lock = grants
        .find(|call| finding.clients.contains(&call.ask.client))
        .filter(|_| history.calls.iter().any(is_resource));
    lock.map(|call| call.ask.name.as_str()).into_iter().chain([finding.name.as_str()]).collect()
}

fn ended_ns(call: &Call) -> Nanos {
    call.answer.as_ref().map_or(call.ask.at_ns, |answer| answer.at_ns)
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
    lasts.into_iter().flatten().fold(history.origin_ns(), Nanos::max)
}
