//! The timeline with its axis and legend. First all things get their x, then their rows, and then the lanes get their y.

use std::cmp::Reverse;

use super::{
    calls::{self, Arrows, Labelled},
    excerpt::Excerpt,
    lanes::Lanes,
    layout::{Extent, Room, Rows, Scale},
    spans::{Band, Bar},
    svg::{self, Canvas},
    text::{self, count, width},
};
use crate::history::{Nanos, Outcome};

/// The width of a picture whose labels need no more.
const WIDTH: i32 = 900;
/// A picture that would be wider has its labels in two rows.
const ONE_ROW_WIDTH_MAX: i32 = 1040;

/// The column of names and the timeline. Each has its own x from 0.
pub(super) struct Drawing {
    pub(super) names: String,
    pub(super) names_width: i32,
    pub(super) timeline: String,
    pub(super) timeline_width: i32,
    pub(super) height: i32,
    /// Sentences that a reader of the picture needs.
    pub(super) notes: Vec<String>,
}

impl Drawing {
    pub(super) fn of(excerpt: &Excerpt) -> Self {
        let mut lanes = Lanes::of(excerpt);
        let names_width = lanes.names_width();
        let parts = Parts::of(excerpt, &lanes);
        let scale = parts.scale(excerpt, names_width);
        let (mut canvas, bottom) = parts.draw(&scale, &mut lanes);
        calls::draw_routine(&excerpt.routine, &scale, &lanes, &mut canvas);
        let axis_y = draw_axis(excerpt, &scale, bottom, &mut canvas);
        Self {
            names: lanes.names() + &svg::label("soft", (4, axis_y), "time"),
            names_width,
            timeline: canvas.markup(),
            timeline_width: scale.right,
            height: axis_y + 26,
            notes: notes(excerpt, &lanes),
        }
    }

    pub(super) fn width(&self) -> i32 {
        self.names_width + self.timeline_width
    }
}

struct Parts<'a> {
    calls: Vec<Labelled<'a>>,
    bars: Vec<Bar<'a>>,
    bands: Vec<Band>,
}

impl<'a> Parts<'a> {
    fn of(excerpt: &'a Excerpt, lanes: &Lanes) -> Self {
        let bands = Band::all(excerpt, lanes);
        Self { calls: Labelled::all(excerpt), bars: Bar::all(excerpt), bands }
    }

    fn scale(&self, excerpt: &Excerpt, names_width: i32) -> Scale {
        let with_rows = |rows| {
            let mut rooms = [calls::rooms(&self.calls, rows), axis_rooms(excerpt)].concat();
            rooms.extend(self.bars.iter().map(|bar| bar.room(&excerpt.window.times)));
            rooms.extend(self.bands.iter().map(Band::room));
            Scale::new(&excerpt.window.times, &rooms, WIDTH - names_width)
        };
        let scale = with_rows(1);
        if names_width + scale.right <= ONE_ROW_WIDTH_MAX { scale } else { with_rows(2) }
    }

    /// Draws all parts, and returns the canvas and the lower edge of the lanes.
    fn draw(&self, scale: &Scale, lanes: &mut Lanes) -> (Canvas, i32) {
        let calls: Vec<_> =
            self.calls.iter().filter_map(|call| Arrows::place(call, scale, lanes)).collect();
        let bars: Vec<_> = self.bars.iter().filter_map(|bar| bar.place(scale, lanes)).collect();
        let bands: Vec<_> = self.bands.iter().filter_map(|band| band.place(scale, lanes)).collect();
        let (bottom, mut canvas) = (lanes.place(), Canvas::default());
        lanes.draw(scale.right, &mut canvas);
        bands.iter().for_each(|band| band.draw(lanes, &mut canvas));
        calls.iter().for_each(|call| call.draw(lanes, &mut canvas));
        bars.iter().for_each(|bar| bar.draw(scale.right, lanes, &mut canvas));
        (canvas, bottom)
    }
}

fn notes(excerpt: &Excerpt, lanes: &Lanes) -> Vec<String> {
    let mut notes = excerpt.notes();
    if lanes.left_out > 0 {
        notes.push(format!("{} left out.", count(lanes.left_out, "lane is", "lanes are")));
    }
    let scale = "Time is not to scale: short gaps are stretched and long ones compressed. The axis \
                 shows true times.";
    notes.push(scale.to_owned());
    if excerpt.tokens().are_shortened() {
        notes.push("Tokens show only their last digits.".to_owned());
    }
    notes
}

const STEP_PITCH: i32 = 20;

/// Room for the numbers of the steps to stand side by side.
fn axis_rooms(excerpt: &Excerpt) -> Vec<Room> {
    let pairs = excerpt.steps.iter().zip(excerpt.steps.iter().skip(1));
    let between = pairs.map(|((_, one), (number, next))| Room {
        at_ns: one.at_ns,
        until_ns: next.at_ns,
        width: svg::numbered_width(*number) + 2,
    });
    between.chain(excerpt.steps.first().map(|(_, step)| Room::moment(step.at_ns))).collect()
}

/// Draws the steps below `top`, and the axis below them. Returns the y of the axis.
fn draw_axis(excerpt: &Excerpt, scale: &Scale, top: i32, canvas: &mut Canvas) -> i32 {
    let mut rows = Rows::default();
    for (number, step) in &excerpt.steps {
        let x = scale.x(step.at_ns);
        let row = rows.take(Extent::around(x, svg::numbered_width(*number)));
        canvas.back.insert_str(0, &svg::line("guide", &[(x, 4), (x, top)]));
        canvas.front += &svg::numbered((x, top + 9 + row * STEP_PITCH), *number);
    }
    let y = top + rows.count() * STEP_PITCH + 4;
    canvas.lines += &svg::arrow("c0", &[(0, y), (scale.right - 1, y)]);
    draw_times(excerpt, scale, y, canvas);
    y
}

fn draw_times(excerpt: &Excerpt, scale: &Scale, y: i32, canvas: &mut Canvas) {
    let (times, mut row, mut written) = (excerpt.times(), Rows::default(), Vec::new());
    for at_ns in by_importance(scale) {
        let (x, label) = (scale.x(at_ns), times.at(at_ns));
        let extent = Extent::around(x, width(&label)).inside(scale.right);
        if row.is_free(0, extent.grown(14)) && !written.contains(&label) {
            row.take(extent);
            canvas.lines += &svg::line("arrow c0", &[(x, y), (x, y + 5)]);
            canvas.front += &svg::label("mid soft", (extent.middle(), y + 15), &label);
            written.push(label);
        }
    }
}

/// The first moment, then both ends of the longest gaps: they show how much time is compressed.
fn by_importance(scale: &Scale) -> Vec<Nanos> {
    let mut gaps: Vec<_> = scale.moments().zip(scale.moments().skip(1)).collect();
    gaps.sort_by_key(|(from, to)| Reverse(to - from));
    scale.moments().take(1).chain(gaps.into_iter().flat_map(|(from, to)| [to, from])).collect()
}

pub(super) const SAMPLE_WIDTH: i32 = 26;
pub(super) const SAMPLE_HEIGHT: i32 = 16;

/// A sample and a meaning for each shape that this excerpt has.
pub(super) fn legend_entries(excerpt: &Excerpt) -> Vec<(String, &'static str)> {
    let Excerpt { calls, routine, leases, beliefs, kept, faults, findings, .. } = excerpt;
    let bar = |class, radius| svg::rect(class, Extent::at(1, SAMPLE_WIDTH - 2), (2, 12), radius);
    let arrow = |class| svg::arrow(class, &[(1, 8), (SAMPLE_WIDTH - 1, 8)]);
    let has_wait = Labelled::all(excerpt).iter().any(|call| call.is_slow);
    let has_unknown = calls.iter().any(|call| call.outcome() == Outcome::Unknown);
    let has_refusal = calls.iter().any(|call| call.ask.op.is_access() && text::is_refused(call));
    let entries = [
        (!leases.is_empty() || !kept.is_empty(), bar("lease c0", 0), "lease"),
        (!beliefs.is_empty(), bar("belief c0", 6), "client is sure of the lock"),
        (!calls.is_empty(), arrow("c0"), "call or answer"),
        (has_wait, svg::line("wait c0", &[(4, 8), (22, 8)]), "waits"),
        (has_unknown, arrow("c0 unknown"), "outcome unknown"),
        (!routine.is_empty(), calls::ticks("c0", &[8, 18], 11), "renewal, retry or clean-up"),
        (has_refusal, svg::cross((13, 8)), "storage refuses"),
        (!faults.is_empty(), bar("band fault", 0), "forced fault"),
        (!findings.is_empty(), bar("band finding", 0), "violation (!)"),
    ];
    let shown = entries.into_iter().filter(|(is_shown, ..)| *is_shown);
    shown.map(|(_, sample, meaning)| (sample, meaning)).collect()
}
