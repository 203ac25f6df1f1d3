//! All that the picture shows, as a table.

use super::{
    excerpt::Excerpt,
    html,
    text::clip,
    words::{self, Times, listed},
};
use crate::{
    history::{Call, Died, Fault, Kept, Nanos, Op},
    judge::Span,
    verdicts::Violation,
};

const FIELD_CHARS_MAX: usize = 120;

struct Row {
    at_ns: Nanos,
    /// The line of the history, for a call.
    line: Option<usize>,
    who: String,
    what: String,
    class: &'static str,
}

pub(super) fn table(excerpt: &Excerpt) -> String {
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
        return html::text("p", "This history has no events.");
    }
    rows.all.sort_by_key(|row| row.at_ns);
    let rows: String = rows.all.iter().map(|row| markup(row, times)).collect();
    html::table("events", &["Time", "Who", "What", "Line"], &rows)
}

fn markup(row: &Row, times: Times) -> String {
    let line = row.line.map(|line| line.to_string()).unwrap_or_default();
    let cells = [&times.at(row.at_ns), &row.who, &row.what, &line].map(|it| html::text("td", it));
    let class =
        if row.class.is_empty() { String::new() } else { format!(" class=\"{}\"", row.class) };
    html::element(&format!("tr{class}"), &cells.concat())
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
        let class = if words::is_refused(call) && call.ask.op.is_access() { "refused" } else { "" };
        let (at_ns, who) = (call.ask.at_ns, field(&call.ask.client));
        self.all.push(Row { at_ns, line: Some(call.line), who, what, class });
    }

    fn question(&self, Call { ask, .. }: &Call) -> String {
        let breaks_one = matches!(ask.op, Op::BreakHolder | Op::BreakHolderAtExpiry);
        let parts = [
            Some(format!("Asks to {} {}", words::verb(ask.op), field(&ask.name))),
            ask.share.and_then(words::share),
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
        let word = words::outcome(call);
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

/// With the share, unless that is all of the lock.
fn lock(span: &Span) -> String {
    field(&span.name) + &words::share(span.share).map(|it| format!(" ({it})")).unwrap_or_default()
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
