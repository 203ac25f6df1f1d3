//! Calls as arrows, with their labels on them.

use super::{
    calls::{Label, Labelled},
    lanes::{Kind, Lane, Lanes},
    rows::Extent,
    scale::Scale,
    svg::{self, Canvas, LINE, Point},
};
use crate::history::{Call, Outcome};

/// Half the distance between question and answer, where they touch the called lane.
const SPREAD: i32 = 4;
/// An arrow that slants by no more than this passes through its label without a bend.
const STRAIGHT_MAX: i32 = 40;

/// A call that has its place.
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
