//! The bounded part of a run that is shown.

use std::collections::{BTreeSet, HashMap};

use super::{
    run::Run,
    text::clip,
    window::{self, Window},
    words::{Times, Tokens, count},
};
use crate::{
    history::{Call, Died, Fault, History, Kept, Op, Outcome, Step},
    judge::{self, Span},
    verdicts::Violation,
};

const ROUTINE_MAX: usize = 120;
const BARS_MAX: usize = 60;
/// Of the readers and permits that make no call in the window.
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
    /// Each with its number.
    pub(super) steps: Vec<(usize, &'a Step)>,
    pub(super) findings: Vec<Violation<'a>>,
    /// How many events inside the window are beyond the bounds.
    pub(super) left_out: usize,
}

impl<'a> Excerpt<'a> {
    pub(super) fn of(run: &'a Run) -> Self {
        let (history, findings) = (&run.history, run.findings());
        let (calls, routine) = split_routine(history, &findings);
        let (window, calls) = window::choose(history, calls, findings.first().copied());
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
    /// Of the calls that are shown, or that the first finding cites.
    owners: BTreeSet<&'a str>,
    /// Of the first finding.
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
