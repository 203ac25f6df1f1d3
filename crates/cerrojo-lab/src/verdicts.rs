//! All verdicts in one form for the terminal and the page, and the few lines of a history that explain a violation.

use std::{collections::HashSet, time::Duration};

use crate::{
    history::{Call, Fault, History, Nanos, Op, Outcome},
    judge::{Finding, Judgement, Lapse, Progress, ProgressRule, Rule, Ruling},
};

/// What each verdict asks, and what it counts.
const SUBJECTS: [(&str, [&str; 2]); 3] = [
    ("Did the lock service keep its rules?", ["grant", "grants"]),
    ("Was only one client at a time sure of the lock?", ["belief", "beliefs"]),
    ("Did the data stay intact?", ["access", "accesses"]),
];

/// One verdict.
#[derive(Clone, Debug)]
pub(crate) struct Ruled<'a> {
    pub(crate) name: &'static str,
    pub(crate) question: &'static str,
    /// The word for what it counts, in the singular and the plural.
    pub(crate) nouns: [&'static str; 2],
    pub(crate) ruling: Ruling,
    pub(crate) judged: usize,
    pub(crate) violations: Vec<Violation<'a>>,
    pub(crate) undecided: &'a [String],
    pub(crate) explained: usize,
}

/// The lanes on which a violation is drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Service,
    Clients,
    Resource,
}

/// A finding of any verdict.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Violation<'a> {
    pub(crate) place: Place,
    /// Its rule in a few words.
    pub(crate) label: &'static str,
    pub(crate) name: &'a String,
    pub(crate) at_ns: Nanos,
    pub(crate) until_ns: Nanos,
    pub(crate) clients: &'a [String],
    pub(crate) lines: &'a [usize],
    pub(crate) text: &'a str,
}

/// All verdicts of a run. Progress is among them only if the history lets it be judged.
pub(crate) fn all<'a>(safety: &'a Judgement, progress: &'a Progress) -> Vec<Ruled<'a>> {
    let of_safety = safety.verdicts().into_iter().zip(SUBJECTS);
    let of_safety = of_safety.map(|((name, verdict), (question, nouns))| Ruled {
        name,
        question,
        nouns,
        ruling: verdict.ruling(),
        judged: verdict.judged,
        violations: verdict.findings.iter().map(Violation::from).collect(),
        undecided: &verdict.undecided,
        explained: verdict.explained,
    });
    let of_progress = (progress.judged > 0).then(|| Ruled {
        name: "progress",
        question: "Had each loss, refusal, error and wait a reason?",
        nouns: ["outcome", "outcomes"],
        ruling: progress.ruling(),
        judged: progress.judged,
        violations: progress.findings.iter().map(Violation::from).collect(),
        undecided: &[],
        explained: 0,
    });
    of_safety.chain(of_progress).collect()
}

impl<'a> From<&'a Finding> for Violation<'a> {
    fn from(finding: &'a Finding) -> Self {
        let (place, label) = match finding.rule {
            Rule::TwoGrants => (Place::Service, "two grants at once"),
            Rule::TooManyPermits => (Place::Service, "too many permits"),
            Rule::TokenOrder => (Place::Service, "token did not rise"),
            Rule::StaleSuccess => (Place::Service, "stale call succeeded"),
            Rule::TwoBeliefs => (Place::Clients, "both are sure"),
            Rule::TooManySure => (Place::Clients, "too many are sure"),
            Rule::TokenFell => (Place::Resource, "smaller token admitted"),
            Rule::LostUpdate => (Place::Resource, "update lost"),
            Rule::NoOrder => (Place::Resource, "no order fits"),
        };
        let Finding { name, at_ns, until_ns, clients, lines, text, .. } = finding;
        Self { place, label, name, at_ns: *at_ns, until_ns: *until_ns, clients, lines, text }
    }
}

impl<'a> From<&'a Lapse> for Violation<'a> {
    fn from(lapse: &'a Lapse) -> Self {
        let label = match lapse.rule {
            ProgressRule::NeedlessRefusal => "refused for no reason",
            ProgressRule::NeedlessLoss => "lost for no reason",
            ProgressRule::NeedlessError => "failed for no reason",
            ProgressRule::NeedlessWait => "waited for no reason",
            ProgressRule::ShortValidity => "validity too short",
            ProgressRule::ShortenedLease => "lease shortened",
            ProgressRule::LeftTaken => "held by nobody",
            ProgressRule::LateRenewal => "ended lease renewed",
            _ => "no progress",
        };
        let (place, Lapse { name, at_ns, until_ns, clients, lines, text, .. }) =
            (Place::Service, lapse);
        Self { place, label, name, at_ns: *at_ns, until_ns: *until_ns, clients, lines, text }
    }
}

const CALLS_MAX: usize = 8;
const FAULTS_MAX: usize = 4;

/// The calls that the violation cites, the last other calls on its lock, and the faults and deaths among them, sorted by time.
pub(crate) fn evidence(history: &History, violation: &Violation<'_>) -> Vec<String> {
    let calls = calls(history, violation);
    let first_ns = calls.iter().map(|call| call.ask.at_ns).fold(violation.at_ns, Nanos::min);
    let clients = calls.iter().map(|call| &call.ask.client).chain(violation.clients);
    // A fault on `web` also hits `web/17`.
    let clients =
        Vec::from_iter(clients.flat_map(|it| [it.as_str(), it.split('/').next().unwrap_or(it)]));
    let servers = history.start.as_ref().map_or(&[][..], |start| &start.servers);
    let is_among = |at_ns, until_ns| at_ns <= violation.until_ns && until_ns >= first_ns;
    let hits = |fault: &&Fault| {
        let hits = |name: &String| clients.contains(&name.as_str()) || servers.contains(name);
        is_among(fault.at_ns, fault.until_ns) && (fault.on.is_empty() || fault.on.iter().any(hits))
    };
    let mut faults = Vec::from_iter(history.faults.iter().filter(hits));
    faults.sort_by_key(|fault| std::cmp::Reverse(fault.until_ns - fault.at_ns));
    let faults = faults.into_iter().take(FAULTS_MAX).map(|it| (it.at_ns, fault(it)));
    let died = history.died.iter().filter(|it| is_among(it.at_ns, it.at_ns));
    let died = died.filter(|it| clients.contains(&it.client.as_str()));
    let died = died.map(|it| (it.at_ns, format!("{} dies", it.client)));
    let mut all =
        Vec::from_iter(calls.iter().map(|it| (it.ask.at_ns, call(it))).chain(faults).chain(died));
    all.sort();
    let origin_ns = history.origin_ns();
    let line = |(at_ns, text): (Nanos, _)| {
        format!("{:>10}  {text}", seconds(at_ns.saturating_sub(origin_ns)))
    };
    all.into_iter().map(line).collect()
}

/// Of a client's routine calls, only the last is shown.
fn calls<'a>(history: &'a History, violation: &Violation<'_>) -> Vec<&'a Call> {
    let is_cited = |call: &&Call| violation.lines.contains(&call.line);
    let mut routine = HashSet::new();
    let others = history.calls.iter().rev().filter(|call| {
        let is_routine = call.ask.op == Op::Renew || call.outcome() != Outcome::Ok;
        (&call.ask.name, is_cited(call)) == (violation.name, false)
            && call.ask.at_ns <= violation.until_ns
            && (!is_routine || routine.insert((&call.ask.client, call.ask.op, call.outcome())))
    });
    history.calls.iter().filter(is_cited).chain(others).take(CALLS_MAX).collect()
}

fn call(call: &Call) -> String {
    let ask = &call.ask;
    let owner = call.owner().map(|owner| format!(" for {owner:.8}")).unwrap_or_default();
    let share = call.share().map(|share| format!(", {share}")).unwrap_or_default();
    let ttl = ask.ttl_ms.map(|ms| format!(", TTL {:?}", Duration::from_millis(ms)));
    let answer = call.answer.as_ref().map_or("no answer".to_owned(), |answer| {
        let why = answer.why.as_ref().map(|why| format!(" ({why:.100})")).unwrap_or_default();
        format!("{} after {}{why}", answer.outcome, seconds(answer.at_ns - ask.at_ns))
    });
    let (line, ttl) = (call.line, ttl.unwrap_or_default());
    format!("{}: {}{owner}{share}{ttl}: {answer} [line {line}]", ask.client, ask.op)
}

fn fault(fault: &Fault) -> String {
    let on = if fault.on.is_empty() { "all".to_owned() } else { fault.on.join(", ") };
    format!("fault on {on}: {} for {}", fault.what, seconds(fault.until_ns - fault.at_ns))
}

fn seconds(length_ns: Nanos) -> String {
    format!("{:.3} s", Duration::from_nanos(length_ns).as_secs_f64())
}
