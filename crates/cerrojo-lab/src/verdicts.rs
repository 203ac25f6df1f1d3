//! All verdicts in one form, for the terminal and the page.

use crate::{
    history::Nanos,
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

/// Who has broken a rule, or has suffered from that.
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

/// Progress is among them only if the history lets it be judged.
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
