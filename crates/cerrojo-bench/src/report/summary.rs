//! One Markdown table of all figures of a question, to paste into a page.

use crate::{harness::Outcome, row::Row};

/// A row for each contestant, a column for each figure. The first figure also has its spread and its ratio.
pub(super) fn table(outcome: &Outcome, figures: &[&str]) -> String {
    let Some((first, others)) = figures.split_first() else {
        return String::new();
    };
    let ratio = format!("Ratio to {}", outcome.baseline);
    let titles = [&["Lock", first, "Spread", &ratio], others].concat();
    let rule = format!("|---|{}", "--:|".repeat(titles.len() - 1));
    let rows = outcome.lines.iter().filter(|line| line.figure == *first);
    let mut lines = vec![format!("| {} |", titles.join(" | ")), rule];
    lines.extend(rows.map(|line| row(line, others, &outcome.lines)));
    lines.join("\n")
}

fn row(first: &Row, others: &[&str], all: &[Row]) -> String {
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
            table(&ask(question, &args).unwrap(), &["Cycles", "Hand-offs"]),
            expected.join("\n")
        );
    }
}
