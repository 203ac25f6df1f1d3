//! A request to run a job once: its settings, and the run of a closure. `once/steps.rs` decides who runs.

pub(crate) mod steps;

use std::{process::ExitStatus, sync::Arc};

use self::steps::{OnceArguments, OnceSteps, Outcome};
use super::{acquiring::Core, guard::run_until_lost};
use crate::{IntoLockName, LockGuard, LockName, Once, Result, RunInfo, keeper::Hold};

/// What the work of [`OnceRequest::run`] returns. It says whether the run has succeeded.
pub trait RunResult {
    /// 0 for a success.
    fn exit_code(&self) -> i32;
}

impl RunResult for () {
    fn exit_code(&self) -> i32 {
        0
    }
}

/// An error is recorded as exit code 1. Each `Ok` is a success, whatever it contains.
impl<T, E> RunResult for Result<T, E> {
    fn exit_code(&self) -> i32 {
        self.is_err().into()
    }
}

/// An end by a signal is recorded as exit code 1.
impl RunResult for ExitStatus {
    fn exit_code(&self) -> i32 {
        self.code().unwrap_or(1)
    }
}

/// The setters of a builder whose field `arguments` is an `OnceArguments`.
macro_rules! once_setters {
    () => {
        /// The length of the lease, as for any lock. Default: 30 s. Others notice this long after a crash that the run has died.
        pub fn ttl(mut self, ttl: impl $crate::IntoTtl) -> Self {
            self.arguments.lock.ttl = ttl.into_ttl();
            self
        }

        /// Waits so long for the lock, and for the end of another caller's run. The answer then has that run's result.
        ///
        /// By default a key waits without a limit. A period waits only for the holder to record its run, for up to 10 s.
        pub fn wait(mut self, wait: impl Into<$crate::Wait>) -> Self {
            self.arguments.wait = Some(wait.into());
            self
        }

        /// Stands by while another caller runs this period, and takes over if that run fails or dies. Default: 0.
        ///
        /// A period then has at most `retries + 1` runs, and no retry starts after the next period has begun. One call makes at most
        /// one run. A key is always repeated until it succeeds, so it takes no `retries`.
        pub fn retries(mut self, retries: u32) -> Self {
            self.arguments.retries = retries;
            self
        }

        /// Takes the period of this time, such as the time that a scheduler meant. Default: when the request was made.
        pub fn as_of(mut self, time: impl Into<$crate::UtcTime>) -> Self {
            self.arguments.as_of = time.into();
            self
        }
    };
}

#[cfg(feature = "blocking")]
pub(super) use once_setters;

/// A request of [`Locker::once`](crate::Locker::once) that has not started yet. Call [`run`](Self::run).
#[must_use = "nothing is done until `run` is awaited"]
#[derive(Debug)]
pub struct OnceRequest<G> {
    core: Arc<Core>,
    /// Gives a hold the type of guard that the locker promises.
    guard: fn(Hold) -> G,
    name: Result<LockName>,
    arguments: OnceArguments,
}

impl<G: LockGuard> OnceRequest<G> {
    pub(super) fn new(
        core: &Arc<Core>,
        guard: fn(Hold) -> G,
        name: impl IntoLockName,
        once: &Once,
    ) -> Self {
        let (core, name) = (Arc::clone(core), name.into_lock_name());
        Self { core, guard, name, arguments: OnceArguments::new(once) }
    }

    once_setters!();

    /// Runs `work` under the lock, unless another caller has the run. The work gets the guard, and the run with its period and attempt.
    ///
    /// The run is recorded before the work starts, and its result before the lock is released. If the result cannot be recorded, the
    /// answer is still [`Outcome::Ran`], a warning is logged, and others see a run that died.
    ///
    /// # Errors
    ///
    /// * [`Contended`](crate::ErrorKind::Contended): an earlier period still runs, a later one has been started, or the wait is over.
    /// * [`Invalid`](crate::ErrorKind::Invalid): a clock is wrong, the name has both keys and periods, or the store keeps no runs.
    /// * [`Lost`](crate::ErrorKind::Lost): the lease was lost, and the work was dropped or never started.
    /// * Any other error of [`Locker::acquire`](crate::Locker::acquire): the work has not started, but its run may be recorded.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `work`. A run that is dropped, or that panics, has died.
    pub async fn run<R: RunResult>(
        self,
        work: impl AsyncFnOnce(&G, &RunInfo) -> R,
    ) -> Result<Outcome<R>> {
        let guard = self.guard;
        let steps = self.steps()?;
        let (hold, run) = match Box::pin(steps.begin()).await? {
            Outcome::Ran(begun) => begun,
            Outcome::RunByAnother(run) => return Ok(Outcome::RunByAnother(run)),
        };
        let guard = guard(hold);
        let result = run_until_lost(&guard.lost_signal(), work(&guard, run.info())).await?;
        Box::pin(steps.end_or_warn(&run, result.exit_code())).await;
        // The work was done under a valid lease. The keeper retries a release that has failed.
        drop(guard.without_token().release().await);
        Ok(Outcome::Ran(result))
    }

    /// The single steps of [`run`](Self::run), for a program that acquires the lock in its own way. Does no I/O.
    ///
    /// # Errors
    ///
    /// [`Invalid`](crate::ErrorKind::Invalid) for a bad name or setting.
    pub fn steps(self) -> Result<OnceSteps> {
        OnceSteps::new(self.core, self.name?, self.arguments)
    }
}
