//! A picture that stands alone.

use super::{
    drawing::{self, Drawing, SAMPLE_HEIGHT, SAMPLE_WIDTH},
    excerpt::Excerpt,
    layout::Extent,
    run::{Run, summary},
    svg::{self, LINE},
    text::{clip, escape, width, wrap},
};
use crate::history::Step;

const MARGIN: i32 = 14;
const SENTENCE_CHARS_MAX: usize = 300;

/// An SVG file with the timeline of a run, its legend, its steps and its verdicts.
///
/// It has its own background, light or dark as the reader prefers. Of a long history it shows a
/// part, and says so.
#[must_use]
pub fn picture(run: &Run) -> String {
    let excerpt = Excerpt::of(run);
    let drawing = Drawing::of(&excerpt);
    let mut sheet = Sheet { markup: String::new(), width: drawing.width(), y: 0 };
    sheet.title(&run.title());
    sheet.timeline(&drawing);
    sheet.legend(&excerpt);
    sheet.lines("soft", 4, &wrap(&drawing.notes.join(" "), sheet.width - 4));
    sheet.steps(&excerpt.steps);
    sheet.bold(&summary(run));
    let (width, height) = (sheet.width + 2 * MARGIN, sheet.y + 2 * MARGIN);
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" class=\"lab\" role=\"img\" width=\"{width}\" \
         height=\"{height}\" viewBox=\"0 0 {width} {height}\">\n<title>{}</title>\n<desc>{}</desc>\n\
         <style>\n{}</style>\n<rect class=\"paper\" width=\"{width}\" height=\"{height}\" rx=\"6\"/>\n\
         <g transform=\"translate({MARGIN} {MARGIN})\">\n{}</g>\n</svg>\n",
        escape(&run.title()),
        escape(&description(run)),
        svg::STYLE,
        sheet.markup,
    )
}

fn description(run: &Run) -> String {
    let about = run.history.start.iter().flat_map(|start| start.about.first());
    let about: String = about.map(|about| clip(about, SENTENCE_CHARS_MAX) + " ").collect();
    format!("A timeline of lock servers, clients and storage. {about}{}", summary(run))
}

/// A picture that is being filled from top to bottom.
struct Sheet {
    markup: String,
    width: i32,
    y: i32,
}

impl Sheet {
    fn timeline(&mut self, drawing: &Drawing) {
        let Drawing { names, names_width, timeline, timeline_width, height, .. } = drawing;
        self.markup += &format!(
            "<g transform=\"translate(0 {})\">\n{names}<svg x=\"{names_width}\" \
             width=\"{timeline_width}\" height=\"{height}\">\n{timeline}</svg>\n</g>\n",
            self.y
        );
        self.y += height + 8;
    }

    fn legend(&mut self, excerpt: &Excerpt) {
        let mut x = 4;
        for (sample, meaning) in drawing::legend_entries(excerpt) {
            let needed = SAMPLE_WIDTH + 5 + width(meaning);
            if x + needed > self.width {
                (x, self.y) = (4, self.y + SAMPLE_HEIGHT + 4);
            }
            let meaning = svg::label("soft", (SAMPLE_WIDTH + 5, SAMPLE_HEIGHT / 2), meaning);
            let y = self.y;
            self.markup +=
                &format!("<g transform=\"translate({x} {y})\">\n{sample}{meaning}</g>\n");
            x += needed + 12;
        }
        self.y += SAMPLE_HEIGHT + 4;
    }

    /// Lists the steps, in two columns unless they are few.
    fn steps(&mut self, steps: &[(usize, &Step)]) {
        let (left, right) = steps.split_at(steps.len().div_ceil(2).max(4).min(steps.len()));
        let (top, width) = (self.y + 8, if right.is_empty() { self.width } else { self.width / 2 });
        for (steps, x) in [(left, 0), (right, width)] {
            let bottom = std::mem::replace(&mut self.y, top);
            self.column(steps, Extent::at(x + 4, width - 12));
            self.y = self.y.max(bottom);
        }
        self.y += 6;
    }

    fn column(&mut self, steps: &[(usize, &Step)], extent: Extent) {
        let indent = steps.last().map_or(0, |(number, _)| svg::numbered_width(*number));
        for (number, step) in steps {
            self.markup += &svg::numbered((extent.left + indent / 2, self.y + 8), *number);
            let lines = wrap(&clip(&step.text, SENTENCE_CHARS_MAX), extent.width() - indent - 8);
            self.lines("", extent.left + indent + 8, &lines);
        }
    }

    fn title(&mut self, text: &str) {
        for line in wrap(text, self.width * 2 / 3) {
            self.lines("bold title", 4, &[line]);
        }
    }

    fn bold(&mut self, text: &str) {
        self.lines("bold", 4, &wrap(&clip(text, SENTENCE_CHARS_MAX), self.width * 5 / 6));
    }

    fn lines(&mut self, class: &str, x: i32, lines: &[String]) {
        let top = self.y;
        for line in lines {
            self.markup += &svg::label(class, (x, self.y + 8), line);
            self.y += LINE + 1;
        }
        self.y = self.y.max(top + LINE) + 5;
    }
}
