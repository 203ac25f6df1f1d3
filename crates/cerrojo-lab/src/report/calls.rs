//! Calls in the timeline: what their labels say, how much room they need, and their arrows.

use super::{
    excerpt::Excerpt,
    lanes::{Kind, Lane, Lanes},
    layout::{Extent, Room, Scale},
    svg::{self, Canvas, LINE, Point},
    text::{self, Tokens, bold_width, clip, width},
};
use crate::history::{Call, Nanos, Op, Outcome};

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
    is_refusal: bool,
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
    let (at_ns, sent_ns, is_refusal) = (call.ask.at_ns, call.ask.sent_ns, text::is_refused(call));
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
            let mut lines = [vec![text::outcome(call).to_owned()], answered].concat();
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
    let first = text::verb(call.ask.op) + &value.unwrap_or_default();
    let share = call.ask.share.filter(|_| call.ask.op == Op::Acquire).and_then(text::share);
    [first]
        .into_iter()
        .chain(share)
        .chain(call.ask.token.map(|token| tokens.label(token)))
        .collect()
}

/// The lines that show a call's answer. A success has none, unless it is a grant.
fn answer(call: &Call, tokens: Tokens) -> Vec<String> {
    let word = text::outcome(call).to_owned();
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

/// Half the distance between question and answer, where they touch the called lane.
const SPREAD: i32 = 4;
/// An arrow that slants by no more than this passes through its label without a bend.
const STRAIGHT_MAX: i32 = 40;

/// The arrows and labels of a call, with their positions.
pub(super) struct Arrows<'a> {
    of: &'a Labelled<'a>,
    client: usize,
    target: usize,
    question: Option<Leg>,
    answer: Option<Leg>,
    /// From the question to the answer, on the client's lane.
    whole: Extent,
    labels: Vec<(&'a Label, Extent, i32)>,
}

/// The x of one arrow at the client's lane, and at the called one.
#[derive(Clone, Copy)]
struct Leg {
    near: i32,
    far: i32,
}

impl<'a> Arrows<'a> {
    pub(super) fn place(of: &'a Labelled, scale: &Scale, lanes: &mut Lanes) -> Option<Self> {
        let (Call { ask, answer, .. }, (client, target)) = (of.call, lanes.ends(of.call)?);
        let labels = place_labels(of, scale, lanes.all.get_mut(target)?);
        let left = scale.x(ask.sent_ns.unwrap_or(ask.at_ns));
        let right = answer.as_ref().map_or(left, |answer| scale.x(answer.at_ns));
        let question = of.question.as_ref().map(|it| Leg { near: left, far: it.x(scale) - SPREAD });
        let has_arrow = of.call.outcome() != Outcome::Unknown || of.answer.is_some();
        let is_answered = has_arrow && right < scale.right;
        let far = of.labels().last().filter(|_| is_answered).map(|it| it.x(scale) + SPREAD);
        let answer = far.map(|far| Leg { near: right.max(far), far });
        let whole = Extent { left, right };
        let arrows = Self { of, client, target, question, answer, whole, labels };
        arrows.mark_crossings(lanes);
        Some(arrows)
    }

    /// Tells the lanes where their labels would hide an arrow.
    fn mark_crossings(&self, lanes: &mut Lanes) {
        let (upper, lower) = (self.client.min(self.target), self.client.max(self.target));
        // A long slant begins at the height of the first client's tags.
        if let Some(leg) = self.answer.filter(|leg| leg.is_long() && self.target < self.client)
            && let Some(lane) = lanes.all.get_mut(self.target + 1)
        {
            lane.tags_crossed.push(Extent { left: leg.far, right: leg.far.midpoint(leg.near) });
        }
        for leg in self.question.iter().chain(&self.answer).filter(|leg| !leg.is_long()) {
            let extent = Extent::around(leg.near + (leg.far - leg.near) / 4, 14);
            let passed = lanes.all.iter_mut().enumerate().take(lower + 1).skip(upper);
            for (place, lane) in passed.filter(|(_, lane)| lane.kind == Kind::Client) {
                lane.crossed.extend((place != self.client).then_some(extent));
                lane.tags_crossed.extend((place > upper).then_some(extent));
            }
        }
    }

    pub(super) fn draw(&self, lanes: &Lanes, canvas: &mut Canvas) {
        let (Some(client), Some(target)) = (lanes.all.get(self.client), lanes.all.get(self.target))
        else {
            return;
        };
        let colour = lanes.colour(client.name);
        if self.of.is_slow {
            let ends = [self.whole.left, self.whole.right].map(|x| (x, client.middle()));
            canvas.back += &svg::line(&format!("wait {colour}"), &ends);
        }
        self.draw_legs(colour, (client, target), canvas);
        self.draw_labels(colour, target, canvas);
        let is_refused = self.labels.iter().any(|(label, ..)| label.is_refusal);
        if let Some(leg) = self.answer.filter(|_| is_refused && target.kind == Kind::Resource) {
            canvas.front += &svg::cross((leg.far - SPREAD, target.middle() + 5));
        }
    }

    fn draw_legs(&self, colour: &str, (client, target): (&Lane, &Lane), canvas: &mut Canvas) {
        let is_unknown = self.of.call.outcome() == Outcome::Unknown;
        let class = if is_unknown { format!("{colour} unknown") } else { colour.to_owned() };
        if let Some(leg) = self.question {
            *leg.layer(canvas) += &svg::arrow(&class, &leg.points(client, target));
        }
        if let Some(leg) = self.answer {
            let points: Vec<_> = leg.points(client, target).into_iter().rev().collect();
            *leg.layer(canvas) += &svg::arrow(&class, &points);
        }
    }

    fn draw_labels(&self, colour: &str, target: &Lane, canvas: &mut Canvas) {
        let middle = |row| target.label_edges(row).0 + target.label_height / 2;
        let class = if self.of.is_cited { "finding" } else { colour };
        for (label, extent, row) in &self.labels {
            let top = middle(*row) - label.height() / 2;
            canvas.front += &boxed(label, class, (*extent, top), target.kind);
        }
    }
}

/// Each label with its extent and its row.
fn place_labels<'a>(
    of: &'a Labelled,
    scale: &Scale,
    lane: &mut Lane,
) -> Vec<(&'a Label, Extent, i32)> {
    let place = |label: &'a Label| {
        let extent = Extent::around(label.x(scale), label.width()).inside(scale.right);
        lane.label_height = lane.label_height.max(label.height());
        (label, extent, lane.labels.take(extent.grown(1)))
    };
    of.labels().map(place).collect()
}

impl Leg {
    fn is_long(self) -> bool {
        (self.near - self.far).abs() > STRAIGHT_MAX
    }

    /// A long slant passes behind the bars, or it would strike out their labels.
    fn layer(self, canvas: &mut Canvas) -> &mut String {
        if self.is_long() { &mut canvas.back } else { &mut canvas.lines }
    }

    /// From the client to the called lane. A long slant ends before the labels, so that it passes
    /// through its own and no other.
    fn points(self, client: &Lane, target: &Lane) -> Vec<Point> {
        let (near_y, far_y) = match target.kind {
            Kind::Resource => (client.edges(self.near).1, target.middle() - 1),
            _ => (client.edges(self.near).0, target.edges(self.far).1),
        };
        let (top, bottom) = target.label_edges(target.labels.count() - 1);
        let bend_y = if target.kind == Kind::Resource { top - 4 } else { bottom + 4 };
        let bend = self.is_long().then_some((self.far, bend_y));
        [Some((self.near, near_y)), bend, Some((self.far, far_y))].into_iter().flatten().collect()
    }
}

/// A refusal by the storage is what a fence is for, so it stands out more than one by the service.
fn boxed(label: &Label, class: &str, (extent, top): (Extent, i32), by: Kind) -> String {
    let mut markup = svg::rect(&format!("call {class}"), extent, (top, label.height()), 4);
    let mut lines: Vec<_> =
        label.lines.iter().zip((0..).map(|row| top + 10 + row * LINE)).collect();
    let refusal = lines.pop_if(|_| label.is_refusal);
    markup.extend(lines.into_iter().map(|(line, y)| svg::label("mid", (extent.middle(), y), line)));
    match refusal {
        Some((line, y)) if by == Kind::Resource => {
            markup += &svg::rect("refusal", extent.grown(1), (y - 7, LINE + 3), 3);
            markup + &svg::label("mid bold inverse", (extent.middle(), y + 2), line)
        }
        Some((line, y)) => markup + &svg::label("mid bold", (extent.middle(), y), line),
        None => markup,
    }
}

/// Routine calls are many, so each is only a tick on the client's lane.
pub(super) fn draw_routine(calls: &[&Call], scale: &Scale, lanes: &Lanes, canvas: &mut Canvas) {
    for lane in lanes.all.iter().filter(|lane| lane.kind == Kind::Client) {
        let own = calls.iter().filter(|call| call.ask.client == lane.name);
        let mut xs: Vec<_> = own.map(|call| scale.x(call.ask.at_ns)).collect();
        xs.dedup();
        canvas.lines += &ticks(lanes.colour(lane.name), &xs, lane.top);
    }
}

/// Small marks that stand on `y` and point at the lock service.
pub(super) fn ticks(colour: &str, xs: &[i32], y: i32) -> String {
    let marks: String = xs.iter().map(|x| format!("M{} {y}l3-6 3 6z", x - 3)).collect();
    if xs.is_empty() { marks } else { format!("<path class=\"tick {colour}\" d=\"{marks}\"/>\n") }
}
