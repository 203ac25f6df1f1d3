//! Jobs and their runs, as a store reports them, and the rule that says whether another run may start.

use std::{fmt, time::Duration};

use super::{
    holder::Who,
    shown::{Shown, shell_word},
    text::trimmed,
};
use crate::{Error, ErrorKind, HolderInfo, Identity, LockName, OwnerId, Result, StoreId, UtcTime};

/// What a job runs once for. Its text suits an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Occasion {
    /// One scheduled time.
    Period(UtcTime),
    /// A text of the user's, such as a commit.
    Key(String),
}

impl Occasion {
    /// How far a period may be ahead of the store's clock. It covers the tolerance, and clocks that are some minutes apart.
    pub const AHEAD_MAX: Duration = Duration::from_secs(5 * 60);

    /// The scheduled time, unless this is a key.
    #[must_use]
    pub fn period(&self) -> Option<UtcTime> {
        match self {
            Self::Period(period) => Some(*period),
            Self::Key(_) => None,
        }
    }

    /// The key, unless this is a period.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        match self {
            Self::Period(_) => None,
            Self::Key(key) => Some(key),
        }
    }
}

impl fmt::Display for Occasion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Period(period) => period.fmt(f),
            Self::Key(key) => Shown(key).fmt(f),
        }
    }
}

/// How far a run has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunState {
    /// It has no result yet. Only [`Locker::job`](crate::Locker::job) and [`Locker::jobs`](crate::Locker::jobs) check that it
    /// still has its lease.
    Running,
    /// It has ended with exit code 0.
    Succeeded,
    /// It has ended with this other exit code.
    Failed(i32),
    /// Its lease has ended without a result, perhaps before the job started.
    Died,
}

impl RunState {
    pub(crate) fn of_exit_code(code: i32) -> Self {
        if code == 0 { Self::Succeeded } else { Self::Failed(code) }
    }

    /// The exit code of a run that has a result.
    #[must_use]
    pub fn exit_code(self) -> Option<i32> {
        match self {
            Self::Succeeded => Some(0),
            Self::Failed(code) => Some(code),
            Self::Running | Self::Died => None,
        }
    }

    /// The state as a word in JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed(_) => "failed",
            Self::Died => "died",
        }
    }
}

impl fmt::Display for RunState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(code) => write!(f, "failed with exit code {code}"),
            Self::Died => f.write_str("died, perhaps before it started"),
            state => f.write_str(state.as_str()),
        }
    }
}

/// One attempt at a period or a key.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunInfo {
    /// Its period or key.
    pub occasion: Occasion,
    /// The period after this one, by the schedule that the run had.
    pub next_period: Option<UtcTime>,
    /// Counts the runs of one occasion, from 1.
    pub attempt: u32,
    /// The [`HolderInfo::owner`] of its lease.
    pub owner: String,
    /// The fencing token of its lease, from a fenced store.
    pub token: Option<u64>,
    /// The id of the store that granted the token.
    pub store_id: Option<StoreId>,
    /// Who ran it.
    pub identity: Identity,
    /// When it was recorded: by the store's clock, or by the holder's if the store has none.
    pub started_at: UtcTime,
    /// When it ended, if it has a result.
    pub ended_at: Option<UtcTime>,
    /// How it ended.
    pub state: RunState,
    /// A lock server does not tell it.
    pub(crate) whole_owner: Option<OwnerId>,
}

impl RunInfo {
    /// How long it took, if it has a result.
    #[must_use]
    pub fn took(&self) -> Option<Duration> {
        self.ended_at.map(|end| end.since(self.started_at))
    }

    pub(crate) fn has_lease_of(&self, holder: &HolderInfo) -> bool {
        holder.owner == self.owner && self.token.is_none_or(|token| holder.token == Some(token))
    }
}

/// One line. Control characters in the run's texts are escaped.
impl fmt::Display for RunInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { occasion, attempt, identity, started_at, state, .. } = self;
        write!(f, "{occasion}, attempt {attempt}: {state}; {}", Who(identity))?;
        write!(f, " from {}", UtcTime::from_millis(started_at.as_millis() / 1_000 * 1_000))?;
        match self.took().map(|took| (took.as_secs() / 60, took)) {
            Some((0, took)) => write!(f, " for {:.1} s", took.as_secs_f64())?,
            Some((minutes, took)) => write!(f, " for {minutes} min {} s", took.as_secs() % 60)?,
            None => {}
        }
        self.token.iter().try_for_each(|token| write!(f, ", token {token}"))
    }
}

/// What a store remembers of the runs under one lock name.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobInfo {
    /// The name of the lock.
    pub name: LockName,
    /// The latest first: the last 20 runs, the last success, and the last run of each of the last 100 keys.
    pub runs: Vec<RunInfo>,
    /// The schedule of the latest run, for people. A job with keys has none.
    pub schedule: Option<String>,
    /// When the record may be removed: 400 days after the last run, or after the period that follows it. `None`: there is no record.
    pub kept_until: Option<UtcTime>,
    /// The store's time at this report, if it has told it.
    pub store_time: Option<UtcTime>,
}

/// What a job's record says of one occasion.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Standing<'a> {
    /// It has no run yet.
    New,
    /// The next holder of the lock repeats this run, unless it succeeds first.
    Repeatable(&'a RunInfo),
    /// No run follows this one.
    Final(&'a RunInfo),
}

impl JobInfo {
    /// The latest run that has succeeded.
    #[must_use]
    pub fn last_success(&self) -> Option<&RunInfo> {
        self.runs.iter().find(|run| run.state == RunState::Succeeded)
    }

    /// The time with which to compare those of the runs: the store's, or else this machine's.
    #[must_use]
    pub fn now(&self) -> UtcTime {
        self.store_time.unwrap_or_else(UtcTime::now)
    }

    pub(crate) fn is_expired(&self, now: UtcTime) -> bool {
        self.kept_until.is_some_and(|end| end < now)
    }

    /// The run without a result. Only the latest can be one.
    pub(crate) fn running(&self) -> Option<&RunInfo> {
        self.runs.first().filter(|run| run.state == RunState::Running)
    }

    /// Notes that the run without a result has no lease any more. False: there is no such run.
    pub(crate) fn note_death(&mut self) -> bool {
        let running = self.runs.first_mut().filter(|run| run.state == RunState::Running);
        running.map(|run| run.state = RunState::Died).is_some()
    }

    /// Whether a run for `occasion` may start. A period gets up to `retries` runs after its first.
    pub(crate) fn standing(&self, occasion: &Occasion, retries: u32) -> Result<Standing<'_>> {
        self.check_kind(occasion)?;
        occasion.period().map_or(Ok(()), |period| self.check_clock(period))?;
        let later = self.runs.first().filter(|run| run.occasion.period() > occasion.period());
        let has_attempts = |run: &RunInfo| occasion.key().is_some() || run.attempt <= retries;
        match (self.runs.iter().find(|run| run.occasion == *occasion), later) {
            (None, None) => Ok(Standing::New),
            (Some(run), None) if run.state != RunState::Succeeded && has_attempts(run) => {
                Ok(Standing::Repeatable(run))
            }
            (Some(run), _) => Ok(Standing::Final(run)),
            (None, Some(later)) => {
                let (name, later) = (&self.name, &later.occasion);
                let message = format!(
                    "`{name}` does not run for {occasion}, because a later period has been started: {later}"
                );
                Err(Error::new(ErrorKind::Contended, message).about(name))
            }
        }
    }

    fn check_kind(&self, asked: &Occasion) -> Result<()> {
        let kind = |occasion: &Occasion| occasion.key().map_or("scheduled times", |_| "keys");
        match self.runs.first().map(|run| kind(&run.occasion)) {
            Some(recorded) if recorded != kind(asked) => Err(self.invalid(&format!(
                "has runs for {recorded}, and cannot also have {}: use another name, or run `{}`",
                kind(asked),
                self.forget_command("--all")
            ))),
            _ => Ok(()),
        }
    }

    fn check_clock(&self, period: UtcTime) -> Result<()> {
        match self.store_time {
            Some(now) if period > now + Occasion::AHEAD_MAX => Err(self.invalid(&format!(
                "does not run for {period}, because the store's clock shows only {now}: set this machine's clock, or the store's"
            ))),
            _ => Ok(()),
        }
    }

    /// Fails if a period after `next` is recorded. Such a record stops the schedule until its time has come.
    pub(crate) fn check_none_after(&self, next: UtcTime) -> Result<()> {
        let Some(first) = self.runs.iter().rfind(|run| run.occasion.period() > Some(next)) else {
            return Ok(());
        };
        Err(self.invalid(&format!(
            "has a run for {}, which is more than one period ahead: none should be after {next}. Check the clocks of this machine and of the one that ran it. \
             If ours is right, run `{}`",
            first.occasion,
            self.forget_command(&format!("--from {}", first.occasion))
        )))
    }

    pub(crate) fn forget_command(&self, option: &str) -> String {
        let name = self.name.as_str();
        let dashes = if name.starts_with('-') { "-- " } else { "" };
        format!("cerrojo jobs forget {option} {dashes}{}", shell_word(name))
    }

    pub(crate) fn invalid(&self, predicate: &str) -> Error {
        Error::new(ErrorKind::Invalid, format!("`{}` {predicate}", self.name))
    }
}

/// The runs that [`Locker::forget_runs`](crate::Locker::forget_runs) removes. Their periods and keys can then run again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Forget {
    /// All runs, also of a damaged record.
    All,
    /// The runs of this period, and of all later ones.
    From(UtcTime),
    /// The runs of this key.
    Key(String),
}

impl Forget {
    pub(crate) fn covers(&self, occasion: &Occasion) -> bool {
        match self {
            Self::All => true,
            Self::From(first) => occasion.period() >= Some(*first),
            Self::Key(key) => occasion.key() == Some(trimmed(key)),
        }
    }
}
