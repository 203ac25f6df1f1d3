//! What the judge returns: the verdicts with their findings, and leases and beliefs as spans of time.

use std::fmt;

use cerrojo::Share;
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

    fn fields(&self) -> Map<String, Value> {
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
    /// The result of this verdict.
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

/// The verdict on progress, over all locks.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Progress {
    /// How many acquires, setbacks and looks at a lease were judged.
    pub judged: usize,
    /// The violations, by time.
    pub findings: Vec<Lapse>,
}

impl Progress {
    /// Its result. It needs no search, so it is never [`Ruling::NotDecided`].
    #[must_use]
    pub fn ruling(&self) -> Ruling {
        match self {
            Self { findings, .. } if !findings.is_empty() => Ruling::Violated,
            Self { judged: 0, .. } => Ruling::NothingToJudge,
            _ => Ruling::Holds,
        }
    }
}

/// The rule that a [`Lapse`] breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ProgressRule {
    /// A lock was refused, but nobody can have held it or waited for it.
    NeedlessRefusal,
    /// A lease was lost, but nobody had ended it, and no fault was long enough.
    NeedlessLoss,
    /// A call failed, but no fault was long enough.
    NeedlessError,
    /// A waiter did not get a lock that was free for longer than a hand-off takes.
    NeedlessWait,
    /// A new holder was given much less validity than its TTL.
    ShortValidity,
    /// The store said that a lease ends sooner than its holder had been promised.
    ShortenedLease,
    /// The store showed a lease that must have ended.
    LeftTaken,
    /// A lease was renewed long after its TTL.
    LateRenewal,
}

/// One violation of progress. Its fields are those of a [`Finding`].
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Lapse {
    /// Which rule is broken.
    pub rule: ProgressRule,
    /// The lock, or the first of a set.
    pub name: String,
    /// When it began.
    pub at_ns: Nanos,
    /// When it ended.
    pub until_ns: Nanos,
    /// The clients that took part.
    pub clients: Vec<String>,
    /// The lines of the history that show it.
    pub lines: Vec<usize>,
    /// One sentence, without the time and the lines. It may contain any text of the history.
    pub text: String,
}

/// All four verdicts on one history.
#[derive(Clone, Debug, PartialEq)]
pub struct Verdicts {
    /// The three verdicts on safety.
    pub safety: Judgement,
    /// Each loss, refusal and error has a reason.
    pub progress: Progress,
}

impl Verdicts {
    /// The worst of the four results.
    #[must_use]
    pub fn ruling(&self) -> Ruling {
        self.safety.ruling().max(self.progress.ruling())
    }

    /// As [`Judgement::to_json`], with the field `progress`.
    #[must_use]
    pub fn to_json(&self) -> String {
        let Progress { judged, findings } = &self.progress;
        let ruling = self.progress.ruling();
        let mut json = self.safety.fields();
        json.insert("ruling".to_owned(), json!(self.ruling()));
        json.insert(
            "progress".to_owned(),
            json!({ "ruling": ruling, "judged": judged, "findings": findings }),
        );
        Value::Object(json).to_string()
    }
}

/// One owner's time with one lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// The lock.
    pub name: String,
    /// The client that acquired the lease, or that is sure.
    pub client: String,
    /// The acquisition.
    pub owner: String,
    /// What it takes of the lock.
    pub share: Share,
    /// The token of the grant, if it has one.
    pub token: Option<u64>,
    /// When it begins.
    pub at_ns: Nanos,
    /// When it ends. [`Nanos::MAX`]: never.
    pub until_ns: Nanos,
}

impl Span {
    /// Splits the span at a downgrade: the time with the granted share, and the time as a reader.
    pub(super) fn downgraded_at(self, at_ns: Nanos) -> Vec<Self> {
        if at_ns >= self.until_ns {
            return vec![self];
        }
        let reading = Self { share: Share::Shared, at_ns: at_ns.max(self.at_ns), ..self.clone() };
        let writing = (self.at_ns < at_ns).then_some(Self { until_ns: at_ns, ..self });
        writing.into_iter().chain([reading]).collect()
    }
}
