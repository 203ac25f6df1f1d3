//! What the judge says of a history.

use std::fmt;

use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::history::Nanos;

/// The three verdicts on the safety of one history.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Judgement {
    /// No unexpired grants that exclude each other, tokens rise in real time, and a stale renewal or release fails.
    pub service: Verdict,
    /// No owners that exclude each other are sure of one lock at one time.
    pub belief: Verdict,
    /// The tokens of admitted accesses never fall, and no update is lost.
    pub resource: Verdict,
}

impl Judgement {
    /// Each verdict with its name.
    #[must_use]
    pub fn verdicts(&self) -> [(&'static str, &Verdict); 3] {
        [("service", &self.service), ("belief", &self.belief), ("resource", &self.resource)]
    }

    /// One line of JSON: `ruling`, and for each verdict its own `ruling` beside its fields.
    #[must_use]
    pub fn to_json(&self) -> String {
        Value::Object(self.fields()).to_string()
    }

    pub(super) fn fields(&self) -> Map<String, Value> {
        let mut json = Map::from_iter([("ruling".to_owned(), json!(self.ruling()))]);
        for (name, verdict) in self.verdicts() {
            let Verdict { judged, findings, undecided, explained } = verdict;
            let fields = json!({
                "ruling": verdict.ruling(),
                "judged": judged,
                "findings": findings,
                "undecided": undecided,
                "explained": explained,
            });
            json.insert(name.to_owned(), fields);
        }
        json
    }

    /// The worst of the three results.
    #[must_use]
    pub fn ruling(&self) -> Ruling {
        self.service.ruling().max(self.belief.ruling()).max(self.resource.ruling())
    }
}

/// The result of one verdict, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Ruling {
    /// The history has no event that this verdict is about.
    NothingToJudge,
    /// Nothing is wrong.
    Holds,
    /// A search reached its limit, and no violation was found.
    NotDecided,
    /// At least one finding.
    Violated,
}

impl fmt::Display for Ruling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::NothingToJudge => "nothing to judge",
            Self::Holds => "holds",
            Self::NotDecided => "not decided",
            Self::Violated => "violated",
        })
    }
}

/// One verdict, over all locks or all resources.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Verdict {
    /// How many grants, beliefs or accesses were judged.
    pub judged: usize,
    /// The violations, by time.
    pub findings: Vec<Finding>,
    /// The locks or resources whose search reached its limit.
    pub undecided: Vec<String>,
    /// Overlaps that a call or a fault in the history explains, such as an immediate break.
    pub explained: usize,
}

impl Verdict {
    /// Its result.
    #[must_use]
    pub fn ruling(&self) -> Ruling {
        match self {
            Self { findings, .. } if !findings.is_empty() => Ruling::Violated,
            Self { undecided, .. } if !undecided.is_empty() => Ruling::NotDecided,
            Self { judged: 0, .. } => Ruling::NothingToJudge,
            _ => Ruling::Holds,
        }
    }

    /// Adds the verdict on another lock or resource. The findings stay in the order of time.
    pub(super) fn add(&mut self, other: Self) {
        self.judged += other.judged;
        self.explained += other.explained;
        self.undecided.extend(other.undecided);
        if !other.findings.is_empty() {
            self.findings.extend(other.findings);
            self.findings.sort_by_key(|finding| finding.at_ns);
        }
    }
}

/// The rule that a finding breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Rule {
    /// Service: a lock was granted while a grant that excludes it had not ended.
    TwoGrants,
    /// Service: more permits were granted than the lock has.
    TooManyPermits,
    /// Service: a later grant has the same or a smaller token.
    TokenOrder,
    /// Service: a renewal, downgrade or release succeeded for a grant that had ended.
    StaleSuccess,
    /// Belief: two owners that exclude each other were sure at one time.
    TwoBeliefs,
    /// Belief: owners were sure of more permits than the lock has.
    TooManySure,
    /// Resource: an access was admitted after one with a greater token. With shares, two reads need no order.
    TokenFell,
    /// Resource: a write replaced a value that its writer had not seen, or a read missed a write.
    LostUpdate,
    /// Resource: no order of the overlapping or unknown accesses explains their answers.
    NoOrder,
}

/// One violation.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Finding {
    /// Which rule is broken.
    pub rule: Rule,
    /// The lock or the resource.
    pub name: String,
    /// When it began.
    pub at_ns: Nanos,
    /// When it ended; the same as `at_ns` for a single moment.
    pub until_ns: Nanos,
    /// The clients that took part.
    pub clients: Vec<String>,
    /// The lines of the history that show it, where calls do.
    pub lines: Vec<usize>,
    /// One sentence, without the time and the lines. It may contain any text of the history.
    pub text: String,
}
