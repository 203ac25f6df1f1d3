//! Prints the results as tables, and writes them as JSON.

use std::{fs, io::Write, path::Path};

use serde::Serialize;

use crate::{
    Result,
    harness::Outcome,
    machine::Machine,
    stats::{Row, Spread},
};

/// Everything of one run.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    pub(crate) machine: Machine,
    pub(crate) outcomes: Vec<Outcome>,
}

impl Report {
    pub(crate) fn new(machine: Machine) -> Self {
        Self { machine, outcomes: Vec::new() }
    }

    pub(crate) fn print_machine(&self) -> Result<()> {
        let mut out = std::io::stdout().lock();
        writeln!(out, "{}", self.machine)?;
        Ok(())
    }

    pub(crate) fn write(&self, file: Option<&Path>) -> Result<()> {
        if let Some(file) = file {
            fs::write(file, serde_json::to_vec_pretty(self)?)?;
        }
        Ok(())
    }
}

/// Prints one Markdown table for each figure.
pub(crate) fn print(outcome: &Outcome) -> Result<()> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "\n## {}\n\n{}.", outcome.question, outcome.asks)?;
    for (figure, unit) in figures(outcome) {
        writeln!(out, "\n{}", title(figure, unit, outcome))?;
        for line in outcome.lines.iter().filter(|line| line.figure == figure) {
            writeln!(out, "{}", row(line))?;
        }
    }
    if outcome.has_summary {
        let names: Vec<_> = figures(outcome).into_iter().map(|(name, _)| name).collect();
        writeln!(out, "\n{}", summary_table(outcome, &names))?;
    }
    for result in &outcome.aims {
        let measured = result.measured.map_or_else(|| "not measured".to_owned(), over_rounds);
        writeln!(out, "\naim: {result}; measured: {measured}")?;
    }
    for (what, texts) in remarks(outcome) {
        texts.iter().try_for_each(|text| writeln!(out, "\n{what}: {text}"))?;
    }
    Ok(())
}

fn remarks(outcome: &Outcome) -> [(&'static str, &[String]); 3] {
    [
        ("left out", &outcome.left_out),
        ("FAILED", &outcome.failures),
        ("NOT SAFE", &outcome.violations),
    ]
}

fn figures(outcome: &Outcome) -> Vec<(&'static str, &'static str)> {
    let mut seen = Vec::new();
    for line in &outcome.lines {
        if !seen.contains(&(line.figure, line.unit)) {
            seen.push((line.figure, line.unit));
        }
    }
    seen
}

fn title(figure: &str, unit: &str, outcome: &Outcome) -> String {
    let figure = if unit.is_empty() { figure.to_owned() } else { format!("{figure}, {unit}") };
    let ratio = match outcome.baseline.as_str() {
        "" => format!("of {} rounds", outcome.rounds),
        baseline => format!("by {baseline}, of {} rounds", outcome.rounds),
    };
    let names = cells([&figure, "median", "p10 .. p90", "p99", "samples", &ratio]);
    format!("{names}\n|---|---|---|---|---|---|")
}

fn row(line: &Row) -> String {
    let Spread { samples, p10, median, p90, p99, .. } = line.spread;
    let between = format!("{} .. {}", number(p10), number(p90));
    let ratio = line.ratio.map(over_rounds).unwrap_or_default();
    let [median, p99, samples] = [number(median), number(p99), samples.to_string()];
    cells([&line.contestant, &median, &between, &p99, &samples, &ratio])
}

/// Pads the cells, so that the plain text is readable.
fn cells([name, median, between, p99, samples, ratio]: [&str; 6]) -> String {
    format!("| {name:<34} | {median:>9} | {between:>18} | {p99:>9} | {samples:>7} | {ratio:<31} |")
}

/// The median, with minimum and maximum.
fn over_rounds(rounds: Spread) -> String {
    let [median, min, max] = [rounds.median, rounds.min, rounds.max].map(number);
    format!("{median} ({min} .. {max})")
}

/// Three significant digits.
fn number(value: f64) -> String {
    match value.abs() {
        0.0 => "0".to_owned(),
        size if size < 1.0 => format!("{value:.3}"),
        size if size < 10.0 => format!("{value:.2}"),
        size if size < 100.0 => format!("{value:.1}"),
        _ => format!("{value:.0}"),
    }
}

/// A row for each contestant, a column for each figure. The first figure also has its spread and its ratio.
fn summary_table(outcome: &Outcome, figures: &[&str]) -> String {
    let Some((first, others)) = figures.split_first() else {
        return String::new();
    };
    let ratio = format!("Ratio to {}", outcome.baseline);
    let titles = [&["Lock", first, "Spread", &ratio], others].concat();
    let rule = format!("|---|{}", "--:|".repeat(titles.len() - 1));
    let rows = outcome.lines.iter().filter(|line| line.figure == *first);
    let mut lines = vec![format!("| {} |", titles.join(" | ")), rule];
    lines.extend(rows.map(|line| summary_row(line, others, &outcome.lines)));
    lines.join("\n")
}

fn summary_row(first: &Row, others: &[&str], all: &[Row]) -> String {
    let median = |figure: &&str| {
        let same = |line: &&Row| line.contestant == first.contestant && line.figure == *figure;
        all.iter().find(same).map(|line| rounded(line.spread.median)).unwrap_or_default()
    };
    let spread = format!("{} .. {}", rounded(first.spread.p10), rounded(first.spread.p90));
    let ratio = first.ratio.map(|ratio| rounded(ratio.median)).unwrap_or_default();
    let mut cells = vec![first.contestant.clone(), rounded(first.spread.median), spread, ratio];
    cells.extend(others.iter().map(median));
    format!("| {} |", cells.join(" | "))
}

/// Two significant digits, since short rounds support no more, and commas between the thousands.
fn rounded(value: f64) -> String {
    let value: f64 = format!("{value:.1e}").parse().unwrap_or(value);
    let mut text = value.to_string();
    let mut digits = text.find('.').unwrap_or(text.len());
    while digits > 3 {
        digits -= 3;
        text.insert(digits, ',');
    }
    text
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::{
        args::Args,
        harness::{Measurement, Question, ask},
    };

    #[test]
    fn numbers_have_the_digits_that_count() {
        let cases = [
            (0.0, "0"),
            (0.01234, "0.012"),
            (1.2345, "1.23"),
            (12.345, "12.3"),
            (123_456.7, "123457"),
        ];
        for (value, text) in cases {
            assert_eq!(number(value), text);
        }
    }

    #[test]
    fn numbers_have_two_digits_and_commas() {
        let texts = [0.0, 0.0456, 1.26, 776.0, 999.0, 1_749_000.0].map(rounded);
        assert_eq!(texts, ["0", "0.046", "1.3", "780", "1,000", "1,700,000"]);
    }

    #[test]
    fn each_contestant_has_one_row_with_all_figures() {
        let args = Args::parse_from(["bench"]);
        let mut question = Question::new(&args, "q", "?").unwrap().compared_with("b", 2);
        let cycles = |rate| Measurement::default().figure("Cycles", "1/s", vec![rate]);
        question.add("a", move || Ok(cycles(6.0)));
        question.add("b", move || Ok(cycles(2.0).figure("Hand-offs", "1/s", vec![5.0])));
        let expected = [
            "| Lock | Cycles | Spread | Ratio to b | Hand-offs |",
            "|---|--:|--:|--:|--:|",
            "| a | 6 | 6 .. 6 | 3 |  |",
            "| b | 2 | 2 .. 2 | 1 | 5 |",
        ];
        assert_eq!(
            summary_table(&ask(question, &args).unwrap(), &["Cycles", "Hand-offs"]),
            expected.join("\n")
        );
    }
}
