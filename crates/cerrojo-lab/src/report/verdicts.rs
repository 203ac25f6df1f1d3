//! The verdicts in words.

use super::{
    html,
    run::Run,
    text::clip,
    words::{Times, count, listed},
};
use crate::{
    judge::Ruling,
    verdicts::{Ruled, Violation},
};

const FINDINGS_MAX: usize = 5;

const BELIEFS_WITH_SHARES: &str =
    "Were clients sure of the lock together only as their shares allow?";

/// The verdicts and the conclusion as plain text.
pub(super) fn summary(run: &Run) -> String {
    let rulings =
        run.verdicts().into_iter().map(|it| format!("{}: {}.", capital(it.name), it.ruling));
    let conclusion = run.conclusion.as_deref().map(|conclusion| clip(conclusion, 200));
    rulings.chain(conclusion).collect::<Vec<_>>().join(" ")
}

fn capital(name: &str) -> String {
    let mut signs = name.chars();
    signs.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(signs).collect()
}

/// A ruling as a sign, a word and a colour.
pub(super) fn badge(ruling: Ruling) -> String {
    let (class, sign) = match ruling {
        Ruling::NothingToJudge => ("nothing", "–"),
        Ruling::Holds => ("holds", "✓"),
        Ruling::NotDecided => ("undecided", "?"),
        Ruling::Violated => ("violated", "!"),
    };
    format!("<b class=\"badge {class}\"><span aria-hidden=\"true\">{sign} </span>{ruling}</b>")
}

pub(super) fn cards(run: &Run, times: Times) -> String {
    let card = |verdict: &Ruled<'_>| {
        let head = format!("{} {}", capital(verdict.name), badge(verdict.ruling));
        let has_shares = verdict.name == "belief" && run.history.has_shares();
        let question = if has_shares { BELIEFS_WITH_SHARES } else { verdict.question };
        let about = format!("{question} {}", counts(verdict));
        let body = html::text("p", &about) + &findings(&verdict.violations, times);
        html::element("div", &(html::element("dt", &head) + &html::element("dd", &body)))
    };
    html::element("dl class=\"verdicts\"", &run.verdicts().iter().map(card).collect::<String>())
}

fn counts(verdict: &Ruled<'_>) -> String {
    let [one, many] = verdict.nouns;
    let mut text = format!("{} judged.", count(verdict.judged, one, many));
    if verdict.explained > 0 {
        let overlaps = count(verdict.explained, "overlap is", "overlaps are");
        text += &format!(" {overlaps} explained by a call or a fault.");
    }
    if !verdict.undecided.is_empty() {
        let names = listed(verdict.undecided.iter().map(|name| clip(name, 60)));
        text += &format!(" The search reached its limit for {names}.");
    }
    text
}

fn findings(findings: &[Violation<'_>], times: Times) -> String {
    let item = |finding: &Violation<'_>| {
        let place = times.span(finding.at_ns, finding.until_ns) + &lines(finding.lines);
        html::element("li", &(html::text("span", finding.text) + &html::text("small", &place)))
    };
    let mut items: String = findings.iter().take(FINDINGS_MAX).map(item).collect();
    if findings.len() > FINDINGS_MAX {
        let more = count(findings.len() - FINDINGS_MAX, "more finding", "more findings");
        items += &html::text("li", &format!("and {more}"));
    }
    if items.is_empty() { items } else { html::element("ul", &items) }
}

fn lines(lines: &[usize]) -> String {
    match lines {
        [] => String::new(),
        [line] => format!(", line {line}"),
        _ => format!(", lines {}", listed(lines.iter().map(usize::to_string))),
    }
}
