//! The manual's chart: the rates of each lock and its peers, as a table of bars in SVG.

use std::time::Duration;

use crate::{
    harness::{Line, Outcome},
    report::number,
    table::{Load, Setting, groups},
};

/// The load, the number of clients, and the round trip in µs of each column.
const COLUMNS: [(Load, u32, u64); 5] = [
    (Load::Cycles, 1, 0),
    (Load::Cycles, 64, 0),
    (Load::Cycles, 64, 500),
    (Load::HandOffs, 16, 0),
    (Load::Turns, 16, 0),
];

// Lengths in pixels.
const NAMES_LEFT: usize = 96;
const BARS_LEFT: usize = 240;
const COLUMN_WIDTH: usize = 132;
const BAR_WIDTH_MAX: f64 = 62.0;
const LINE_HEIGHT: usize = 17;
const WIDTH: usize = BARS_LEFT + COLUMNS.len() * COLUMN_WIDTH + 8;

const TITLE: &str = "Per second. Each bar is scaled to the longest one of its store and column. A client that takes the lock again makes a turn, but no hand-off.";

/// `None` if none of the columns was measured. Builds of other commits are left out.
pub(crate) fn of(outcomes: &[Outcome]) -> Option<String> {
    let settings = COLUMNS.map(|(load, clients, us)| {
        Setting { load, clients, round_trip: Duration::from_micros(us) }.to_string()
    });
    let (mut parts, mut y) = (Vec::new(), 70);
    for outcome in outcomes.iter().filter(|outcome| groups().contains(&outcome.question)) {
        let lines = Vec::from_iter(outcome.lines.iter().filter(|line| {
            line.by.is_none() && !line.contestant.contains('@') && settings.contains(&line.setting)
        }));
        if !lines.is_empty() {
            parts.push(format!(r##"<path d="M12 {y}H{}" stroke="#d0d7de"/>"##, WIDTH - 12));
            parts.push(text(12, y + LINE_HEIGHT, BOLD, outcome.question));
            y = draw_group(&mut parts, &lines, &settings, y) + 9;
        }
    }
    if parts.is_empty() {
        return None;
    }
    for (x, setting) in (BARS_LEFT..).step_by(COLUMN_WIDTH).zip(&settings) {
        let (load, conditions) = setting.split_once(", ")?;
        parts.extend([text(x, 46, BOLD, load), text(x, 62, "", conditions)]);
    }
    let size = format!(r#"width="{WIDTH}" height="{}""#, y + 4);
    Some(format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {WIDTH} {}" role="img" font-family="sans-serif" font-size="12" fill="#1f2328">
<title>The speed of each lock beside its peers</title>
<rect {size} rx="6" fill="#fff"/>
{}
{}
</svg>
"##,
        y + 4,
        text(12, 22, r##" fill="#57606a""##, TITLE),
        parts.join("\n")
    ))
}

/// Draws a line for each lock below `y`, and returns where the last one stands.
fn draw_group(
    parts: &mut Vec<String>,
    lines: &[&Line],
    settings: &[String],
    mut y: usize,
) -> usize {
    let rate = |line: &&Line| line.rows.first().map_or(0.0, |row| row.spread.median);
    let is_ours = |name: &str| name.starts_with("Cerrojo");
    let mut names = Vec::new();
    for line in lines {
        if !names.contains(&line.contestant.as_str()) {
            names.push(line.contestant.as_str());
        }
    }
    names.sort_by_key(|name| !is_ours(name));
    for name in names {
        y += LINE_HEIGHT;
        parts.push(text(NAMES_LEFT, y, "", name));
        let colour = if is_ours(name) { "#0969da" } else { "#afb8c1" };
        for (x, setting) in (BARS_LEFT..).step_by(COLUMN_WIDTH).zip(settings) {
            let mut rivals = lines.iter().filter(|line| line.setting == *setting);
            let most = rivals.clone().map(rate).fold(f64::MIN_POSITIVE, f64::max);
            let Some(own) = rivals.find(|line| line.contestant == name).map(rate) else { continue };
            let width = (BAR_WIDTH_MAX * own / most).max(1.0);
            let top = y - 10;
            parts.push(format!(
                r#"<rect x="{x}" y="{top}" width="{width:.1}" height="12" fill="{colour}"/>"#
            ));
            parts.push(text(x, y, &format!(r#" dx="{:.1}""#, width + 4.0), &number(own)));
        }
    }
    y
}

const BOLD: &str = r#" font-weight="bold""#;

fn text(x: usize, y: usize, attributes: &str, text: &str) -> String {
    format!(r#"<text x="{x}" y="{y}"{attributes}>{text}</text>"#)
}
