//! What the labels of calls say, and how much room calls need.

use super::{
    excerpt::Excerpt,
    scale::{Room, Scale},
    svg::LINE,
    text::{bold_width, clip, width},
    words::{self, Tokens},
};
use crate::history::{Call, Nanos, Op};

/// The least width of a call, from its question to its answer.
const CALL_WIDTH: i32 = 20;
/// A call that takes longer has one label for the question and one for the answer.
const WAIT_NS: Nanos = 200_000_000;
const VALUE_CHARS_MAX: usize = 10;

pub(super) struct Label {
    /// The label lies `shift` pixels beside this moment, or further right, halfway to `until_ns`.
    at_ns: Nanos,
    shift: i32,
    until_ns: Nanos,
    sent_ns: Option<Nanos>,
    pub(super) lines: Vec<String>,
    /// Whether the last line is a refusal.
    pub(super) is_refusal: bool,
}

impl Label {
    pub(super) fn x(&self, scale: &Scale) -> i32 {
        let (left, right) = (scale.x(self.at_ns), scale.x(self.until_ns));
        if self.until_ns > self.at_ns {
            left.midpoint(right).max(left + self.shift)
        } else {
            left + self.shift
        }
    }

    pub(super) fn width(&self) -> i32 {
        let refusal = self.lines.last().filter(|_| self.is_refusal).map(|line| bold_width(line));
        self.lines.iter().map(|line| width(line)).chain(refusal).max().unwrap_or(0) + 10
    }

    pub(super) fn height(&self) -> i32 {
        self.lines.iter().map(|_| LINE).sum::<i32>() + 5
    }
}

pub(super) struct Labelled<'a> {
    pub(super) call: &'a Call,
    /// The question, and the answer unless it has a label of its own. None before the window.
    pub(super) question: Option<Label>,
    pub(super) answer: Option<Label>,
    /// Whether a finding cites it.
    pub(super) is_cited: bool,
    /// Whether its answer comes long after the question, or after the window.
    pub(super) is_slow: bool,
}

impl<'a> Labelled<'a> {
    pub(super) fn all(excerpt: &Excerpt<'a>) -> Vec<Self> {
        let (tokens, several) = (excerpt.tokens(), excerpt.has_several_locks());
        let labelled = |call: &&'a Call| {
            let lock = (several && !call.ask.op.is_access()).then(|| clip(&call.ask.name, 12));
            let asked = question(call, tokens).into_iter().chain(lock).collect();

            let (question, answer) = labels(call, asked, answer(call, tokens), excerpt);
            let is_cited = excerpt.findings.iter().any(|it| it.lines.contains(&call.line));
            let is_early = answer.is_some() && call.ask.at_ns < *excerpt.window.times.start();
            let is_late =
                call.answer.as_ref().is_some_and(|it| it.at_ns > *excerpt.window.times.end());
            let is_slow = answer.is_some() || is_late;
            Self { call, question: (!is_early).then_some(question), answer, is_cited, is_slow }
        };
        excerpt.calls.iter().map(labelled).collect()
    }

    pub(super) fn labels(&self) -> impl Iterator<Item = &Label> {
        self.question.iter().chain(&self.answer)
    }
}

fn labels(
    call: &Call,
    asked: Vec<String>,
    answered: Vec<String>,
    excerpt: &Excerpt,
) -> (Label, Option<Label>) {
    let (at_ns, sent_ns, is_refusal) = (call.ask.at_ns, call.ask.sent_ns, words::is_refused(call));
    // A call that says when it was sent was recorded where it arrived.
    let shift = if sent_ns.is_some() { 0 } else { CALL_WIDTH / 2 };
    let question =
        Label { at_ns, shift, until_ns: at_ns, sent_ns, lines: asked, is_refusal: false };
    match call.answer.as_ref().map(|answer| answer.at_ns) {
        Some(at_ns) if !excerpt.window.times.contains(&at_ns) => (question, None),
        Some(at_ns) if is_outdated(call, at_ns, excerpt) => {
            (Label { lines: [question.lines, answered].concat(), ..question }, None)
        }
        Some(at_ns) if waits(call, at_ns, excerpt) => {
            let mut lines = [vec![words::outcome(call).to_owned()], answered].concat();
            lines.dedup();
            let (until_ns, shift) = (at_ns, -shift);
            (question, Some(Label { at_ns, shift, until_ns, sent_ns: None, lines, is_refusal }))
        }
        answered_ns => {
            let (until_ns, lines) =
                (answered_ns.unwrap_or(at_ns), [question.lines, answered].concat());
            (Label { until_ns, lines, is_refusal, ..question }, None)
        }
    }
}

/// Whether this is a grant whose lease had ended when the answer came. Then the answer was slow,
/// and not the service.
fn is_outdated(call: &Call, answered_ns: Nanos, excerpt: &Excerpt) -> bool {
    let mut own = excerpt.leases.iter().filter(|lease| call.owner() == Some(&lease.owner));
    let is_grant = call.ask.op == Op::Acquire && call.success().is_some();
    is_grant && own.any(|lease| (call.ask.at_ns..answered_ns).contains(&lease.until_ns))
}

/// Whether the answer needs a label of its own. A grant must not seem to come before the release
/// that it waited for.
fn waits(call: &Call, answered_ns: Nanos, excerpt: &Excerpt) -> bool {
    let is_meanwhile = |other: &&Call| {
        matches!(other.ask.op, Op::Release | Op::Downgrade)
            && (call.ask.at_ns..answered_ns).contains(&other.ask.at_ns)
    };
    call.ask.at_ns < *excerpt.window.times.start()
        || answered_ns.saturating_sub(call.ask.at_ns) > WAIT_NS
        || call.ask.op == Op::Acquire && excerpt.calls.iter().any(is_meanwhile)
}

fn question(call: &Call, tokens: Tokens) -> Vec<String> {
    let read = call.success().and_then(|answer| answer.value.as_ref());
    let value = call.ask.value.as_ref().or(read).filter(|_| call.ask.op.is_access());
    let value = value.map(|value| format!(" {}", clip(&value.0, VALUE_CHARS_MAX)));
    let first = words::verb(call.ask.op) + &value.unwrap_or_default();
    let share = call.ask.share.filter(|_| call.ask.op == Op::Acquire).and_then(words::share);
    [first]
        .into_iter()
        .chain(share)
        .chain(call.ask.token.map(|token| tokens.label(token)))
        .collect()
}

/// Success needs no word, except for a grant.
fn answer(call: &Call, tokens: Tokens) -> Vec<String> {
    let word = words::outcome(call).to_owned();
    match call.success() {
        Some(answer) if call.ask.op == Op::Acquire => {
            vec![answer.token.map_or(word, |token| tokens.label(token))]
        }
        Some(_) => Vec::new(),
        None => vec![word],
    }
}

/// Room for the arrows, and for the labels if they lie in so many `rows`.
pub(super) fn rooms(calls: &[Labelled], rows: usize) -> Vec<Room> {
    let mut rooms: Vec<_> = calls.iter().flat_map(|it| arrow_rooms(it.call)).collect();
    for is_access in [false, true] {
        let of_side = calls.iter().filter(|it| it.call.ask.op.is_access() == is_access);
        let mut labels: Vec<_> = of_side.flat_map(Labelled::labels).collect();
        labels.sort_by_key(|label| label.at_ns);
        let pairs = |apart| labels.iter().zip(labels.iter().skip(apart));
        rooms.extend(pairs(rows).map(|(a, b)| between(a, b, (a.width() + b.width()) / 2 + 6)));
        // In several rows, a label must still leave the arrows of its neighbour free.
        rooms.extend(pairs(1).map(|(a, b)| between(a, b, a.width().max(b.width()) / 2 + 12)));
    }
    rooms
}

fn arrow_rooms(call: &Call) -> [Room; 2] {
    let asked_ns = call.ask.at_ns;
    let answered_ns = call.answer.as_ref().map_or(asked_ns, |answer| answer.at_ns);
    let at_ns = call.ask.sent_ns.unwrap_or(asked_ns);
    [
        Room { at_ns, until_ns: asked_ns, width: CALL_WIDTH / 2 },
        Room { at_ns, until_ns: answered_ns, width: CALL_WIDTH },
    ]
}

/// The room lies before the next call is sent, so that a quick call does not look like a late one.
fn between(one: &Label, next: &Label, width: i32) -> Room {
    let (until_ns, shift) = match next.sent_ns {
        Some(sent_ns) if sent_ns > one.at_ns => (sent_ns, CALL_WIDTH / 2),
        _ => (next.at_ns, next.shift),
    };
    let (at_ns, own_shift) = match one.until_ns {
        end_ns if one.at_ns < end_ns && end_ns < until_ns => (end_ns, -CALL_WIDTH / 2),
        _ => (one.at_ns, one.shift),
    };
    Room { at_ns, until_ns, width: width + own_shift - shift }
}
