//! What the labels of calls say, and how much room calls need.

use super::{
    excerpt::Excerpt,
    scale::Room,
    svg::LINE,
    text::{bold_width, clip, width},
    words::{self, Tokens},
};
use crate::history::{Call, Nanos, Op};

/// The least width of a call, from its question to its answer.
pub(super) const CALL_WIDTH: i32 = 20;
/// A call that takes longer has one label for the question and one for the answer.
const WAIT_NS: Nanos = 100_000_000;
const VALUE_CHARS_MAX: usize = 10;

pub(super) struct Label {
    /// The label lies at this moment, or `shift` pixels beside it.
    pub(super) at_ns: Nanos,
    pub(super) shift: i32,
    pub(super) lines: Vec<String>,
    /// Whether the last line is a refusal.
    pub(super) is_refusal: bool,
}

impl Label {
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
    /// The question, and the answer unless it has a label of its own.
    pub(super) question: Label,
    pub(super) answer: Option<Label>,
    /// Whether a finding cites it.
    pub(super) is_cited: bool,
}

impl<'a> Labelled<'a> {
    pub(super) fn all(excerpt: &Excerpt<'a>) -> Vec<Self> {
        let (tokens, several) = (excerpt.tokens(), excerpt.has_several_locks());
        let labelled = |call: &&'a Call| {
            let lock = (several && !call.ask.op.is_access()).then(|| clip(&call.ask.name, 12));
            let asked = question(call, tokens).into_iter().chain(lock).collect();
            let end_ns = *excerpt.window.times.end();
            let (question, answer) = labels(call, asked, answer(call, tokens), end_ns);
            let is_cited = excerpt.findings.iter().any(|it| it.lines.contains(&call.line));
            Self { call, question, answer, is_cited }
        };
        excerpt.calls.iter().map(labelled).collect()
    }

    pub(super) fn labels(&self) -> impl Iterator<Item = &Label> {
        [&self.question].into_iter().chain(&self.answer)
    }
}

/// An answer after `end_ns` is not shown.
fn labels(
    call: &Call,
    asked: Vec<String>,
    answered: Vec<String>,
    end_ns: Nanos,
) -> (Label, Option<Label>) {
    let (at_ns, shift, is_refusal) = (call.ask.at_ns, CALL_WIDTH / 2, words::is_refused(call));
    let question = Label { at_ns, shift, lines: asked, is_refusal: false };
    match call.answer.as_ref().map(|answer| answer.at_ns) {
        Some(later_ns) if later_ns > end_ns => (question, None),
        Some(later_ns) if later_ns.saturating_sub(at_ns) > WAIT_NS => {
            let word = || vec![words::outcome(call).to_owned()];
            let lines = if answered.is_empty() { word() } else { answered };
            (question, Some(Label { at_ns: later_ns, shift: -shift, lines, is_refusal }))
        }
        _ => (Label { lines: [question.lines, answered].concat(), is_refusal, ..question }, None),
    }
}

fn question(call: &Call, tokens: Tokens) -> Vec<String> {
    let read = call.success().and_then(|answer| answer.value.as_ref());
    let value = call.ask.value.as_ref().or(read).filter(|_| call.ask.op.is_access());
    let value = value.map(|value| format!(" {}", clip(&value.0, VALUE_CHARS_MAX)));
    let first = words::verb(call.ask.op) + &value.unwrap_or_default();
    [first].into_iter().chain(call.ask.token.map(|token| tokens.label(token))).collect()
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
    let mut rooms = Vec::new();
    for Labelled { call, .. } in calls {
        let at_ns = call.ask.at_ns;
        let until_ns = call.answer.as_ref().map_or(at_ns, |answer| answer.at_ns);
        rooms.push(Room { at_ns, until_ns, width: CALL_WIDTH });
        rooms.extend(call.ask.sent_ns.map(Room::moment));
    }
    for side in [false, true] {
        let of_side = calls.iter().filter(|it| it.call.ask.op.is_access() == side);
        let mut labels: Vec<_> = of_side.flat_map(Labelled::labels).collect();
        labels.sort_by_key(|label| label.at_ns);
        let pairs = |apart| labels.iter().zip(labels.iter().skip(apart));
        rooms.extend(pairs(rows).map(|(a, b)| between(a, b, (a.width() + b.width()) / 2 + 6)));
        // In several rows, a label must still leave the arrows of its neighbour free.
        rooms.extend(pairs(1).map(|(a, b)| between(a, b, a.width().max(b.width()) / 2 + 10)));
    }
    rooms
}

fn between(one: &Label, next: &Label, width: i32) -> Room {
    Room { at_ns: one.at_ns, until_ns: next.at_ns, width: width + one.shift - next.shift }
}
