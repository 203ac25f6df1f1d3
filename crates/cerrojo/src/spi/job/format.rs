//! The JSON of a job's record. The lock server's reports have the same fields, with only eight digits of each owner id.
//!
//! ```json
//! {"v":1,"schedule":"every 1h","kept_until":"2028-02-06T03:00:00Z","runs":[
//!   {"period":"2027-01-02T02:00:00Z","next_period":"2027-01-02T03:00:00Z","attempt":1,"owner":"5f0c…","token":"7","store_id":"0a1b…",
//!    "host":"app-1","pid":41,"started_at":"2027-01-02T02:00:00.120Z","ended_at":"2027-01-02T02:00:09Z","state":"failed","exit_code":3}]}
//! ```
//!
//! A run for a key has `key` instead of the two periods. A write drops the fields that it does not know.

use serde::{Deserialize, Serialize};

use crate::{
    Identity, JobInfo, LockName, Occasion, OwnerId, RunInfo, RunState, StoreId, UtcTime,
    values::text::Text,
};

const FORMAT: u32 = 1;

#[derive(Deserialize)]
struct Head {
    v: u32,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Job {
    #[serde(default)]
    v: u32,
    schedule: Option<String>,
    kept_until: Option<Text<UtcTime>>,
    runs: Vec<Run>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Run {
    #[serde(skip_serializing_if = "Option::is_none")]
    period: Option<Text<UtcTime>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_period: Option<Text<UtcTime>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    attempt: u32,
    owner: String,
    token: Option<Text<u64>>,
    store_id: Option<Text<StoreId>>,
    host: Option<String>,
    pid: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    label: Option<String>,
    started_at: Text<UtcTime>,
    ended_at: Option<Text<UtcTime>>,
    state: String,
    exit_code: Option<i32>,
}

pub(super) fn read(
    text: &str,
    name: &LockName,
    store_time: Option<UtcTime>,
) -> Result<JobInfo, String> {
    // The parser's message may quote an owner id.
    let damaged = |error: serde_json::Error| {
        format!("it is damaged in line {}, column {}", error.line(), error.column())
    };
    let text = text.trim_start_matches('\u{feff}');
    match serde_json::from_str(text).map_err(damaged)? {
        Head { v: FORMAT } => {
            serde_json::from_str::<Job>(text).map_err(damaged)?.info(name, store_time)
        }
        Head { v } => Err(format!("it has format {v}, which needs a newer Cerrojo")),
    }
}

pub(super) fn write(job: &JobInfo) -> String {
    let (schedule, runs) = (job.schedule.clone(), job.runs.iter().map(Run::of).collect());
    let job = Job { v: FORMAT, schedule, kept_until: job.kept_until.map(Text), runs };
    serde_json::to_string(&job)
        .unwrap_or_else(|_| unreachable!("texts and numbers always make JSON"))
}

impl Job {
    pub(crate) fn info(
        self,
        name: &LockName,
        store_time: Option<UtcTime>,
    ) -> Result<JobInfo, String> {
        Ok(JobInfo {
            name: name.clone(),
            runs: self.runs.into_iter().map(Run::info).collect::<Result<_, _>>()?,
            schedule: self.schedule,
            kept_until: self.kept_until.map(|time| time.0),
            store_time,
        })
    }
}

impl Run {
    fn of(run: &RunInfo) -> Self {
        let Identity { host, pid, label } = run.identity.clone();
        Self {
            period: run.occasion.period().map(Text),
            next_period: run.next_period.map(Text),
            key: run.occasion.key().map(str::to_owned),
            attempt: run.attempt,
            owner: run.whole_owner.map_or_else(|| run.owner.clone(), |owner| owner.to_hex()),
            token: run.token.map(Text),
            store_id: run.store_id.map(Text),
            host,
            pid,
            label,
            started_at: Text(run.started_at),
            ended_at: run.ended_at.map(Text),
            state: run.state.as_str().to_owned(),
            exit_code: run.state.exit_code(),
        }
    }

    fn info(self) -> Result<RunInfo, String> {
        let occasion = match (self.period, self.key) {
            (Some(Text(period)), None) => Occasion::Period(period),
            (None, Some(key)) => Occasion::Key(key),
            _ => return Err("a run must have either a period or a key".to_owned()),
        };
        let states = [RunState::Running, RunState::Died].into_iter();
        let mut states = states.chain(self.exit_code.map(RunState::of_exit_code));
        let state = states.find(|state| state.as_str() == self.state);
        let whole_owner = self.owner.parse::<OwnerId>().ok();
        Ok(RunInfo {
            occasion,
            next_period: self.next_period.map(|time| time.0),
            attempt: self.attempt,
            owner: whole_owner.map_or(self.owner, |owner| owner.short()),
            token: self.token.map(|token| token.0),
            store_id: self.store_id.map(|id| id.0),
            identity: Identity { host: self.host, pid: self.pid, label: self.label },
            started_at: self.started_at.0,
            ended_at: self.ended_at.map(|time| time.0),
            state: state.ok_or("the state of a run is unknown, or does not match its exit code")?,
            whole_owner,
        })
    }
}
