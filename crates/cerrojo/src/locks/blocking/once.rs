//! Jobs that run once, on a blocking locker.

use std::sync::Arc;

use super::{guard::Guard, locker::Locker, request::of_this_thread};
use crate::{
    Forget, IntoLockName, JobInfo, LockGuard, LockName, Once, OnceSteps, Outcome, Result, RunInfo,
    RunResult,
    locks::{
        once::{once_setters, steps::OnceArguments},
        self_wait::as_work_of,
    },
};

impl<G: LockGuard> Locker<G> {
    /// See [`crate::Locker::once`].
    ///
    /// ```
    /// use cerrojo::{Once, Outcome};
    ///
    /// let (locks, release) = (cerrojo::blocking::connect("memory:")?, Once::for_key("v7")?);
    /// let migrate = || locks.once("migrate", &release).run(|guard, _run| guard.check());
    /// assert!(matches!(migrate()?, Outcome::Ran(Ok(()))));
    /// assert!(matches!(migrate()?, Outcome::RunByAnother(_)));
    /// # Ok::<(), cerrojo::Error>(())
    /// ```
    pub fn once(&self, name: impl IntoLockName, once: &Once) -> OnceRequest<'_, G> {
        let mut arguments = OnceArguments::new(once);
        arguments.lock = of_this_thread();
        OnceRequest { locker: self, name: name.into_lock_name(), arguments }
    }

    /// See [`crate::Locker::job`], also for errors.
    pub fn job(&self, name: impl IntoLockName) -> Result<JobInfo> {
        let (locker, name) = (self.locker.clone(), name.into_lock_name()?);
        self.thread.call(async move { locker.job(name).await })
    }

    /// See [`crate::Locker::jobs`], also for errors.
    pub fn jobs(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<JobInfo>> {
        let (locker, after) = (self.locker.clone(), after.cloned());
        self.thread.call(async move { locker.jobs(after.as_ref(), limit).await })
    }

    /// See [`crate::Locker::forget_runs`], also for errors.
    pub fn forget_runs(&self, name: impl IntoLockName, which: Forget) -> Result<usize> {
        let (locker, name) = (self.locker.clone(), name.into_lock_name()?);
        self.thread.call(async move { locker.forget_runs(name, which).await })
    }
}

/// A request of [`Locker::once`] that has not started yet.
#[must_use = "nothing is done until `run` is called"]
#[derive(Debug)]
pub struct OnceRequest<'a, G> {
    locker: &'a Locker<G>,
    name: Result<LockName>,
    arguments: OnceArguments,
}

impl<G: LockGuard> OnceRequest<'_, G> {
    once_setters!();

    /// See [`crate::OnceRequest::run`], also for errors. A loss cannot stop the work: it should [check](Guard::check) between its steps.
    pub fn run<R: RunResult>(
        self,
        work: impl FnOnce(&Guard<G>, &RunInfo) -> R,
    ) -> Result<Outcome<R>> {
        let Locker { locker, guard, thread } = self.locker;
        let steps = OnceSteps::new(Arc::clone(locker.core()), self.name?, self.arguments)?;
        let (guard, run, steps) =
            match thread.call(async move { Ok((steps.begin().await?, steps)) })? {
                (Outcome::Ran((hold, run)), steps) => (Guard::new(guard(hold), thread), run, steps),
                (Outcome::RunByAnother(run), _) => return Ok(Outcome::RunByAnother(run)),
            };
        guard.check()?;
        let result = as_work_of(&[guard.lost_signal()], || work(&guard, run.info()));
        guard.check()?;
        let exit_code = result.exit_code();
        thread.call(async move {
            steps.end_or_warn(&run, exit_code).await;
            Ok(())
        })?;
        Ok(Outcome::Ran(result))
    }
}
