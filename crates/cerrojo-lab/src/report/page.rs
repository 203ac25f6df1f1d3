//! The HTML page: each run's verdicts, timeline and steps, and a table of all that the timeline shows.

use super::{
    drawing::{self, Drawing, SAMPLE_HEIGHT, SAMPLE_WIDTH},
    excerpt::Excerpt,
    run::{Run, capital},
    svg,
    text::{self, Times, clip, count, escape, listed},
};
use crate::{
    history::{Call, Died, Fault, Kept, Nanos, Op, Start, Step},
    judge::{Ruling, Span},
    verdicts::{Ruled, Violation},
};

const ABOUT_MAX: usize = 20;
const STEPS_MAX: usize = 50;

/// The policy forbids every request and script. The empty icon keeps the browser from asking for one.
const HEAD: &str = r#"<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'; img-src data:; base-uri 'none'; form-action 'none'">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<link rel="icon" href="data:,">
"#;

/// One HTML page that needs no other file, no script and no network.
///
/// Several runs get a table of contents with their verdicts. Of a long history the page shows a
/// part, and says so.
#[must_use]
pub fn page(runs: &[Run]) -> String {
    let (title, body) = match runs {
        [run] => (run.title(), article(run, 1, 1)),
        _ => {
            let title = format!("Cerrojo lab: {}", count(runs.len(), "run", "runs"));
            let articles = (1..).zip(runs).map(|(number, run)| article(run, number, 2));
            let body = text_element("h1", &title) + &contents(runs) + &articles.collect::<String>();
            (title, body)
        }
    };
    let style = element("style", &["\n", svg::STYLE, include_str!("page.css")].concat());
    let head = element("head", &[HEAD, &text_element("title", &title), &style].concat());
    let body = element("body", &element("main", &body));
    format!("<!DOCTYPE html>\n{}", element("html lang=\"en\" class=\"lab\"", &(head + &body)))
}

fn contents(runs: &[Run]) -> String {
    let has_progress = runs.iter().any(|run| run.progress.judged > 0);
    let row = |(number, run): (usize, &Run)| {
        let link = text_element(&format!("a href=\"#run-{number}\""), &run.title());
        let conclusion: String =
            run.conclusion.iter().map(|it| text_element("small", it)).collect();
        let safety = run.judgement.verdicts().map(|(name, verdict)| (name, verdict.ruling()));
        let progress = has_progress.then(|| ("progress", run.progress.ruling()));
        let cell = |(name, ruling)| element(&format!("td data-verdict=\"{name}\""), &badge(ruling));
        let rulings: String = safety.into_iter().chain(progress).map(cell).collect();
        element("tr", &(element("th scope=\"row\"", &(link + &conclusion)) + &rulings))
    };
    let rows: String = (1..).zip(runs).map(row).collect();
    let mut headings = vec!["Run", "Service", "Belief", "Resource"];
    headings.extend(has_progress.then_some("Progress"));
    let table = table_element("contents", &headings, &rows);
    element("nav id=\"contents\" aria-label=\"Runs\"", &table)
}

/// One run's part of the page. `level` is the level of its heading.
fn article(run: &Run, number: usize, level: u8) -> String {
    let excerpt = Excerpt::of(run);
    let heading = |text| text_element(&format!("h{} class=\"part\"", level + 1), text);
    let steps = steps(&excerpt);
    let parts = [
        text_element(&format!("h{level}"), &run.title()),
        run.history.start.iter().map(introduction).collect(),
        verdict_cards(run, excerpt.times()),
        run.conclusion.iter().map(|it| text_element("p class=\"conclusion\"", it)).collect(),
        figure(run, &excerpt),
        steps.map(|steps| heading("Steps") + &steps).unwrap_or_default(),
        heading("Events"),
        excerpt.notes().iter().map(|note| text_element("p class=\"note\"", note)).collect(),
        event_table(&excerpt),
        if level > 1 {
            text_element("a class=\"up\" href=\"#contents\"", "All runs")
        } else {
            String::new()
        },
    ];
    element(&format!("article id=\"run-{number}\""), &parts.concat())
}

fn introduction(start: &Start) -> String {
    let about = start.about.iter().take(ABOUT_MAX).map(|sentence| escape(sentence));
    let command = start.command.iter().map(|command| {
        element("p class=\"command\"", &format!("To repeat it: {}", text_element("code", command)))
    });
    element("p", &about.collect::<Vec<_>>().join(" ")) + &command.collect::<String>()
}

/// The names are a picture of their own, so that they stay in view while the timeline scrolls.
fn figure(run: &Run, excerpt: &Excerpt) -> String {
    let drawing = Drawing::of(excerpt);
    let part = |class: &str, width: i32, markup: &str| {
        let size = format!("viewBox=\"0 0 {width} {}\" style=\"flex:{width}\"", drawing.height);
        element(&format!("svg class=\"{class}\" {size}"), markup)
    };
    let parts = part("names", drawing.names_width, &drawing.names)
        + &part("timeline", drawing.timeline_width, &drawing.timeline);
    let name = format!("Timeline of {}. The table of events says the same.", escape(&run.title()));
    let width = drawing.width();
    let sheet = format!(
        "div class=\"sheet\" role=\"img\" aria-label=\"{name}\" style=\"--width:{width}px\""
    );
    let scroll = element("div class=\"scroll\" tabindex=\"0\"", &element(&sheet, &parts));
    let caption = legend(excerpt) + &text_element("p", &drawing.notes.join(" "));
    element("figure", &(scroll + &element("figcaption", &caption)))
}

fn legend(excerpt: &Excerpt) -> String {
    let tag =
        format!("svg width=\"{SAMPLE_WIDTH}\" height=\"{SAMPLE_HEIGHT}\" aria-hidden=\"true\"");
    let entry = |(sample, meaning): (String, _)| element("li", &(element(&tag, &sample) + meaning));
    let entries: String = drawing::legend_entries(excerpt).into_iter().map(entry).collect();
    element("ul class=\"legend\"", &entries)
}

/// The list of steps. If there are many, it has only the steps that the picture shows.
fn steps(excerpt: &Excerpt) -> Option<String> {
    let all: Vec<_> = (1..).zip(&excerpt.history.steps).collect();
    let shown = if all.len() <= STEPS_MAX { &all } else { &excerpt.steps };
    let item = |(number, step): &(usize, &Step)| {
        let time = text_element("small", &excerpt.times().at(step.at_ns));
        element(&format!("li value=\"{number}\""), &(text_element("span", &step.text) + &time))
    };
    let list = element("ol class=\"steps\"", &shown.iter().map(item).collect::<String>());
    let note = format!("These are {} of {}.", shown.len(), count(all.len(), "step", "steps"));
    let note = (shown.len() < all.len()).then(|| text_element("p class=\"note\"", &note));
    (!shown.is_empty()).then(|| list + &note.unwrap_or_default())
}

const FINDINGS_MAX: usize = 5;

const BELIEFS_WITH_SHARES: &str =
    "Were clients sure of the lock together only as their shares allow?";

/// A ruling as a sign, a word and a colour.
fn badge(ruling: Ruling) -> String {
    let (class, sign) = match ruling {
        Ruling::NothingToJudge => ("nothing", "–"),
        Ruling::Holds => ("holds", "✓"),
        Ruling::NotDecided => ("undecided", "?"),
        Ruling::Violated => ("violated", "!"),
    };
    format!("<b class=\"badge {class}\"><span aria-hidden=\"true\">{sign} </span>{ruling}</b>")
}

fn verdict_cards(run: &Run, times: Times) -> String {
    let card = |verdict: &Ruled<'_>| {
        let head = format!("{} {}", capital(verdict.name), badge(verdict.ruling));
        let has_shares = verdict.name == "belief" && run.history.has_shares();
        let question = if has_shares { BELIEFS_WITH_SHARES } else { verdict.question };
        let about = format!("{question} {}", counts(verdict));
        let body = text_element("p", &about) + &findings(&verdict.violations, times);
        element("div", &(element("dt", &head) + &element("dd", &body)))
    };
    element("dl class=\"verdicts\"", &run.verdicts().iter().map(card).collect::<String>())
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
        element("li", &(text_element("span", finding.text) + &text_element("small", &place)))
    };
    let mut items: String = findings.iter().take(FINDINGS_MAX).map(item).collect();
    if findings.len() > FINDINGS_MAX {
        let more = count(findings.len() - FINDINGS_MAX, "more finding", "more findings");
        items += &text_element("li", &format!("and {more}"));
    }
    if items.is_empty() { items } else { element("ul", &items) }
}

fn lines(lines: &[usize]) -> String {
    match lines {
        [] => String::new(),
        [line] => format!(", line {line}"),
        _ => format!(", lines {}", listed(lines.iter().map(usize::to_string))),
    }
}

const FIELD_CHARS_MAX: usize = 120;

struct Row {
    at_ns: Nanos,
    /// The line of the history, for a call.
    line: Option<usize>,
    who: String,
    what: String,
    class: &'static str,
}

fn event_table(excerpt: &Excerpt) -> String {
    let times = excerpt.times();
    let mut rows = Rows { times, all: Vec::new() };
    excerpt.calls.iter().chain(&excerpt.routine).for_each(|call| rows.call(call));
    excerpt.leases.iter().for_each(|lease| rows.lease(lease));
    excerpt.kept.iter().for_each(|kept| rows.kept(kept));
    excerpt.beliefs.iter().for_each(|belief| rows.belief(belief));
    excerpt.faults.iter().for_each(|fault| rows.fault(fault));
    excerpt.died.iter().for_each(|died| rows.death(died));
    excerpt.findings.iter().for_each(|finding| rows.finding(finding));
    if rows.all.is_empty() {
        return text_element("p", "This history has no events.");
    }
    rows.all.sort_by_key(|row| row.at_ns);
    let rows: String = rows.all.iter().map(|row| markup(row, times)).collect();
    table_element("events", &["Time", "Who", "What", "Line"], &rows)
}

fn markup(row: &Row, times: Times) -> String {
    let line = row.line.map(|line| line.to_string()).unwrap_or_default();
    let cells = [&times.at(row.at_ns), &row.who, &row.what, &line].map(|it| text_element("td", it));
    let class =
        if row.class.is_empty() { String::new() } else { format!(" class=\"{}\"", row.class) };
    element(&format!("tr{class}"), &cells.concat())
}

struct Rows {
    times: Times,
    all: Vec<Row>,
}

impl Rows {
    fn add(&mut self, at_ns: Nanos, who: &str, what: String, class: &'static str) {
        self.all.push(Row { at_ns, line: None, who: field(who), what, class });
    }

    fn call(&mut self, call: &Call) {
        let what = format!("{}: {}.", self.question(call), self.answer(call));
        let class = if text::is_refused(call) && call.ask.op.is_access() { "refused" } else { "" };
        let (at_ns, who) = (call.ask.at_ns, field(&call.ask.client));
        self.all.push(Row { at_ns, line: Some(call.line), who, what, class });
    }

    fn question(&self, Call { ask, .. }: &Call) -> String {
        let breaks_one = matches!(ask.op, Op::BreakHolder | Op::BreakHolderAtExpiry);
        let parts = [
            Some(format!("Asks to {} {}", text::verb(ask.op), field(&ask.name))),
            ask.share.and_then(text::share),
            ask.owner
                .as_ref()
                .filter(|_| breaks_one)
                .map(|owner| format!("owner {}", field(owner))),
            ask.value.as_ref().map(|value| format!("value {}", field(&value.0))),
            ask.token.map(|token| format!("token {token}")),
            ask.ttl_ms.map(|ttl_ms| format!("TTL {ttl_ms} ms")),
            ask.sent_ns.map(|sent_ns| format!("sent at {}", self.times.at(sent_ns))),
        ];
        joined(parts)
    }

    fn answer(&self, call: &Call) -> String {
        let word = text::outcome(call);
        let Some(answer) = &call.answer else { return word.to_owned() };
        let parts = [
            Some(format!("{word} at {}", self.times.at(answer.at_ns))),
            answer.token.map(|token| format!("token {token}")),
            answer.value.as_ref().map(|value| format!("value {}", field(&value.0))),
        ];
        let why = answer.why.as_ref().map(|why| format!(" ({})", field(why)));
        joined(parts) + &why.unwrap_or_default()
    }

    fn lease(&mut self, lease: &Span) {
        let (lock, client) = (lock(lease), field(&lease.client));
        let token = lease.token.map(|token| format!(", token {token},")).unwrap_or_default();
        let what = format!("Lease on {lock} for {client}{token} {}.", self.until(lease.until_ns));
        self.add(lease.at_ns, "lock service", what, "");
    }

    fn kept(&mut self, kept: &Kept) {
        let (client, until) = (field(&kept.client), self.until(kept.until_ns));
        self.add(kept.at_ns, &kept.server, format!("Keeps a lease for {client} {until}."), "");
    }

    fn belief(&mut self, belief: &Span) {
        let (lock, until) = (lock(belief), self.until(belief.until_ns));
        self.add(
            belief.at_ns,
            &belief.client,
            format!("Is sure that it holds {lock} {until}."),
            "",
        );
    }

    fn fault(&mut self, fault: &Fault) {
        let span = self.times.span(fault.at_ns, fault.until_ns);
        let what = format!("Fault: {} ({span}).", field(&fault.what));
        self.add(fault.at_ns, &names(&fault.on), what, "fault");
    }

    fn death(&mut self, died: &Died) {
        self.add(died.at_ns, &died.client, "Dies.".to_owned(), "fault");
    }

    fn finding(&mut self, finding: &Violation<'_>) {
        let what = format!("Violation: {}", finding.text);
        self.add(finding.at_ns, &names(finding.clients), what, "finding");
    }

    fn until(&self, until_ns: Nanos) -> String {
        match until_ns {
            Nanos::MAX => "without an end".to_owned(),
            _ => format!("until {}", self.times.at(until_ns)),
        }
    }
}

/// The lock's name, with the share unless the hold is exclusive.
fn lock(span: &Span) -> String {
    field(&span.name) + &text::share(span.share).map(|it| format!(" ({it})")).unwrap_or_default()
}

fn field(text: &str) -> String {
    clip(text, FIELD_CHARS_MAX)
}

fn names(names: &[String]) -> String {
    listed(names.iter().map(|name| field(name)))
}

fn joined(parts: impl IntoIterator<Item = Option<String>>) -> String {
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// An element around untrusted text. `tag` may have attributes.
fn text_element(tag: &str, text: &str) -> String {
    element(tag, &escape(text))
}

/// An element around markup. `tag` may have attributes.
fn element(tag: &str, markup: &str) -> String {
    let name = tag.split(' ').next().unwrap_or(tag);
    format!("<{tag}>{markup}</{name}>\n")
}

fn table_element(class: &str, heads: &[&str], rows: &str) -> String {
    let heads: String = heads.iter().map(|head| text_element("th scope=\"col\"", head)).collect();
    let parts = element("thead", &element("tr", &heads)) + &element("tbody", rows);
    element(&format!("table class=\"{class}\""), &parts)
}
