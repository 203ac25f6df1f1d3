//! The shapes of a picture.

use super::{
    layout::Extent,
    text::{self, escape},
};

/// The rules for all shapes.
pub(super) const STYLE: &str = include_str!("picture.css");

/// The height of a line of text.
pub(super) const LINE: i32 = 15;

pub(super) type Point = (i32, i32);

/// Markup in three layers, so that no line is drawn over a label.
#[derive(Default)]
pub(super) struct Canvas {
    pub(super) back: String,
    pub(super) lines: String,
    pub(super) front: String,
}

impl Canvas {
    pub(super) fn markup(self) -> String {
        [self.back, self.lines, self.front].concat()
    }
}

pub(super) fn rect(class: &str, extent: Extent, (top, height): (i32, i32), radius: i32) -> String {
    let (x, width) = (extent.left, extent.width());
    format!(
        "<rect class=\"{class}\" x=\"{x}\" y=\"{top}\" width=\"{width}\" height=\"{height}\" rx=\"{radius}\"/>\n"
    )
}

pub(super) fn line(class: &str, points: &[Point]) -> String {
    let points: Vec<_> = points.iter().map(|(x, y)| format!("{x} {y}")).collect();
    format!("<path class=\"{class}\" d=\"M{}\"/>\n", points.join(" "))
}

/// The head is a shape of its own: a marker needs an id, and a page has many pictures.
pub(super) fn arrow(class: &str, points: &[Point]) -> String {
    let [.., (from_x, from_y), (x, y)] = points else { return String::new() };
    let angle = f64::from(y - from_y).atan2(f64::from(x - from_x)).to_degrees();
    let head = format!(
        "<path class=\"head {class}\" d=\"M0 0-8-3.5v7z\" transform=\"translate({x} {y})rotate({angle:.0})\"/>\n"
    );
    line(&format!("arrow {class}"), points) + &head
}

pub(super) fn cross((x, y): Point) -> String {
    format!("<path class=\"cross\" d=\"M{} {}l12 12m0-12l-12 12\"/>\n", x - 6, y - 6)
}

/// One line of text. `y` is its middle; the class `mid` makes `x` its middle too.
pub(super) fn label(class: &str, (x, y): Point, words: &str) -> String {
    let class = if class.is_empty() { String::new() } else { format!(" class=\"{class}\"") };
    // The widths of other scripts are not known, so their text is fitted into the room it was given.
    let fitted = if text::is_measured(words) {
        String::new()
    } else {
        format!(" textLength=\"{}\" lengthAdjust=\"spacingAndGlyphs\"", text::width(words))
    };
    format!("<text{class} x=\"{x}\" y=\"{}\"{fitted}>{}</text>\n", y + 4, escape(words))
}

/// The number of a step in a circle.
pub(super) fn numbered((x, y): Point, number: usize) -> String {
    let (number, width) = (number.to_string(), numbered_width(number));
    rect("step", Extent::around(x, width), (y - 9, 18), 9) + &label("mid inverse", (x, y), &number)
}

pub(super) fn numbered_width(number: usize) -> i32 {
    (text::width(&number.to_string()) + 4).max(18)
}
