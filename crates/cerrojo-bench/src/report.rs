//! The answer to a question as a Markdown table: a column for each figure, and a line for each contestant and each ratio.

use crate::{
    harness::{Line, Outcome},
    stats::{Row, Spread},
};

pub(crate) fn of(outcome: &Outcome) -> String {
    let Outcome { question, asks, rounds, .. } = outcome;
    let mut parts =
        vec![format!("\n## {question}"), format!("{asks}. Rounds: {rounds}."), table(outcome)];
    for (what, texts) in [
        ("left out", &outcome.left_out),
        ("FAILED", &outcome.failures),
        ("NOT SAFE", &outcome.violations),
    ] {
        parts.extend(texts.iter().map(|text| format!("{what}: {text}")));
    }
    parts.join("\n\n")
}

fn table(outcome: &Outcome) -> String {
    let mut figures = Vec::<&Row>::new();
    for row in outcome.lines.iter().flat_map(|line| &line.rows) {
        if !figures.iter().any(|seen| seen.figure == row.figure) {
            figures.push(row);
        }
    }
    let titles = figures.iter().map(|Row { figure, unit, .. }| match *unit {
        "" => (*figure).to_owned(),
        unit => format!("{figure}, {unit}"),
    });
    let mut lines = vec![Vec::from_iter([String::new(), String::new()].into_iter().chain(titles))];
    lines.extend(outcome.lines.iter().map(|line| cells(line, &figures)));
    if outcome.lines.iter().all(|line| line.setting.is_empty()) {
        lines.iter_mut().for_each(|line| drop(line.remove(0)));
    }
    aligned(lines)
}

fn cells(line: &Line, figures: &[&Row]) -> Vec<String> {
    let name = match &line.by {
        Some(other) => format!("{} by {other}", line.contestant),
        None => line.contestant.clone(),
    };
    let values = figures.iter().enumerate().map(|(at, column)| match line.row(column.figure) {
        None => String::new(),
        Some(row) if row.spread.samples > row.rounds.len() => {
            format!("{}, p99 {}", number(row.spread.median), number(row.spread.p99))
        }
        // The first figure also has the least and the most of its rounds.
        Some(Row { spread: Spread { samples: 2.., median, min, max, .. }, .. }) if at == 0 => {
            format!("{} ({} .. {})", number(*median), number(*min), number(*max))
        }
        Some(row) => number(row.spread.median),
    });
    [line.setting.clone(), name].into_iter().chain(values).collect()
}

/// Pads the cells, so that the plain text is readable. The first line has the titles.
fn aligned(mut lines: Vec<Vec<String>>) -> String {
    let width = |at| {
        lines.iter().filter_map(|line| line.get(at)).map(|cell: &String| cell.chars().count()).max()
    };
    let widths = Vec::from_iter((0..).map_while(|at: usize| Some(width(at)?.max(3))));
    lines.insert(1, widths.iter().map(|width| "-".repeat(*width)).collect());
    let padded = |line: &Vec<String>| {
        let cells = line.iter().zip(&widths).map(|(cell, width)| format!("| {cell:width$} "));
        cells.collect::<String>() + "|"
    };
    Vec::from_iter(lines.iter().map(padded)).join("\n")
}

/// Three significant digits, and commas between the thousands.
pub(crate) fn number(value: f64) -> String {
    let mut text = format!("{value:.2e}").parse().unwrap_or(value).to_string();
    let mut digits = text.find('.').unwrap_or(text.len());
    while digits > 3 {
        digits -= 3;
        text.insert(digits, ',');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::tests::outcome;

    #[test]
    fn numbers_have_three_digits_and_commas() {
        let texts = [0.0, 0.045_67, 1.264, 776.0, 999.9, 1_749_000.0].map(number);
        assert_eq!(texts, ["0", "0.0457", "1.26", "776", "1,000", "1,750,000"]);
    }

    #[test]
    fn each_contestant_and_each_ratio_has_a_line() {
        let expected = [
            "|        | speed, 1/s   |",
            "| ------ | ------------ |",
            "| a      | 4 (2 .. 6)   |",
            "| b      | 12 (6 .. 18) |",
            "| b by a | 3 (3 .. 3)   |",
        ];
        assert_eq!(table(&outcome(&[("a", 2.0), ("b", 6.0)], &[])), expected.join("\n"));
    }
}
