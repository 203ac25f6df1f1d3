//! The bounded part of a run that is shown: a window of times and names, and the events in it.

use std::{
    collections::{BTreeSet, HashMap},
    ops::RangeInclusive,
};

use super::{
    run::Run,
    text::{Times, Tokens, clip, count},
};
use crate::{
    history::{Call, Died, Fault, History, Kept, Nanos, Op, Outcome, Step},
    judge::{self, Span},
    verdicts::Violation,
};

const ROUTINE_MAX: usize = 120;
const BARS_MAX: usize = 60;
/// How many holders with a share are shown although they make no call in the window.
const BYSTANDERS_MAX: usize = 4;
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
    /// The steps, each with its number.
    pub(super) steps: Vec<(usize, &'a Step)>,
    pub(super) findings: Vec<Violation<'a>>,
    /// How many events inside the window are beyond the bounds.
    pub(super) left_out: usize,
}

impl<'a> Excerpt<'a> {
    pub(super) fn of(run: &'a Run) -> Self {
        let (history, findings) = (&run.history, run.findings());
        let (calls, routine) = split_routine(history, &findings);
        let (window, calls) = choose_window(history, calls, findings.first().copied());
        let mut bound = Bound::default();
        let has = |at_ns| window.times.contains(&at_ns);
        let cast = Cast::of(history, &calls, findings.first().copied());
        let [leases, beliefs] =
            [judge::leases(history), judge::beliefs(history)].map(|mut spans| {
                spans.retain(|span| window.has_span(span));
                bound.left_out += cast.thin_out(&mut spans);
                bound.take(BARS_MAX, spans, |_| true)
            });
        Self {
            history,
            calls,
            routine: bound.take(ROUTINE_MAX, routine, |call| {
                window.has_name(&call.ask.name) && has(call.ask.at_ns)
            }),
            leases,
            beliefs,
            kept: bound.take(BARS_MAX, &history.kept, |it| window.meets(it.at_ns, it.until_ns)),
            faults: bound
                .take(MARKS_MAX, &history.faults, |it| window.meets(it.at_ns, it.until_ns)),
            died: bound.take(MARKS_MAX, &history.died, |died| has(died.at_ns)),
            steps: bound.take(MARKS_MAX, (1..).zip(&history.steps), |(_, step)| has(step.at_ns)),
            findings: bound.take(FINDINGS_MAX, findings, |finding| {
                window.has_name(finding.name) && window.meets(finding.at_ns, finding.until_ns)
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

/// Whom the picture is about. A crowd of other readers must not push their bars out.
struct Cast<'a> {
    /// The owners of the calls that are shown, or that the first finding cites.
    owners: BTreeSet<&'a str>,
    /// The clients of the first finding.
    clients: &'a [String],
}

impl<'a> Cast<'a> {
    fn of(history: &'a History, calls: &[&'a Call], finding: Option<Violation<'a>>) -> Self {
        let is_cited = |call: &&Call| finding.is_some_and(|it| it.lines.contains(&call.line));
        let calls = history.calls.iter().filter(is_cited).chain(calls.iter().copied());
        let clients = finding.map(|finding| finding.clients).unwrap_or_default();
        Self { owners: calls.filter_map(Call::owner).collect(), clients }
    }

    /// Keeps a few bystanders, first those of the finding's clients. Returns how many it has removed.
    fn thin_out(&self, spans: &mut Vec<Span>) -> usize {
        let is_bystander = |span: &mut Span| {
            !span.share.is_exclusive() && !self.owners.contains(span.owner.as_str())
        };
        let mut bystanders: Vec<_> = spans.extract_if(.., is_bystander).collect();
        bystanders.sort_by_key(|span| !self.clients.contains(&span.client));
        let removed = bystanders.len().saturating_sub(BYSTANDERS_MAX);
        spans.extend(bystanders.into_iter().take(BYSTANDERS_MAX));
        spans.sort_by_key(|span| span.at_ns);
        removed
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
    findings: &[Violation<'_>],
) -> (Vec<&'a Call>, Vec<&'a Call>) {
    let cited: BTreeSet<_> = findings.iter().flat_map(|finding| finding.lines).collect();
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

/// A history with no more calls than this, routine aside, is shown whole.
const WHOLE_CALLS_MAX: usize = 28;
/// How many calls of a longer history are shown.
const WINDOW_CALLS: usize = 16;

/// The times and names that are shown.
pub(super) struct Window<'a> {
    pub(super) times: RangeInclusive<Nanos>,
    /// The locks and resources that are shown. `None`: all.
    pub(super) names: Option<BTreeSet<&'a str>>,
    /// Where the window lies, if it is not the whole history.
    pub(super) place: Option<&'static str>,
}

impl Window<'_> {
    pub(super) fn meets(&self, at_ns: Nanos, until_ns: Nanos) -> bool {
        at_ns <= *self.times.end() && until_ns >= *self.times.start()
    }

    fn has_name(&self, name: &str) -> bool {
        self.names.as_ref().is_none_or(|names| names.contains(name))
    }

    fn has_span(&self, span: &Span) -> bool {
        self.has_name(&span.name) && self.meets(span.at_ns, span.until_ns)
    }
}

/// The window, and those of `calls` that lie in it.
fn choose_window<'a>(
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
