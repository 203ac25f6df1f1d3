//! What the judge says of progress.

use serde::Serialize;

use crate::{history::Nanos, judge::Ruling};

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

/// One violation of progress. Its fields are those of a [`Finding`](crate::judge::Finding).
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
