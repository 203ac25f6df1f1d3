//! `POST /v1/once`: the library's steps for a job that runs once, with the server's own acquisition.
//!
//! The request waits for the lock in short slices, and reads the job's record after each. The server keeps nothing between two requests.

use std::time::Duration;

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use cerrojo::{
    Deadline, Error, ErrorKind, Identity, Instant, LockName, NextStep, Once, OnceSteps, Outcome,
    OwnerId, OwnerOrigin, RunInfo, Ttl, UtcTime, Wait,
    spi::{Request, RunHolder},
};

use super::{
    acquire::{Acquisition, NoGrant, hand_out},
    caller::Caller,
    jobs::{conceal, refusal},
    json::Json,
    lease,
};
use crate::{
    access::Right,
    protocol::{
        Kind, Problem,
        answers::{Grant, Terms},
        jobs::{Decision, OnceRequest, Undecided},
        values::{self, wrong},
    },
};

/// A slice is as long as the wait before it, within these bounds.
const SLICE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// Run a job once for its period or key
///
/// If the run is yours, the server has acquired the lock and recorded the run. Renew the lease while the job runs, and then send `finish`.
#[cfg_attr(test, utoipa::path(post, path = "/v1/once", request_body = OnceRequest,
    responses((status = 200, description = "The run is recorded: as yours, or as another client's.", body = Decision),
        (status = 202, description = "Not yet: repeat the request at once, with `since`.", body = Undecided))))]
pub(super) async fn once(
    caller: Caller,
    Json(fields): Json<OnceRequest>,
) -> Result<Response, Problem> {
    let candidate = Candidate::new(caller.clone(), fields)?;
    let mut step = candidate.steps.check().await;
    for slices in 0_u64.. {
        let wait = match step.map_err(|error| refusal(&caller, &candidate.name, error))? {
            NextStep::Skip(run) => return Ok(candidate.decision(*run, None)),
            NextStep::Acquire(_) if slices > 0 && candidate.answer_by.is_over() => break,
            NextStep::Acquire(wait) => wait,
        };
        let taken = match candidate.acquire(wait).await {
            Ok(terms) => return caller.finish(|_| candidate.start(terms)).await,
            Err(problem) if problem.is_taken() => {
                Error::new(ErrorKind::Contended, problem.detail())
            }
            Err(problem) => return Err(problem),
        };
        step = candidate.steps.check_after(taken).await;
    }
    let (name, since) = (candidate.name.to_string(), candidate.since.to_string());
    Ok((StatusCode::ACCEPTED, Json(Undecided { name, since })).into_response())
}

/// A request that is checked.
struct Candidate {
    caller: Caller,
    name: LockName,
    steps: OnceSteps,
    ttl: Ttl,
    owner: Option<OwnerId>,
    identity: Identity,
    since: UtcTime,
    answer_by: Wait,
}

impl Candidate {
    fn new(caller: Caller, fields: OnceRequest) -> Result<Self, Problem> {
        let (name, once) = (caller.lock(Right::Acquire, &fields.name)?, rule(&fields)?);
        let (now, ttl) = (UtcTime::now(), values::ttl(fields.ttl.as_ref())?);
        let since = values::parsed("since", fields.since.as_deref())?.unwrap_or(now);
        let (owner, waited) = (values::parsed("owner", fields.owner.as_deref())?, now.since(since));
        let retries = values::count("retries", fields.retries.as_ref())?.unwrap_or(0);
        let mut request =
            caller.state.store.locker().once(&name, &once).as_of(since).retries(retries);
        if let Some(wait) = &fields.wait {
            request = request.wait(match values::duration("wait", wait)? {
                Duration::ZERO => Wait::No,
                wait => wait.saturating_sub(waited).into(),
            });
        }
        let within = fields.answer_within.as_ref().map(values::answer_within).transpose()?;
        let steps = request.steps()?.for_client(owner, waited);
        values::check_not_ahead("since", steps.occasion())?;
        Ok(Self {
            steps,
            identity: caller.identity(fields.host, fields.pid.as_ref(), fields.label)?,
            answer_by: within.map_or(Wait::Forever, Wait::from),
            caller,
            name,
            ttl,
            owner,
            since,
        })
    }

    /// Asks for the lock for one slice of `wait`.
    async fn acquire(&self, wait: Wait) -> Result<Terms, Problem> {
        let slice = Instant::now() + UtcTime::now().since(self.since).clamp(SLICE.0, SLICE.1);
        let end = [wait, self.answer_by].into_iter().fold(slice, |end, limit| match limit {
            Wait::No => Instant::now(),
            Wait::Until(deadline) => end.min(deadline.instant()),
            Wait::Forever => end,
        });
        let request =
            Request::new(self.name.clone(), self.ttl).with_identity(self.identity.clone());
        let request = request.with_wait(Deadline::at(end));
        let (request, origin) = match self.owner {
            Some(owner) => (request.with_owner(owner), OwnerOrigin::Named),
            None => (request, OwnerOrigin::New),
        };
        let caller = self.caller.clone();
        let acquisition = Acquisition::of(caller.clone(), request, origin).await?;
        let answer = acquisition
            .start(|acquired, answer| hand_out(caller, acquired, answer, |_, terms| terms));
        answer.await.map_err(|no_grant| match no_grant {
            NoGrant::Refused(problem) => problem,
            NoGrant::NotYet(_) => {
                Problem::new(Kind::Contended, format!("`{}` is taken", self.name))
            }
        })
    }

    async fn start(self, terms: Terms) -> Result<Response, Problem> {
        let Terms { owner, token, store_id, .. } = terms;
        let (state, identity) = (&self.caller.state, self.identity.clone());
        let started = self.steps.start(RunHolder { owner, token, store_id, identity }).await;
        state.job_meters.invalidate();
        let answer = match started.map_err(|error| refusal(&self.caller, &self.name, error)) {
            Ok(Outcome::Ran(run)) => {
                let grant = Grant::new(&self.name, &terms, self.caller.report.received);
                return Ok(self.decision(run.info().clone(), Some(grant)));
            }
            Ok(Outcome::RunByAnother(run)) => Ok(self.decision(*run, None)),
            // The period may still be free, so the client should repeat its request.
            Err(problem) if problem.kind() == Kind::Lost && Instant::now() >= terms.valid_until => {
                let detail = "the store was so slow that the lease ended before the run was recorded: try again, or give a longer `ttl`";
                return Err(Problem::new(Kind::Unavailable, detail));
            }
            // Another copy of this request may have got the run, or may still get it.
            Err(problem)
                if self.owner.is_some()
                    && !matches!(problem.kind(), Kind::Contended | Kind::Lost) =>
            {
                return Err(problem);
            }
            Err(problem) => Err(problem),
        };
        // If this fails, the TTL frees the lock.
        drop(lease::end(state, (&self.name, owner), None).await);
        answer
    }

    fn decision(&self, mut run: RunInfo, grant: Option<Grant>) -> Response {
        if grant.is_none() {
            self.caller.report.set_success("skipped");
        }
        conceal(&self.caller, &self.name, [&mut run]);
        let (name, yours) = (self.name.to_string(), grant.is_some());
        Json(Decision { name, yours, run: (&run).into(), grant }).into_response()
    }
}

/// The zone is never the server's own: the servers behind one address may have different ones.
fn rule(fields: &OnceRequest) -> Result<Once, Problem> {
    let (field, once) = match (&fields.at, &fields.per, &fields.key, fields.zone.as_deref()) {
        (Some(cron), None, None, zone) => match (Once::at_in(cron, "UTC"), zone) {
            (Ok(_), Some(zone)) => ("zone", Once::at_in(cron, zone)),
            (in_utc, _) => ("at", in_utc),
        },
        (None, Some(interval), None, None) => {
            ("per", Once::per(values::duration("per", interval)?))
        }
        (None, None, Some(key), None) => ("key", Once::for_key(key)),
        (None, _, _, Some(_)) => return Err(wrong("zone", "it needs `at`")),
        _ => return Err(Problem::new(Kind::Invalid, "give exactly one of `at`, `per` and `key`")),
    };
    once.map_err(|why| wrong(field, why))
}
