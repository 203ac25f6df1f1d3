//! The fields of the requests and answers about jobs. Times are in UTC, as in RFC 3339.

use cerrojo::{JobInfo, RunInfo};
use serde::{Deserialize, Serialize};
use serde_json::Number;

use super::{answers::Grant, values::Length};

/// It has exactly one of `at`, `per` and `key`.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct OnceRequest {
    pub(crate) name: String,
    /// Run once for each time of this crontab expression.
    pub(crate) at: Option<String>,
    /// The time zone of `at`, such as `Europe/Madrid`. Default: `UTC`.
    pub(crate) zone: Option<String>,
    /// Run once in each interval of this length, counted from the Unix epoch: 100 ms to 3,660 days.
    pub(crate) per: Option<Length>,
    /// Run unless a run for this key has succeeded.
    pub(crate) key: Option<String>,
    /// Stand by, and take over from a run of this period that fails or dies, so many times at most. Default: 0.
    #[cfg_attr(test, schema(value_type = Option<u64>, maximum = 4_294_967_295_u32))]
    pub(crate) retries: Option<Number>,
    /// How long to wait for the lock and for another client's result, counted from `since`. Default: no limit for a key. A period waits only for
    /// the holder to record its run, for up to 10 s.
    pub(crate) wait: Option<Length>,
    /// Answer with 202 after about this time, which counts as 3 s at most. Default: no limit.
    pub(crate) answer_within: Option<Length>,
    /// The `since` of the last 202. It fixes the period. Default: now, by the server's clock.
    pub(crate) since: Option<String>,
    /// The length of the lease, from 10 ms to 24 h. Default: 30 s.
    pub(crate) ttl: Option<Length>,
    /// A new random id of yours, which makes a retry find the same run. Without it, a lost answer leaves a run that dies.
    pub(crate) owner: Option<String>,
    /// Shown to other clients. Default: the client's address.
    pub(crate) host: Option<String>,
    /// Shown to other clients.
    #[cfg_attr(test, schema(value_type = Option<u64>, maximum = 4_294_967_295_u32))]
    pub(crate) pid: Option<Number>,
    /// Shown to other clients.
    pub(crate) label: Option<String>,
}

/// It has either `period` or `key`.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct StartRequest {
    pub(crate) name: String,
    /// The owner id of the grant.
    pub(crate) owner: String,
    /// The `store_id` of the grant. Only tokens of one store are compared.
    pub(crate) store_id: Option<String>,
    /// The scheduled time.
    pub(crate) period: Option<String>,
    /// The scheduled time after `period`, for the alarm on a missed run.
    pub(crate) next_period: Option<String>,
    /// The schedule, for people.
    pub(crate) schedule: Option<String>,
    pub(crate) key: Option<String>,
    /// How many runs may follow the first one of this period. Default: 0.
    #[cfg_attr(test, schema(value_type = Option<u64>, maximum = 4_294_967_295_u32))]
    pub(crate) retries: Option<Number>,
    /// Who runs the job. Default: the client's address.
    pub(crate) host: Option<String>,
    #[cfg_attr(test, schema(value_type = Option<u64>, maximum = 4_294_967_295_u32))]
    pub(crate) pid: Option<Number>,
    pub(crate) label: Option<String>,
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct FinishRequest {
    pub(crate) name: String,
    /// The owner id of the grant.
    pub(crate) owner: String,
    /// 0 for a success.
    #[cfg_attr(test, schema(value_type = i32))]
    pub(crate) exit_code: Number,
    /// How long the job took. Default: until now.
    pub(crate) took: Option<Length>,
    /// Whether to release the lock too. Default: true.
    pub(crate) release: Option<bool>,
}

/// It has exactly one of `all`, `from` and `key`.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct ForgetRequest {
    pub(crate) name: String,
    /// `true` forgets all runs.
    pub(crate) all: Option<bool>,
    /// Forget this period and all later ones.
    pub(crate) from: Option<String>,
    /// Forget this key.
    pub(crate) key: Option<String>,
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub(crate) struct JobQuery {
    pub(crate) name: String,
    /// Do not check that a run without a result still has its lease. Default: false.
    pub(crate) as_stored: Option<bool>,
}

/// Who has the run.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Decision {
    pub(crate) name: String,
    /// True: run the job, renew the `grant` meanwhile, and send `finish`. False: another client has the run.
    pub(crate) yours: bool,
    pub(crate) run: Run,
    pub(crate) grant: Option<Grant>,
}

/// No decision so far. Repeat the request at once, at any server, with this `since`.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Undecided {
    pub(crate) name: String,
    pub(crate) since: String,
}

/// One attempt at a period or key. Without the right `look`, `host`, `pid` and `label` are null.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Run {
    period: Option<String>,
    next_period: Option<String>,
    key: Option<String>,
    /// Counts the runs of one period or key, from 1.
    #[cfg_attr(test, schema(format = Int64))]
    attempt: u32,
    /// `running`, `succeeded`, `failed`, or `died`: its lease ended without a result, perhaps before the job started.
    state: &'static str,
    exit_code: Option<i32>,
    started_at: String,
    ended_at: Option<String>,
    /// The first eight digits of the owner id.
    owner: String,
    token: Option<String>,
    store_id: Option<String>,
    host: Option<String>,
    #[cfg_attr(test, schema(format = Int64))]
    pid: Option<u32>,
    label: Option<String>,
}

impl From<&RunInfo> for Run {
    fn from(run: &RunInfo) -> Self {
        Self {
            period: run.occasion.period().map(|time| time.to_string()),
            next_period: run.next_period.map(|time| time.to_string()),
            key: run.occasion.key().map(str::to_owned),
            attempt: run.attempt,
            state: run.state.as_str(),
            exit_code: run.state.exit_code(),
            started_at: run.started_at.to_string(),
            ended_at: run.ended_at.map(|time| time.to_string()),
            owner: run.owner.clone(),
            token: run.token.map(|token| token.to_string()),
            store_id: run.store_id.map(|id| id.to_string()),
            host: run.identity.host.clone(),
            pid: run.identity.pid,
            label: run.identity.label.clone(),
        }
    }
}

/// What the store remembers of a job.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Job {
    name: String,
    /// The schedule of the last run, for people.
    schedule: Option<String>,
    /// When `prune` may remove the record.
    kept_until: Option<String>,
    /// Null if the store has not told its time.
    store_time: Option<String>,
    last_run: Option<Run>,
    last_success: Option<Run>,
    /// All remembered runs, the latest first. A list of jobs leaves them out.
    #[serde(skip_serializing_if = "Option::is_none")]
    runs: Option<Vec<Run>>,
}

impl Job {
    pub(crate) fn summary(job: &JobInfo) -> Self {
        Self {
            name: job.name.to_string(),
            schedule: job.schedule.clone(),
            kept_until: job.kept_until.map(|time| time.to_string()),
            store_time: job.store_time.map(|time| time.to_string()),
            last_run: job.runs.first().map(Run::from),
            last_success: job.last_success().map(Run::from),
            runs: None,
        }
    }

    pub(crate) fn whole(job: &JobInfo) -> Self {
        Self { runs: Some(job.runs.iter().map(Run::from).collect()), ..Self::summary(job) }
    }
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Jobs {
    pub(crate) jobs: Vec<Job>,
    /// Pass it as `after` for the next page. Null on the last page.
    pub(crate) next: Option<String>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct ChangedJob {
    /// How many runs were started, finished or forgotten.
    pub(crate) count: usize,
    pub(crate) job: Job,
}
