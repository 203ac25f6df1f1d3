//! The requests that read or change the record of a job: `job`, `jobs`, `start`, `finish` and `forget`.

use cerrojo::{
    Error, ErrorKind, Forget, Identity, JobInfo, LockName, Occasion, Once, OwnerId, RunInfo,
    UtcTime,
    spi::{JobChange, RunHolder, RunStart, not_held},
};

use super::{
    caller::Caller,
    inspect::{page, unread},
    json::{Json, Query},
    lease,
};
use crate::{
    access::Right,
    protocol::{
        Kind, Problem,
        jobs::{ChangedJob, FinishRequest, ForgetRequest, Job, JobQuery, Jobs, StartRequest},
        requests::ListQuery,
        values::{self, wrong},
    },
};

/// The longest `schedule`: a cron expression, and the name of a zone.
pub(super) const SCHEDULE_BYTES_MAX: usize = 2 * Once::TEXT_MAX_BYTES;

/// Show the runs of a job
///
/// It needs the right `look` or `acquire`.
#[cfg_attr(test, utoipa::path(get, path = "/v1/job", params(JobQuery),
    responses((status = 200, description = "The job, which may have no runs.", body = Job))))]
pub(super) async fn job(
    caller: Caller,
    Query(query): Query<JobQuery>,
) -> Result<Json<Job>, Problem> {
    let right = caller.client.check_right(Right::Acquire).map_or(Right::Look, |()| Right::Acquire);
    let name = caller.lock(right, &query.name)?;
    let locker = caller.state.store.locker();
    let job = match query.as_stored {
        Some(true) => locker.job_as_stored(&name).await,
        _ => locker.job(&name).await,
    };
    Ok(Json(shown(&caller, job.map_err(unread)?)))
}

/// List the jobs, by name
///
/// It has only the names that the client may use.
#[cfg_attr(test, utoipa::path(get, path = "/v1/jobs", params(ListQuery),
    responses((status = 200, description = "One page.", body = Jobs))))]
pub(super) async fn jobs(
    caller: Caller,
    Query(query): Query<ListQuery>,
) -> Result<Json<Jobs>, Problem> {
    let (jobs, last) = page(&caller, query).await?;
    let next = last.map(|last| last.to_string());
    Ok(Json(Jobs { jobs: jobs.iter().map(Job::summary).collect(), next }))
}

/// Record a run under a lock that you hold
///
/// For a client that computes its period, and acquires and releases, by itself. Run the job only if `count` is 1.
#[cfg_attr(test, utoipa::path(post, path = "/v1/start", request_body = StartRequest,
    responses((status = 200, description = "The period or key has a run: yours, or another client's.", body = ChangedJob))))]
pub(super) async fn start(
    caller: Caller,
    Json(fields): Json<StartRequest>,
) -> Result<Json<ChangedJob>, Problem> {
    let (name, owner) = lease::named(&caller, &fields.name, &fields.owner)?;
    let occasion = match (values::parsed("period", fields.period.as_deref())?, &fields.key) {
        (Some(period), None) => Occasion::Period(period),
        (None, Some(key)) => {
            Once::for_key(key).map_err(|why| wrong("key", why))?.occasion_at(UtcTime::now())?
        }
        _ => return Err(Problem::new(Kind::Invalid, "give either `period` or `key`")),
    };
    values::check_not_ahead("period", &occasion)?;
    if fields.schedule.as_ref().is_some_and(|text| text.len() > SCHEDULE_BYTES_MAX) {
        return Err(wrong("schedule", format!("it has at most {SCHEDULE_BYTES_MAX} bytes")));
    }
    let next_period = values::parsed("next_period", fields.next_period.as_deref())?;
    if next_period.is_some_and(|next| occasion.period().is_none_or(|period| next <= period)) {
        return Err(wrong("next_period", "it must be after `period`"));
    }
    let start = RunStart {
        occasion,
        next_period,
        schedule: fields.schedule,
        retries: values::count("retries", fields.retries.as_ref())?.unwrap_or(0),
        holder: RunHolder {
            owner,
            store_id: values::parsed("store_id", fields.store_id.as_deref())?,
            identity: caller.identity(fields.host, fields.pid.as_ref(), fields.label)?,
            token: token_of(&caller, &name, owner).await?,
        },
    };
    caller
        .finish(async move |caller| change(&caller, &name, JobChange::Start(start.into())).await)
        .await
}

/// The token of the owner's exclusive lease. An approximate store has none, and checks the owner as it writes.
async fn token_of(
    caller: &Caller,
    name: &LockName,
    owner: OwnerId,
) -> Result<Option<u64>, Problem> {
    let locker = caller.state.store.locker();
    if !locker.is_fenced() {
        return Ok(None);
    }
    let holder = locker.holder(name).await.map_err(unread)?;
    let own = holder.filter(|holder| holder.owner == owner.short() && holder.share.is_exclusive());
    Ok(own.ok_or_else(|| not_held(name))?.token)
}

/// Record the result of your run, and release its lock
///
/// It may be repeated. If the release fails, the TTL frees the lock.
#[cfg_attr(test, utoipa::path(post, path = "/v1/finish", request_body = FinishRequest,
    responses((status = 200, description = "The result is recorded.", body = ChangedJob))))]
pub(super) async fn finish(
    caller: Caller,
    Json(fields): Json<FinishRequest>,
) -> Result<Json<ChangedJob>, Problem> {
    let (name, owner) = lease::named(&caller, &fields.name, &fields.owner)?;
    let took = fields.took.map(|took| values::duration("took", &took)).transpose()?;
    let end = JobChange::End { owner, exit_code: values::exit_code(&fields.exit_code)?, took };
    let work = async move |caller: Caller| {
        let changed = change(&caller, &name, end).await;
        // While the result may still be recorded, no other client must find the run dead.
        let is_settled = changed.as_ref().err().is_none_or(|problem| problem.kind() == Kind::Lost);
        if is_settled && fields.release != Some(false) {
            drop(lease::end(&caller.state, (&name, owner), None).await);
        }
        changed
    };
    caller.finish(work).await
}

/// Remove runs from the record of a job
///
/// Their periods or keys can then run again. It needs the right `break`.
#[cfg_attr(test, utoipa::path(post, path = "/v1/forget", request_body = ForgetRequest,
    responses((status = 200, description = "The record has no such run any more.", body = ChangedJob))))]
pub(super) async fn forget(
    caller: Caller,
    Json(fields): Json<ForgetRequest>,
) -> Result<Json<ChangedJob>, Problem> {
    let name = caller.lock(Right::Break, &fields.name)?;
    let which = match (fields.all, values::parsed("from", fields.from.as_deref())?, fields.key) {
        (Some(true), None, None) => Forget::All,
        (None, Some(period), None) => Forget::From(period),
        (None, None, Some(key)) => {
            Once::for_key(&key).map(|_| Forget::Key(key)).map_err(|why| wrong("key", why))?
        }
        _ => {
            return Err(Problem::new(
                Kind::Invalid,
                "give exactly one of `\"all\": true`, `from` and `key`",
            ));
        }
    };
    caller.finish(async move |caller| change(&caller, &name, JobChange::Forget(which)).await).await
}

async fn change(
    caller: &Caller,
    name: &LockName,
    change: JobChange,
) -> Result<Json<ChangedJob>, Problem> {
    let changed = caller.state.store.locker().change_job(name, &change).await;
    caller.state.job_meters.invalidate();
    let changed = changed.map_err(|error| refusal(caller, name, error))?;
    Ok(Json(ChangedJob { count: changed.count, job: shown(caller, changed.job) }))
}

fn shown(caller: &Caller, mut job: JobInfo) -> Job {
    conceal(caller, &job.name, &mut job.runs);
    Job::whole(&job)
}

/// Only a client that may look learns who has run a job.
pub(super) fn conceal<'a>(
    caller: &Caller,
    name: &LockName,
    runs: impl IntoIterator<Item = &'a mut RunInfo>,
) {
    if !caller.client.may(Right::Look, name.as_str()) {
        runs.into_iter().for_each(|run| run.identity = Identity::default());
    }
}

/// Only a client that may look learns who is in the way.
pub(super) fn refusal(caller: &Caller, name: &LockName, error: Error) -> Problem {
    match error.kind() == ErrorKind::Contended && !caller.client.may(Right::Look, name.as_str()) {
        true => error.with_holder(None).into(),
        false => error.into(),
    }
}
