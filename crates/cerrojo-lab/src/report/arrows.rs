//! Calls as arrows, with their labels on them.

use super::{
    calls::{CALL_WIDTH, Label, Labelled},
    lanes::{Kind, Lane, Lanes},
    rows::Extent,
    scale::Scale,
    svg::{self, Canvas, LINE, Point},
};
use crate::history::{Call, Outcome};

/// Half the distance between question and answer, where they touch the called lane.
const SPREAD: i32 = 4;

/// A call that has its place.
pub(super) struct Arrows<'a> {
    call: &'a Call,
    is_cited: bool,
    client: usize,
    target: usize,
    question: Leg,
    answer: Option<Leg>,
    labels: Vec<(&'a Label, Extent, i32)>,
}

/// The x of one arrow at the client's lane, and at the called one.
#[derive(Clone, Copy)]
struct Leg {
    near: i32,
    far: i32,
}

impl<'a> Arrows<'a> {
    pub(super) fn place(it: &'a Labelled, scale: &Scale, lanes: &mut Lanes) -> Option<Self> {
        let (call, (client, target)) = (it.call, lanes.ends(it.call)?);
        let x = |label: &Label| scale.x(label.at_ns) + label.shift;
        let lane = lanes.all.get_mut(target)?;
        let labels = it.labels().map(|label| {
            let extent = Extent::around(x(label), label.width()).inside(scale.right - 1);
            lane.label_height = lane.label_height.max(label.height());
            (label, extent, lane.labels.take(extent.grown(1)))
        });
        let labels = labels.collect();
        let sent = scale.x(call.ask.sent_ns.unwrap_or(call.ask.at_ns));
        let question = Leg { near: sent, far: x(&it.question) - SPREAD };
        let far = x(it.answer.as_ref().unwrap_or(&it.question)) + SPREAD;
        let answered = call.answer.as_ref().filter(|answer| answer.outcome != Outcome::Unknown);
        let answer = answered.map(|answer| scale.x(answer.at_ns)).filter(|x| *x < scale.right);
        let answer = answer.map(|near| Leg { near: near.max(far), far });
        let arrows = Self { call, is_cited: it.is_cited, client, target, question, answer, labels };
        arrows.mark_crossings(lanes);
        Some(arrows)
    }

    /// Tells the lanes where their labels would hide an arrow.
    fn mark_crossings(&self, lanes: &mut Lanes) {
        let (upper, lower) = (self.client.min(self.target), self.client.max(self.target));
        let legs = [self.question].into_iter().chain(self.answer);
        for leg in legs {
            // Where a long slant passes a lane is not known before the lanes have their places.
            let extent = Extent::around(leg.near + (leg.far - leg.near).clamp(-6, 6) / 2, 14);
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
        let is_unknown = self.call.outcome() == Outcome::Unknown;
        let class = if is_unknown { format!("{colour} unknown") } else { colour.to_owned() };
        canvas.lines += &svg::arrow(&class, &self.question.points(client, target));
        if let Some(answer) = self.answer {
            let points: Vec<_> = answer.points(client, target).into_iter().rev().collect();
            canvas.lines += &svg::arrow(colour, &points);
        }
        self.draw_labels(colour, target, canvas);
        if target.kind == Kind::Resource && self.labels.iter().any(|(label, ..)| label.is_refusal) {
            canvas.front += &svg::cross((self.question.far + SPREAD, target.middle() + 5));
        }
    }

    fn draw_labels(&self, colour: &str, target: &Lane, canvas: &mut Canvas) {
        let middle = |row| target.label_edges(row).0 + target.label_height / 2;
        if let [(_, asked, row), (_, answered, later_row)] = self.labels.as_slice() {
            let ends = [(asked.right, middle(*row)), (answered.left, middle(*later_row))];
            canvas.lines += &svg::line(&format!("wait {colour}"), &ends);
        }
        let class = if self.is_cited { "finding" } else { colour };
        for (label, extent, row) in &self.labels {
            let top = middle(*row) - label.height() / 2;
            canvas.front += &boxed(label, class, (*extent, top), target.kind);
        }
    }
}

impl Leg {
    /// From the client to the called lane. A long slant ends before the labels, so that it passes
    /// through its own and no other.
    fn points(self, client: &Lane, target: &Lane) -> Vec<Point> {
        let (near_y, far_y) = edges(client, self.near, target);
        let (top, bottom) = target.label_edges(target.labels.count() - 1);
        let bend_y = if target.kind == Kind::Resource { top - 4 } else { bottom + 4 };
        let bend = ((self.near - self.far).abs() > CALL_WIDTH).then_some((self.far, bend_y));
        [Some((self.near, near_y)), bend, Some((self.far, far_y))].into_iter().flatten().collect()
    }
}

/// The y at which an arrow touches the two lanes. It ends at a client's bar, if one is at `x`.
fn edges(client: &Lane, x: i32, target: &Lane) -> (i32, i32) {
    let (bar_y, far_y) = match target.kind {
        Kind::Resource => (client.bottom(), target.middle() - 1),
        _ => (client.top, target.bottom()),
    };
    (if client.bars.is_free(0, Extent::around(x, 0)) { client.middle() } else { bar_y }, far_y)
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
