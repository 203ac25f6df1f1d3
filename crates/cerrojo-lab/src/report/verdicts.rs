//! The three verdicts in words.

use super::{
    html,
    run::Run,
    text::clip,
    words::{Times, count, listed},
};
use crate::judge::{Finding, Ruling, Verdict};

const FINDINGS_MAX: usize = 5;

/// What each verdict asks, and what it counts, in the order of `Judgement::verdicts`.
const SUBJECTS: [(&str, &str, &str); 3] = [
    ("Did the lock service keep its rules?", "grant", "grants"),
    ("Was only one client at a time sure of the lock?", "belief", "beliefs"),
    ("Did the data stay intact?", "access", "accesses"),
];

const BELIEFS_WITH_SHARES: &str =
    "Were clients sure of the lock together only as their shares allow?";

/// The verdicts and the conclusion as plain text.
pub(super) fn summary(run: &Run) -> String {
    let verdicts = run.judgement.verdicts();
    let rulings = verdicts.map(|(name, it)| format!("{}: {}.", capital(name), it.ruling()));
    let conclusion = run.conclusion.as_deref().map(|conclusion| clip(conclusion, 200));
    rulings.into_iter().chain(conclusion).collect::<Vec<_>>().join(" ")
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
    let card = |((name, verdict), (question, one, many)): ((&str, &Verdict), _)| {
        let head = format!("{} {}", capital(name), badge(verdict.ruling()));
        let about = format!("{question} {}", counts(verdict, one, many));
        let body = html::text("p", &about) + &findings(&verdict.findings, times);
        html::element("div", &(html::element("dt", &head) + &html::element("dd", &body)))
    };
    let mut subjects = SUBJECTS;
    if run.history.has_shares() {
        subjects[1].0 = BELIEFS_WITH_SHARES;
    }
    let cards: String = run.judgement.verdicts().into_iter().zip(subjects).map(card).collect();
    html::element("dl class=\"verdicts\"", &cards)
}

fn counts(verdict: &Verdict, one: &str, many: &str) -> String {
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

fn findings(findings: &[Finding], times: Times) -> String {
    let item = |finding: &Finding| {
        let place = times.span(finding.at_ns, finding.until_ns) + &lines(&finding.lines);
        html::element("li", &(html::text("span", &finding.text) + &html::text("small", &place)))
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
