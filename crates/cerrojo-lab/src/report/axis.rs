//! The axis of time, with the numbers of the steps.

use std::cmp::Reverse;

use super::{
    excerpt::Excerpt,
    rows::{Extent, Rows},
    scale::{Room, Scale},
    svg::{self, Canvas},
    text::width,
};
use crate::history::Nanos;

const STEP_PITCH: i32 = 20;

/// Room for the numbers of the steps to stand side by side.
pub(super) fn rooms(excerpt: &Excerpt) -> Vec<Room> {
    let pairs = excerpt.steps.iter().zip(excerpt.steps.iter().skip(1));
    let between = pairs.map(|((_, one), (number, next))| Room {
        at_ns: one.at_ns,
        until_ns: next.at_ns,
        width: svg::numbered_width(*number) + 2,
    });
    between.chain(excerpt.steps.first().map(|(_, step)| Room::moment(step.at_ns))).collect()
}

/// Draws the steps below `top`, and the axis below them. Returns the y of the axis.
pub(super) fn draw(excerpt: &Excerpt, scale: &Scale, top: i32, canvas: &mut Canvas) -> i32 {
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
