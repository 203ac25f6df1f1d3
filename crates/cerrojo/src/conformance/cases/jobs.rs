//! Jobs that run once for a period or a key.

pub(super) mod records;

use std::time::Duration;

use futures_util::future::try_join_all;

use crate::{
    Break, Error, ErrorKind, Forget, Guard, Locker, Once, OnceRequest, OnceSteps, Outcome, Result,
    RunInfo, RunState, StartedRun, Token, UtcTime, Wait,
    conformance::{
        checks::{Failure, PATIENCE, Verdict, check, eventually, soon},
        faulty::{Call, Fault, Faults},
        harness::Harness,
        site::{Site, granted, job},
    },
    spi::{Backend, Lease, Request, RunHolder},
};

/// An interval so long that no case sees a period end.
const DECADE: Duration = Duration::from_secs(3_650 * 86_400);
const FAILURE: Result<(), ()> = Err(());

type RequestOf<B> = OnceRequest<Guard<<<B as Backend>::Lease as Lease>::Token>>;

/// A request for the period that is so many before the present one.
fn period<B: Backend>(locker: &Locker<B>, ago: u32) -> Result<RequestOf<B>> {
    Ok(locker.once("job", &Once::per(DECADE)?).as_of(UtcTime::now() - ago * DECADE))
}

fn key<B: Backend>(locker: &Locker<B>, key: &str) -> Result<RequestOf<B>> {
    Ok(locker.once("job", &Once::for_key(key)?))
}

/// Runs a job with this result, and returns its attempt.
async fn attempt<T: Token>(
    request: OnceRequest<Guard<T>>,
    result: Result<(), ()>,
) -> Result<Outcome<u32>> {
    let work = async |_: &_, run: &RunInfo| result.map(|()| run.attempt).map_err(|()| run.attempt);
    Ok(match Box::pin(request.run(work)).await? {
        Outcome::Ran(Ok(attempt) | Err(attempt)) => Outcome::Ran(attempt),
        Outcome::RunByAnother(run) => Outcome::RunByAnother(run),
    })
}

#[track_caller]
fn ran(outcome: Result<Outcome<u32>>, attempt: u32) -> Verdict {
    let outcome = outcome?;
    check!(outcome == Outcome::Ran(attempt), "expected to run attempt {attempt}: {outcome:?}");
    Ok(())
}

#[track_caller]
fn skipped(outcome: Result<Outcome<u32>>, state: RunState) -> Verdict {
    match outcome? {
        Outcome::RunByAnother(run) if run.state == state => Ok(()),
        other => Err(Failure::new(format!("expected another's run that is {state}: {other:?}"))),
    }
}

#[track_caller]
fn failed<T: std::fmt::Debug>(outcome: Result<T>, kind: ErrorKind, said: &str) -> Verdict {
    let is_expected = |error: &Error| error.kind() == kind && error.to_string().contains(said);
    match outcome {
        Err(error) if is_expected(&error) => Ok(()),
        other => Err(Failure::new(format!("expected {kind:?} with {said:?}: {other:?}"))),
    }
}

/// A holder of the job's lock, whose steps a case takes one by one.
struct Runner<H: Harness> {
    lease: <H::Backend as Backend>::Lease,
    steps: OnceSteps,
    run: Option<StartedRun>,
    _backend: H::Backend,
}

impl<H: Harness> Runner<H> {
    async fn holding(site: &Site<H>, request: RequestOf<H::Backend>) -> Result<Self, Failure> {
        let backend = site.backend().await?;
        let lock = Request::new(job()?, site.long_ttl()).with_wait(PATIENCE);
        let lease = granted(&backend, &lock).await?;
        Ok(Self { lease, steps: request.steps()?, run: None, _backend: backend })
    }

    async fn started(site: &Site<H>, request: RequestOf<H::Backend>) -> Result<Self, Failure> {
        let mut runner = Self::holding(site, request).await?;
        runner.start().await?;
        check!(runner.run.is_some(), "the run was not due");
        Ok(runner)
    }

    async fn start(&mut self) -> Result<()> {
        if let Outcome::Ran(run) = self.steps.start(holder_of(&self.lease)).await? {
            self.run = Some(run);
        }
        Ok(())
    }

    /// Without an exit code, the run dies.
    async fn end(mut self, exit_code: Option<i32>) -> Result<()> {
        if let Some((run, exit_code)) = self.run.as_ref().zip(exit_code) {
            self.steps.end(run, exit_code).await?;
        }
        self.lease.release().await
    }

    /// Ends the run once the request of the locker with these faults waits for it, and returns that request's outcome.
    async fn end_before<T>(
        self,
        exit_code: Option<i32>,
        faults: &Faults,
        request: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        let before = faults.count(Call::Acquire);
        let end = async {
            eventually("a waiter", || faults.count(Call::Acquire) > before).await?;
            Ok(self.end(exit_code).await?)
        };
        Ok(tokio::try_join!(soon("the waiter's answer", request), end)?.0)
    }
}

fn holder_of<L: Lease>(lease: &L) -> RunHolder {
    let (token, store_id) = (L::Token::number(&lease.grant()), L::Token::store(&lease.grant()));
    RunHolder { owner: lease.owner(), token, store_id, identity: Default::default() }
}

// Proves: once-per-period
pub(super) async fn jobs_of_five_clients_at_once_run_once_in_each_period<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let lockers = try_join_all((0..5).map(|_| site.locker())).await?;
    for ago in [1, 0] {
        let ask =
            |locker| async move { attempt(period(locker, ago)?.wait(2 * PATIENCE), Ok(())).await };
        let mut outcomes = try_join_all(lockers.iter().map(ask)).await?;
        outcomes.retain(|outcome| *outcome != Outcome::Ran(1));
        check!(outcomes.len() == 4, "{} of 5 clients ran", 5 - outcomes.len());
        outcomes.into_iter().try_for_each(|outcome| skipped(Ok(outcome), RunState::Succeeded))?;
    }
    Ok(())
}

// Proves: once-per-period
pub(super) async fn jobs_that_run_fail_or_die_are_skipped_with_one_read<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (first, (late, faults)) = (site.locker().await?, site.faulty().await?);
    ran(attempt(period(&first, 1)?, FAILURE).await, 1)?;
    skipped(attempt(period(&late, 1)?, Ok(())).await, RunState::Failed(1))?;
    let runner = Runner::started(&site, period(&first, 0)?).await?;
    for (runner, state) in [(None, RunState::Running), (Some(runner), RunState::Died)] {
        try_join_all(runner.map(|runner| runner.end(None))).await?;
        skipped(attempt(period(&late, 0)?, Ok(())).await, RunState::Running)?;
        let runs = first.job("job").await?.runs;
        check!(runs.iter().map(|run| run.state).eq([state, RunState::Failed(1)]), "{runs:?}");
    }
    let calls = faults.calls();
    check!(calls.iter().map(|(call, _)| *call).eq([Call::ReadJob; 3]), "{calls:?}");
    Ok(())
}

// Proves: once-per-period
pub(super) async fn jobs_with_retries_are_taken_over_that_often_and_only_in_their_period<
    H: Harness,
>(
    site: Site<H>,
) -> Verdict {
    let (first, (standby, faults)) = (site.locker().await?, site.faulty().await?);
    ran(attempt(period(&first, 1)?, FAILURE).await, 1)?;
    skipped(attempt(period(&standby, 1)?.retries(2), Ok(())).await, RunState::Failed(1))?;
    let runner = Runner::started(&site, period(&first, 0)?).await?;
    let retry = attempt(period(&standby, 0)?.retries(2), FAILURE);
    ran(runner.end_before(None, &faults, retry).await?, 2)?;
    ran(attempt(period(&standby, 0)?.retries(2), FAILURE).await, 3)?;
    skipped(attempt(period(&standby, 0)?.retries(2), Ok(())).await, RunState::Failed(1))
}

pub(super) async fn jobs_that_are_awaited_tell_how_they_ended<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (first, (waiter, faults)) = (site.locker().await?, site.faulty().await?);
    for (ago, state) in [(1, RunState::Failed(3)), (0, RunState::Died)] {
        let runner = Runner::started(&site, period(&first, ago)?).await?;
        let brief = attempt(period(&waiter, ago)?.wait(Duration::from_millis(50)), Ok(()));
        failed(brief.await, ErrorKind::Contended, "has not ended")?;
        let patient = attempt(period(&waiter, ago)?.wait(Wait::Forever), Ok(()));
        skipped(runner.end_before(state.exit_code(), &faults, patient).await?, state)?;
    }
    Ok(())
}

// Proves: once-per-key
pub(super) async fn jobs_with_a_key_are_repeated_until_one_succeeds<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (first, (waiter, faults)) = (site.locker().await?, site.faulty().await?);
    let runner = Runner::started(&site, key(&first, "v2")?).await?;
    ran(runner.end_before(None, &faults, attempt(key(&waiter, "v2")?, FAILURE)).await?, 2)?;
    let runner = Runner::started(&site, key(&first, "v2")?).await?;
    let waiting = attempt(key(&waiter, "v2")?, Ok(()));
    skipped(runner.end_before(Some(0), &faults, waiting).await?, RunState::Succeeded)?;
    // An old instance neither repeats its key, nor waits for the run of another.
    let _runner = Runner::started(&site, key(&first, "v1 \"é\" \\")?).await?;
    skipped(attempt(key(&waiter, "v2")?, Ok(())).await, RunState::Succeeded)?;
    failed(attempt(period(&waiter, 0)?, Ok(())).await, ErrorKind::Invalid, "has runs for keys")
}

// Proves: recorded-skip
pub(super) async fn jobs_without_a_recorded_run_are_never_skipped<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (first, (other, faults)) = (site.locker().await?, site.faulty().await?);
    let mut runner = Runner::holding(&site, period(&first, 1)?).await?;
    let brief = attempt(period(&other, 1)?.wait(Duration::from_millis(50)), Ok(()));
    failed(brief.await, ErrorKind::Contended, "has recorded no run")?;
    let before = faults.count(Call::Acquire);
    let late_start = async {
        eventually("a waiter", || faults.count(Call::Acquire) > before).await?;
        Ok(runner.start().await?)
    };
    let waiting = soon("the skip", attempt(period(&other, 1)?, Ok(())));
    skipped(tokio::try_join!(waiting, late_start)?.0, RunState::Running)?;
    failed(attempt(period(&other, 0)?, Ok(())).await, ErrorKind::Contended, "has not ended")?;
    failed(attempt(period(&other, 2)?, Ok(())).await, ErrorKind::Contended, "a later period")?;
    faults.keep(Call::ReadJob, Fault::Fails);
    failed(attempt(period(&other, 1)?.wait(Wait::No), Ok(())).await, ErrorKind::Unavailable, "")
}

// Proves: once-per-period
pub(super) async fn jobs_run_and_end_after_lost_answers<H: Harness>(site: Site<H>) -> Verdict {
    let (locker, faults) = site.faulty().await?;
    faults.plan(Call::ReadJob, Fault::Fails, 1);
    faults.plan(Call::ChangeJob, Fault::LosesReply, 2);
    let work = async |_: &_, _: &_| faults.plan(Call::ChangeJob, Fault::LosesReply, 1);
    let outcome = period(&locker, 0)?.run(work).await?;
    check!(outcome == Outcome::Ran(()), "{outcome:?}");
    let runs = locker.job("job").await?.runs;
    let told = runs
        .iter()
        .map(|run| (run.attempt, run.state, run.token, &run.identity, run.took().is_some()));
    check!(
        told.eq([(1, RunState::Succeeded, faults.last_token(), locker.identity(), true)]),
        "{runs:?}"
    );
    Ok(())
}

// Proves: once-per-period
pub(super) async fn jobs_take_no_write_of_a_holder_that_was_replaced<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let locker = site.locker().await?;
    let mut before_its_start = Runner::holding(&site, period(&locker, 0)?).await?;
    locker.break_lock(&job()?, Break::Now).await?;
    let before_its_end = Runner::started(&site, period(&locker, 2)?).await?;
    failed(before_its_start.start().await, ErrorKind::Lost, "")?;
    locker.break_lock(&job()?, Break::Now).await?;
    ran(attempt(period(&locker, 1)?, FAILURE).await, 1)?;
    failed(before_its_end.end(Some(0)).await, ErrorKind::Lost, "counts as died")?;
    let runs = locker.job("job").await?.runs;
    check!(runs.iter().map(|run| run.state).eq([RunState::Failed(1), RunState::Died]), "{runs:?}");
    Ok(())
}

// Proves: recorded-skip
pub(super) async fn jobs_of_a_clock_that_is_ahead_stop_no_schedule_silently<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (locker, each_second) = (site.locker().await?, Once::per(Duration::from_secs(1))?);
    let (now, at) =
        (UtcTime::now(), |time| attempt(locker.once("job", &each_second).as_of(time), Ok(())));
    ran(at(now).await, 1)?;
    // Every store accepts so little.
    ran(at(now + Duration::from_secs(240)).await, 1)?;
    let far_ahead = at(now + DECADE / 10).await;
    if far_ahead.is_err() || locker.job("job").await?.store_time.is_some() {
        failed(far_ahead, ErrorKind::Invalid, "clock shows only")?;
    }
    let first_ahead = each_second.occasion_at(now + Duration::from_secs(240))?;
    let next = now + Duration::from_secs(1);
    failed(
        at(next).await,
        ErrorKind::Invalid,
        &format!("`cerrojo jobs forget --from {first_ahead} job`"),
    )?;
    locker.forget_runs("job", Forget::From(first_ahead.to_string().parse()?)).await?;
    skipped(at(now).await, RunState::Succeeded)?;
    ran(at(next).await, 1)
}

pub(super) async fn jobs_with_a_new_schedule_run_at_its_first_later_time<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let locker = site.locker().await?;
    let at = async |hours: u64, time: &str| {
        let once = Once::per(Duration::from_secs(hours * 3_600))?;
        attempt(locker.once("job", &once).as_of(time.parse::<UtcTime>()?), Ok(())).await
    };
    ran(at(1, "2020-01-01T14:00:00Z").await, 1)?;
    failed(at(24, "2020-01-01T15:00:00Z").await, ErrorKind::Contended, "a later period")?;
    ran(at(24, "2020-01-02T00:00:00Z").await, 1)?;
    ran(at(1, "2020-01-02T01:00:00Z").await, 1)
}
