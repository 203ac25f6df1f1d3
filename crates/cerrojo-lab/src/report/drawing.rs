//! The timeline. First all things get their x, then their rows, and then the lanes their y.

use super::{
    arrows::{self, Arrows},
    axis,
    bands::Band,
    bars::Bar,
    calls::{self, Labelled},
    excerpt::Excerpt,
    lanes::Lanes,
    scale::Scale,
    svg::{self, Canvas},
    words::count,
};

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
        arrows::draw_routine(&excerpt.routine, &scale, &lanes, &mut canvas);
        let axis_y = axis::draw(excerpt, &scale, bottom, &mut canvas);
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
            let mut rooms = [calls::rooms(&self.calls, rows), axis::rooms(excerpt)].concat();
            rooms.extend(self.bars.iter().map(|bar| bar.room(&excerpt.window.times)));
            rooms.extend(self.bands.iter().map(Band::room));
            Scale::new(&excerpt.window.times, &rooms, WIDTH - names_width)
        };
        let scale = with_rows(1);
        if names_width + scale.right <= ONE_ROW_WIDTH_MAX { scale } else { with_rows(2) }
    }

    /// Also returns the lower edge of the lanes.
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
