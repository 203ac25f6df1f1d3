//! The changes of a job's record. A store keeps the record as a text, and replaces it only if it is as it was read.

pub(crate) mod format;
#[cfg(test)]
mod tests;

use std::{collections::HashSet, fmt, time::Duration};

use crate::{
    Error, ErrorKind, Forget, Identity, JobInfo, LockName, Occasion, OwnerId, Result, RunInfo,
    RunState, StoreId, UtcTime, values::job::Standing,
};

/// How many runs a record has, beside the last success and those of older keys.
const RUNS_MAX: usize = 20;
const KEYS_MAX: usize = 100;
/// For how long a record is kept after its last run, or after the period that follows that run.
const KEPT: Duration = Duration::from_secs(400 * 86_400);
/// For how long a record without runs is kept. Deleting it at once could let a late write pass its condition.
const KEPT_EMPTY: Duration = Duration::from_secs(86_400);

/// The record of a job, as a store has read it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct JobRecord {
    /// JSON of less than 512 KiB. It is empty if there is no record.
    pub text: String,
    /// The store's time, if it has a clock of its own.
    pub store_time: Option<UtcTime>,
}

impl JobRecord {
    /// Reads the text.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Corrupt`] if it is damaged, or has a later format.
    pub fn parse(&self, name: &LockName) -> Result<JobInfo> {
        let empty = self.without_runs(name);
        if self.text.is_empty() {
            return Ok(empty);
        }
        format::read(&self.text, name, self.store_time).map_err(|why| {
            let forget = empty.forget_command("--all");
            let message = format!(
                "the record of the runs of `{name}` cannot be read: {why}. To start it anew, run `{forget}`"
            );
            Error::new(ErrorKind::Corrupt, message)
        })
    }

    fn without_runs(&self, name: &LockName) -> JobInfo {
        let (name, store_time) = (name.clone(), self.store_time);
        JobInfo { name, runs: Vec::new(), schedule: None, kept_until: None, store_time }
    }
}

/// Without the text, which has whole owner ids.
impl fmt::Debug for JobRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobRecord").field("store_time", &self.store_time).finish_non_exhaustive()
    }
}

/// The holder of a job's lock.
#[derive(Clone, Debug)]
pub struct RunHolder {
    /// The owner id of its lease.
    pub owner: OwnerId,
    /// The fencing token, from a fenced store.
    pub token: Option<u64>,
    /// The id of the store that granted the token.
    pub store_id: Option<StoreId>,
    /// Who it is.
    pub identity: Identity,
}

/// A holder's request to record a run.
#[derive(Clone, Debug)]
pub struct RunStart {
    /// The holder.
    pub holder: RunHolder,
    /// The period or key.
    pub occasion: Occasion,
    /// The period after this one.
    pub next_period: Option<UtcTime>,
    /// The schedule, for people.
    pub schedule: Option<String>,
    /// How many runs may follow the first one of a period.
    pub retries: u32,
}

/// A change of a job's record. `Start` and `End` may be repeated after a lost answer.
#[non_exhaustive]
#[derive(Clone, Debug)]
pub enum JobChange {
    /// Records a run, if one is due. An earlier run without a result has died, since its lock has a new holder.
    Start(Box<RunStart>),
    /// Records the result of the owner's run, unless a later holder has found that run dead.
    End {
        /// The owner id with which the run was recorded.
        owner: OwnerId,
        /// 0 for a success.
        exit_code: i32,
        /// How long the run took. `None`: until now.
        took: Option<Duration>,
    },
    /// Removes runs.
    Forget(Forget),
    /// Removes the record if less than this is left of [its time](JobInfo::kept_until). `prune` gives zero.
    Prune(Duration),
}

/// What a store has to do for a [`JobChange`], if the record is still as it was read.
#[derive(Clone, PartialEq, Eq)]
pub struct JobWrite {
    /// The new record. If it is empty, the store deletes the record.
    pub text: String,
    /// For how long the store must keep it. The store need not remove it then: `prune` does.
    pub keep: Duration,
    /// The owner that must hold the lock. A store without tokens checks that in the same step. A fenced store need not, because the record
    /// refuses a smaller token.
    pub holder: Option<OwnerId>,
}

/// Without the text, which has whole owner ids.
impl fmt::Debug for JobWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobWrite").field("keep", &self.keep).finish_non_exhaustive()
    }
}

/// The result of a [`JobChange`].
#[non_exhaustive]
#[derive(Clone, Debug)]
pub struct JobChanged {
    /// The job after the change.
    pub job: JobInfo,
    /// How many runs were started, ended or forgotten, or how many records were pruned.
    pub count: usize,
}

impl JobChange {
    /// Computes the write, if one is needed, and the result that holds once it is made. Does no I/O.
    ///
    /// A repeated change is written again. The first write may be visible without being durable.
    ///
    /// # Errors
    ///
    /// The reason why the record does not allow the change. The store passes it on.
    pub fn apply(
        &self,
        name: &LockName,
        record: &JobRecord,
    ) -> Result<(Option<JobWrite>, JobChanged)> {
        let (mut job, is_damaged) = match (record.parse(name), self) {
            (Err(_), Self::Forget(Forget::All)) => (record.without_runs(name), true),
            (job, _) => (job?, false),
        };
        let (before, mut holder) = (job.runs.clone(), None);
        let count = match self {
            Self::Start(asked) => {
                holder = Some(asked.holder.owner);
                usize::from(start(&mut job, asked)?)
            }
            Self::End { owner, exit_code, took } => {
                end(&mut job, *owner, *exit_code, *took).map(|()| 1)?
            }
            Self::Forget(which) => {
                job.runs.extract_if(.., |run| which.covers(&run.occasion)).count()
            }
            Self::Prune(left) if job.is_expired(job.now() + *left) => {
                let write = JobWrite { text: String::new(), keep: Duration::ZERO, holder };
                return Ok((Some(write), JobChanged { job: record.without_runs(name), count: 1 }));
            }
            Self::Prune(_) => 0,
        };
        let write = (count > 0 || is_damaged || job.runs != before).then(|| {
            let keep = trim(&mut job);
            JobWrite { text: format::write(&job), keep, holder }
        });
        Ok((write, JobChanged { job, count }))
    }
}

/// True: the latest run is now the holder's.
fn start(job: &mut JobInfo, asked: &RunStart) -> Result<bool> {
    let RunHolder { owner, token, store_id, ref identity } = asked.holder;
    let is_own = |run: &RunInfo| run.whole_owner == Some(owner);
    match job.running().filter(|run| is_own(run) && run.token == token) {
        Some(run) if run.occasion == asked.occasion => return Ok(true),
        Some(run) => {
            return Err(job.invalid(&format!(
                "already runs for {} under this lease, and a lease has only one run",
                run.occasion
            )));
        }
        None => {}
    }
    if job.runs.iter().any(is_own) {
        return Err(has_had_its_run(job));
    }
    let tokens = job.runs.iter().filter(|run| run.store_id == store_id).filter_map(|run| run.token);
    if let Some(greater) = tokens.max().filter(|greatest| Some(*greatest) > token) {
        let why = format!(
            "a holder with a greater token, {greater}, has recorded a run. If the store was restored, follow its restore steps"
        );
        return Err(lost(job, &why));
    }
    if let Some(next) = asked.next_period.or(asked.occasion.period()) {
        job.check_none_after(next.max(job.now() + Occasion::AHEAD_MAX))?;
    }
    job.note_death();
    let attempt = match job.standing(&asked.occasion, asked.retries)? {
        Standing::New => 1,
        Standing::Repeatable(last) => last.attempt.saturating_add(1),
        Standing::Final(_) => return Ok(false),
    };
    let run = RunInfo {
        occasion: asked.occasion.clone(),
        next_period: asked.next_period,
        attempt,
        owner: owner.short(),
        token,
        store_id,
        identity: Identity { host: identity.host.as_deref().map(clipped), ..identity.clone() },
        started_at: job.now(),
        ended_at: None,
        state: RunState::Running,
        whole_owner: Some(owner),
    };
    job.runs.insert(0, run);
    job.schedule.clone_from(&asked.schedule);
    Ok(true)
}

fn end(job: &mut JobInfo, owner: OwnerId, exit_code: i32, took: Option<Duration>) -> Result<()> {
    let (now, result) = (job.now(), RunState::of_exit_code(exit_code));
    match job.runs.iter_mut().find(|run| run.whole_owner == Some(owner)) {
        Some(run) if run.state == RunState::Running => {
            let since = now.since(run.started_at);
            let took = took.map_or(since, |took| took.min(since + Occasion::AHEAD_MAX));
            (run.state, run.ended_at) = (result, Some(run.started_at + took));
            Ok(())
        }
        Some(run) if run.state == result => Ok(()),
        Some(run) => {
            let why = format!("this owner's run already counts as {}", run.state.as_str());
            Err(lost(job, &why))
        }
        None => Err(lost(job, "this owner has no run, or it was forgotten")),
    }
}

/// Drops the runs that are not remembered, and sets the end of the record. Returns the time until then.
fn trim(job: &mut JobInfo) -> Duration {
    let success = job.runs.iter().position(|run| run.state == RunState::Succeeded);
    let (mut keys, mut positions) = (HashSet::new(), 0..);
    job.runs.retain(|run| {
        let position = positions.next();
        let is_last_of_key = run
            .occasion
            .key()
            .is_some_and(|key| keys.len() < KEYS_MAX && keys.insert(key.to_owned()));
        is_last_of_key || position < Some(RUNS_MAX) || position == success
    });
    // Of all runs, so that one holder whose clock is years behind does not shorten it.
    let latest = job.runs.iter().map(|run| run.next_period.unwrap_or(run.started_at)).max();
    let now = job.now();
    let end = latest.map_or(now + KEPT_EMPTY, |latest| latest.max(now) + KEPT);
    job.schedule.take_if(|_| latest.is_none());
    job.kept_until.insert(end).since(now)
}

/// A locker checks the length of a label, but not that of a host.
fn clipped(text: &str) -> String {
    let fits = |(at, c): &(usize, char)| at + c.len_utf8() <= Identity::LABEL_MAX_BYTES;
    text.char_indices().take_while(fits).map(|(_, c)| c).collect()
}

pub(crate) fn has_had_its_run(job: &JobInfo) -> Error {
    lost(job, "this owner has had its run: use a new owner id for each request")
}

fn lost(job: &JobInfo, why: &str) -> Error {
    Error::new(ErrorKind::Lost, format!("nothing was recorded for `{}`: {why}", job.name))
}

pub(super) fn keeps_no_runs() -> Error {
    Error::new(ErrorKind::Invalid, "this store keeps no record of runs: it has only locks")
}
