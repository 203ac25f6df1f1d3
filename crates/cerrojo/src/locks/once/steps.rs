//! The steps by which one of several callers gets the run of a period or key.
//!
//! A caller reads the job's record, and is done if that has a final run. Otherwise it waits in the lock's queue, and keeps reading the
//! record meanwhile. So it leaves as soon as the holder has recorded a run, or its result. Only a holder starts a run, and only a
//! holder concludes that an earlier run has died.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use crate::{
    ApproximateGuard, Deadline, Error, ErrorKind, JobInfo, LockName, Occasion, Once, OwnerId,
    Result, RunInfo, RunState, UtcTime, Wait,
    clock::{self, Instant},
    keeper::Hold,
    locks::{
        acquiring::{Arguments, Core},
        guard::run_until_lost,
    },
    runtime::backoff::{Backoff, Pauses},
    spi::{JobChange, JobChanged, RunHolder, RunStart, job::has_had_its_run},
    values::job::Standing,
};

/// How long a period waits for a holder that has recorded no run.
const RECORD_WAIT: Duration = Duration::from_secs(10);
/// The pauses between a waiter's reads of the record.
const READ_PAUSES: Pauses = Pauses::millis(50, 2_000);
/// The pauses between calls to a store that fails.
const OUTAGE_PAUSES: Pauses = Pauses::millis(50, 1_000);

/// Who has the run of a period or key.
#[must_use = "the work may have failed, or may have been run by another"]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome<T> {
    /// This caller. The value is what its work or step has returned.
    Ran(T),
    /// Another caller, whose run the store has recorded. A key's run has succeeded. A period's may have any [state](RunInfo::state).
    RunByAnother(Box<RunInfo>),
}

/// What a caller does after [`OnceSteps::check`].
#[derive(Clone, Debug)]
pub enum NextStep {
    /// Nothing: another caller has this run.
    Skip(Box<RunInfo>),
    /// It asks for the lock, and waits so long.
    Acquire(Wait),
}

/// A run that is recorded as this caller's.
#[derive(Clone, Debug)]
pub struct StartedRun {
    info: RunInfo,
    owner: OwnerId,
    since: Instant,
}

impl StartedRun {
    /// Its period or key, and its attempt.
    #[must_use]
    pub fn info(&self) -> &RunInfo {
        &self.info
    }
}

/// The settings of a request.
#[derive(Clone, Debug)]
pub(in crate::locks) struct OnceArguments {
    once: Once,
    pub(in crate::locks) lock: Arguments,
    pub(in crate::locks) wait: Option<Wait>,
    pub(in crate::locks) retries: u32,
    pub(in crate::locks) as_of: UtcTime,
}

impl OnceArguments {
    pub(in crate::locks) fn new(once: &Once) -> Self {
        let (once, lock) = (once.clone(), Arguments::default());
        Self { once, lock, wait: None, retries: 0, as_of: UtcTime::now() }
    }
}

/// The steps of [`OnceRequest::run`](crate::OnceRequest::run), for a runner of commands or a lock server.
///
/// Call [`acquire`](Self::acquire), [`start`](Self::start), the job, and [`end`](Self::end), and then release the lock. All steps have
/// the errors of `run`. A step may be dropped; if it writes, it then may or may not take effect.
#[derive(Clone, Debug)]
pub struct OnceSteps {
    core: Arc<Core>,
    name: LockName,
    arguments: OnceArguments,
    occasion: Occasion,
    next_period: Option<UtcTime>,
    /// What is left of [`RECORD_WAIT`].
    record_wait: Duration,
    /// For how long a write is retried. `None`: no call is retried.
    patience: Option<Duration>,
    /// The owner id of a request that may be a repetition.
    owner: Option<OwnerId>,
    /// The period of that owner's run. A repetition may come in the next one.
    own_period: OnceLock<UtcTime>,
    /// Set when the record first sends the caller to the lock, so that an outage before does not use up the wait.
    record_due: OnceLock<Deadline>,
}

impl OnceSteps {
    pub(in crate::locks) fn new(
        core: Arc<Core>,
        name: LockName,
        arguments: OnceArguments,
    ) -> Result<Self> {
        let (ttl, occasion) =
            (arguments.lock.clone().ttl?, arguments.once.occasion_at(arguments.as_of)?);
        if occasion.key().is_some() && arguments.retries > 0 {
            let message = "a key is repeated until a run succeeds: leave out `retries`";
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        Ok(Self {
            next_period: arguments.once.period_after(&occasion)?,
            patience: Some(core.shared.settings.outage_patience.max(ttl.get())),
            record_wait: RECORD_WAIT,
            owner: None,
            own_period: OnceLock::new(),
            record_due: OnceLock::new(),
            core,
            name,
            arguments,
            occasion,
        })
    }

    /// For a lock server whose client has `waited` in earlier requests. That client retries, so these steps do not. A run that is
    /// recorded for `owner` is not another caller's.
    #[must_use]
    pub fn for_client(self, owner: Option<OwnerId>, waited: Duration) -> Self {
        Self { owner, record_wait: RECORD_WAIT.saturating_sub(waited), patience: None, ..self }
    }

    /// The period or key.
    #[must_use]
    pub fn occasion(&self) -> &Occasion {
        &self.occasion
    }

    /// Acquires the lock with the locker itself, and starts the run.
    pub(in crate::locks) async fn begin(&self) -> Result<Outcome<(Hold, StartedRun)>> {
        self.core.check_open()?;
        let lock = self.arguments.lock.clone().with_caller().await;
        let acquire =
            |wait| self.core.acquire(Ok(self.name.clone()), Arguments { wait, ..lock.clone() });
        let hold = match self.acquire(acquire).await? {
            Outcome::Ran(hold) => hold,
            Outcome::RunByAnother(run) => return Ok(Outcome::RunByAnother(run)),
        };
        let (token, store_id) = hold.grant.map(|grant| (grant.number.get(), grant.store)).unzip();
        let identity = (*self.core.identity).clone();
        let holder = RunHolder { owner: hold.signal.owner(), token, store_id, identity };
        match run_until_lost(&hold.signal, self.start(holder)).await?? {
            Outcome::Ran(run) => Ok(Outcome::Ran((hold, run))),
            Outcome::RunByAnother(run) => {
                // The keeper retries a release that has failed.
                drop(ApproximateGuard::new(hold).release().await);
                Ok(Outcome::RunByAnother(run))
            }
        }
    }

    /// Gets the lock by `acquire`, unless the record shows first that it is not needed. In that case the future of `acquire` is dropped.
    pub async fn acquire<H, F>(&self, acquire: impl Fn(Wait) -> F) -> Result<Outcome<H>>
    where
        F: Future<Output = Result<H>>,
    {
        let outage = match self.arguments.wait {
            None | Some(Wait::Forever) => self.core.shared.settings.outage_patience.into(),
            Some(wait) => wait,
        };
        let mut step = self.through_outage(outage, || self.check()).await?;
        loop {
            let wait = match step {
                NextStep::Skip(run) => return Ok(Outcome::RunByAnother(run)),
                NextStep::Acquire(wait) => wait,
            };
            step = tokio::select! {
                biased;
                held = acquire(wait) => match held {
                    Err(error) if wait.is_over() && !error.is_waiter_removed() => self.check_after(error).await?,
                    held => return held.map(Outcome::Ran),
                },
                step = self.until_other_step(wait) => step?,
            };
        }
    }

    /// Reads the record once, and says what to do next. [`acquire`](Self::acquire) calls it.
    pub async fn check(&self) -> Result<NextStep> {
        self.next_step(&self.core.job_as_stored(&self.name).await?).await
    }

    /// As [`check`](Self::check), after the lock was not granted. If no wait is left, it fails with `refusal` and the reason.
    pub async fn check_after(&self, refusal: Error) -> Result<NextStep> {
        let job = match self.core.job_as_stored(&self.name).await {
            // An error of the read must not hide that the lock may have been granted.
            Err(_) if refusal.kind() == ErrorKind::Indeterminate => return Err(refusal),
            job => job?,
        };
        match self.next_step(&job).await? {
            NextStep::Acquire(wait) if wait.is_over() => {}
            step => return Ok(step),
        }
        let occasion = &self.occasion;
        let reason = match (self.standing(&job)?, job.running()) {
            _ if refusal.kind() != ErrorKind::Contended => String::new(),
            (Standing::Repeatable(run), _) if self.wait_for_end().is_none() => {
                return Ok(NextStep::Skip(run.clone().into()));
            }
            (_, Some(run)) if refusal.holder().is_none_or(|holder| run.has_lease_of(holder)) => {
                format!("the run for {} has not ended: ", run.occasion)
            }
            _ => format!("the holder has recorded no run for {occasion}: "),
        };
        Err(refusal.prefixed(&reason))
    }

    /// Reads the record until the caller can skip, or until its short wait for a record becomes that of a standby.
    async fn until_other_step(&self, wait: Wait) -> Result<NextStep> {
        let is_for_record = self.record_due.get().is_some_and(|due| wait == Wait::Until(*due));
        let mut backoff = Backoff::default();
        loop {
            clock::sleep(backoff.next(READ_PAUSES)).await;
            match self.check().await {
                Ok(NextStep::Acquire(next)) if next == wait || !is_for_record => {}
                // The request for the lock decides how long an outage may last.
                Err(error) if error.kind().may_pass() => {}
                end => return end,
            }
        }
    }

    async fn next_step(&self, job: &JobInfo) -> Result<NextStep> {
        let is_own = |run: &RunInfo| {
            self.owner.is_some_and(|owner| {
                run.whole_owner.map_or(run.owner == owner.short(), |it| it == owner)
            })
        };
        if let Some(run) = job.runs.iter().find(|run| is_own(run)) {
            return self.resume(job, run).await;
        }
        Ok(NextStep::Acquire(match (self.standing(job)?, self.wait_for_end()) {
            (Standing::Final(run), Some(wait)) if run.state == RunState::Running => wait,
            (Standing::Final(run), _) => return Ok(NextStep::Skip(run.clone().into())),
            (_, Some(wait)) => wait,
            (Standing::Repeatable(_), None) => {
                self.arguments.wait.unwrap_or(self.time_left().into())
            }
            (Standing::New, None) => {
                self.check_no_earlier_run(job).await?;
                Wait::Until(*self.record_due.get_or_init(|| Deadline::after(self.record_wait)))
            }
        }))
    }

    /// A repeated request goes on with its run, if that still has its lease. Without tokens, the record cannot tell a new lease from it.
    async fn resume(&self, job: &JobInfo, run: &RunInfo) -> Result<NextStep> {
        let is_gone = |holder: Option<_>| holder.is_none_or(|holder| !run.has_lease_of(&holder));
        if run.state != RunState::Running || self.core.holder(&self.name).await.is_ok_and(is_gone) {
            return Err(has_had_its_run(job));
        }
        if let Some(period) = self.occasion.period().and(run.occasion.period()) {
            self.own_period.get_or_init(|| period);
        }
        Ok(NextStep::Acquire(Wait::No))
    }

    /// How long to wait for another caller's result. `None`: it is enough that its run is recorded.
    fn wait_for_end(&self) -> Option<Wait> {
        match self.occasion {
            Occasion::Key(_) => Some(self.arguments.wait.unwrap_or(Wait::Forever)),
            Occasion::Period(_) => self.arguments.wait.filter(|wait| *wait != Wait::No),
        }
    }

    fn standing<'a>(&self, job: &'a JobInfo) -> Result<Standing<'a>> {
        // By the time now, because the others go on while this caller waits.
        let once = &self.arguments.once;
        let next = once.period_after(&once.occasion_at(self.now())?)?;
        next.map_or(Ok(()), |next| job.check_none_after(next))?;
        job.standing(&self.occasion, self.retries())
    }

    /// If the holder cannot be read, the request for the lock finds out.
    async fn check_no_earlier_run(&self, job: &JobInfo) -> Result<()> {
        let (Some(run), name) = (job.running(), &self.name) else { return Ok(()) };
        match self.core.holder(name).await {
            Ok(Some(holder)) if run.has_lease_of(&holder) => {
                let message = format!(
                    "`{name}` does not run for {}, because its run for {} has not ended",
                    self.occasion, run.occasion
                );
                Err(Error::new(ErrorKind::Contended, message).about(name).with_holder(Some(holder)))
            }
            _ => Ok(()),
        }
    }

    fn now(&self) -> UtcTime {
        UtcTime::now().max(self.arguments.as_of)
    }

    /// The time until the next period begins.
    fn time_left(&self) -> Duration {
        self.next_period.unwrap_or_default().since(self.now())
    }

    fn retries(&self) -> u32 {
        if self.time_left().is_zero() { 0 } else { self.arguments.retries }
    }

    /// Records a run for the holder of the lock, if one is still due. Start the job only if the lease is valid afterwards.
    ///
    /// A store that fails is retried for one TTL, or for the locker's `outage_patience` if that is longer.
    pub async fn start(&self, holder: RunHolder) -> Result<Outcome<StartedRun>> {
        let occasion = self
            .own_period
            .get()
            .map_or_else(|| self.occasion.clone(), |own| Occasion::Period(*own));
        let (owner, next_period) = (holder.owner, self.next_period);
        let (schedule, retries) = (self.arguments.once.schedule(), self.retries());
        let start = RunStart { holder, occasion, next_period, schedule, retries };
        let JobChanged { job, count } = self.write(&JobChange::Start(start.into())).await?;
        let run = job.runs.into_iter().find(|run| count > 0 || run.occasion == self.occasion);
        let info = run.ok_or_else(|| {
            Error::new(
                ErrorKind::Corrupt,
                format!("the store's answer has no run of `{}`", self.name),
            )
        })?;
        Ok(match count {
            0 => Outcome::RunByAnother(info.into()),
            _ => Outcome::Ran(StartedRun { info, owner, since: Instant::now() }),
        })
    }

    /// Records the result of a job that has just ended: 0 for a success. It retries as [`start`](Self::start) does.
    pub async fn end(&self, run: &StartedRun, exit_code: i32) -> Result<()> {
        let took = Some(Instant::now().since(run.since));
        let ended = self.write(&JobChange::End { owner: run.owner, exit_code, took }).await;
        ended.map(drop).map_err(|error| {
            error.prefixed(&format!(
                "the run for {} has ended, but may show as died: ",
                run.info.occasion
            ))
        })
    }

    pub(in crate::locks) async fn end_or_warn(&self, run: &StartedRun, exit_code: i32) {
        if let Err(error) = self.end(run, exit_code).await {
            tell!(warn, lock = self.name.as_str(), %error, "the result of a run was not recorded");
        }
    }

    async fn write(&self, change: &JobChange) -> Result<JobChanged> {
        let outage = self.patience.map_or(Wait::No, Wait::from);
        self.through_outage(outage, || self.core.change_job(&self.name, change)).await
    }

    /// Repeats a call while the store fails, until `limit` is over. After one unknown outcome, the outcome of all stays unknown.
    async fn through_outage<T, F>(&self, limit: Wait, call: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let (mut backoff, mut unknown) = (Backoff::default(), None);
        loop {
            match call().await {
                Err(error) if !error.kind().may_pass() => return Err(error),
                Err(error) if limit.is_over() => return Err(unknown.unwrap_or(error)),
                Err(error) if error.kind() == ErrorKind::Indeterminate => unknown = Some(error),
                Err(_) => {}
                done => return done,
            }
            limit.bound(clock::sleep(backoff.next(OUTAGE_PAUSES))).await;
        }
    }
}
