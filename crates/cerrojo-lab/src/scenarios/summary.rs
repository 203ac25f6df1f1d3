//! The table at the end of several cases.

use std::time::Duration;

use anstyle::Style;

use super::runner::{Ending, Played};
use crate::terminal::{self, BAD, BOLD, DIM, GOOD, OPEN};

type Row = [(String, Style); 9];

const HEADS: [&str; 9] =
    ["scenario", "lock", "variant", "fence", "service", "belief", "resource", "result", "time"];

const ENDINGS: [Ending; 5] =
    [Ending::AsExpected, Ending::NotAsExpected, Ending::NotDecided, Ending::Failed, Ending::NotRun];

pub(crate) fn summarize(all: &[Played], took: Duration) {
    let heads = HEADS.map(|head| (head.to_owned(), BOLD));
    let rows: Vec<_> = [heads].into_iter().chain(all.iter().map(row)).collect();
    let widths = rows.iter().fold([0; 9], widen);
    for row in &rows {
        let cell = |((text, style), width): (&(String, Style), usize)| {
            format!("{style}{text}{style:#}{:1$}", "", width - text.len() + 2)
        };
        terminal::line(row.iter().zip(widths).map(cell).collect::<String>().trim_end());
    }
    let count = |ending| {
        let count = all.iter().filter(|played| played.ending == ending).count();
        (count > 0).then(|| format!("{count} {}", words(ending).0))
    };
    let counts: Vec<_> = ENDINGS.into_iter().filter_map(count).collect();
    let cases = if all.len() == 1 { "case" } else { "cases" };
    terminal::line(format_args!(
        "\n{} {cases} in {}: {}.",
        all.len(),
        time(took),
        counts.join(", ")
    ));
}

fn widen(mut widths: [usize; 9], row: &Row) -> [usize; 9] {
    widths.iter_mut().zip(row).for_each(|(width, (text, _))| *width = text.len().max(*width));
    widths
}

fn row(played: &Played) -> Row {
    let Played { scenario, case, ending, run, took, .. } = played;
    let (plain, none) = (|text: &str| (text.to_owned(), Style::new()), || ("-".to_owned(), DIM));
    let [service, belief, resource] = match run {
        Some(run) => run
            .judgement
            .verdicts()
            .map(|(_, verdict)| (verdict.ruling().to_string(), terminal::style(verdict.ruling()))),
        None => [none(), none(), none()],
    };
    let fence = case.lock.is_fenced().then_some(if case.has_fence { "yes" } else { "no" });
    let (result, style) = words(*ending);
    [
        plain(scenario.name),
        plain(&case.lock.to_string()),
        case.variant.map_or_else(none, plain),
        fence.map_or_else(none, plain),
        service,
        belief,
        resource,
        (result.to_owned(), style),
        (time(*took), DIM),
    ]
}

fn words(ending: Ending) -> (&'static str, Style) {
    match ending {
        Ending::AsExpected => ("as expected", GOOD),
        Ending::NotAsExpected => ("not as expected", BAD),
        Ending::NotDecided => ("not decided", OPEN),
        Ending::Failed => ("failed", BAD),
        Ending::NotRun => ("not run", OPEN),
    }
}

fn time(length: Duration) -> String {
    format!("{:.1} s", length.as_secs_f64())
}
