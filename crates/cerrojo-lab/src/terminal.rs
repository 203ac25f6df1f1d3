//! What a person reads while the lab runs. Colour follows `--color`, `NO_COLOR` and whether the output is a terminal.

use std::{fmt, io::Write, time::Duration};

use anstyle::{AnsiColor, Style};

use crate::{
    history::{History, Nanos, Start},
    judge::Ruling,
    verdicts::{Ruled, Violation},
};

pub(crate) const BOLD: Style = Style::new().bold();
pub(crate) const DIM: Style = Style::new().dimmed();
pub(crate) const GOOD: Style = AnsiColor::Green.on_default().bold();
pub(crate) const BAD: Style = AnsiColor::Red.on_default().bold();
pub(crate) const OPEN: Style = AnsiColor::Yellow.on_default().bold();

/// How many findings of one verdict are printed.
const FINDINGS_MAX: usize = 5;

/// Prints a line. A reader that has gone, such as `head`, does not end the run: the exit code still tells the result.
pub(crate) fn line(text: impl fmt::Display) {
    drop(writeln!(anstream::stdout(), "{text}"));
}

pub(crate) fn error(text: impl fmt::Display) {
    let lines: Vec<_> = text.to_string().lines().map(|line| Plain(line).to_string()).collect();
    drop(writeln!(anstream::stderr(), "{BAD}cerrojo-lab:{BAD:#} {}", lines.join("\n")));
}

pub(crate) fn heading(start: &Start) {
    line(format_args!("{BOLD}{}{BOLD:#}", Plain(&start.title)));
    start.about.iter().for_each(|text| line(format_args!("{DIM}{}{DIM:#}", Plain(text))));
}

pub(crate) fn step(since_start: Duration, text: &str) {
    line(format_args!("{DIM}{:>7.2} s{DIM:#}  {}", since_start.as_secs_f64(), Plain(text)));
}

pub(crate) fn repeat(command: &str) {
    line(format_args!("{DIM}To repeat it:{DIM:#} {}", Plain(command)));
}

pub(crate) fn style(ruling: Ruling) -> Style {
    match ruling {
        Ruling::Holds => GOOD,
        Ruling::Violated => BAD,
        Ruling::NotDecided => OPEN,
        Ruling::NothingToJudge => DIM,
    }
}

pub(crate) fn verdicts(history: &History, verdicts: &[Ruled<'_>]) {
    for verdict in verdicts {
        let (Ruled { name, ruling, nouns: [one, many], .. }, style) =
            (verdict, style(verdict.ruling));
        let judged = match verdict.judged {
            0 => String::new(),
            1 => format!(" (1 {one})"),
            count => format!(" ({count} {many})"),
        };
        line(format_args!("  {name:<9}{style}{ruling}{style:#}{DIM}{judged}{DIM:#}"));
        details(verdict, history.origin_ns())
            .for_each(|text| line(format_args!("{:11}{}", "", Plain(&text))));
    }
}

fn details(verdict: &Ruled<'_>, origin_ns: Nanos) -> impl Iterator<Item = String> {
    let shown =
        verdict.violations.iter().take(FINDINGS_MAX).map(move |one| finding(one, origin_ns));
    let more = verdict.violations.len().saturating_sub(FINDINGS_MAX);
    let undecided =
        verdict.undecided.iter().map(|name| format!("{name}: the search reached its limit"));
    let explained =
        format!("overlaps after a break, a release or a loss of leases: {}", verdict.explained);
    shown
        .chain((more > 0).then(|| format!("and {more} more")))
        .chain(undecided.take(FINDINGS_MAX))
        .chain((verdict.explained > 0).then_some(explained))
}

fn finding(finding: &Violation<'_>, origin_ns: Nanos) -> String {
    let seconds = Duration::from_nanos(finding.at_ns.saturating_sub(origin_ns)).as_secs_f64();
    let lines: Vec<_> = finding.lines.iter().map(ToString::to_string).collect();
    let place = match lines.as_slice() {
        [] => String::new(),
        [one] => format!(" (line {one})"),
        all => format!(" (lines {})", all.join(", ")),
    };
    format!("at {seconds:.2} s, {}: {}{place}", finding.name, finding.text)
}

/// Text from outside. Whatever would control a terminal or change the direction of a line is shown as an escape.
pub(crate) struct Plain<'a>(pub(crate) &'a str);

impl fmt::Display for Plain<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|c| match c {
            '\'' | '"' | '\\' => write!(f, "{c}"),
            _ => write!(f, "{}", c.escape_debug()),
        })
    }
}
