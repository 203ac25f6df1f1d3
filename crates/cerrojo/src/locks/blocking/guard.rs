//! The held locks of a blocking locker: one, or several together.

use std::{fmt, ops::Deref, sync::Arc};

use super::thread::{LockerThread, block_on};
use crate::{
    Claim, IntoLockName, JointSignal, LockGuard, Result, Wait,
    locks::{
        any_guard::unless_lost,
        guard::{check_not_lost, from_borrowed_guard, run_until_lost},
        self_wait::as_work_of,
    },
    values::presented::{PresentedGrant, PresentedToken},
};

#[cfg(doc)]
use crate::ErrorKind;

/// A held lock. Dropping it releases the lock, and waits for the store's answer, for 5 s at most.
///
/// It also has the getters of the async guard `G`, such as `token`, `state` and `remaining`.
#[must_use = "dropping the guard releases the lock"]
#[clippy::has_significant_drop]
pub struct Guard<G: LockGuard> {
    /// `None` only while `self` is consumed.
    inner: Option<G>,
    thread: Arc<LockerThread>,
}

/// A held lock with a fencing token.
pub type FencedGuard = Guard<crate::FencedGuard>;

/// A held lock of either kind.
pub type AnyGuard = Guard<crate::AnyGuard>;

impl<G: LockGuard> Guard<G> {
    pub(super) fn new(inner: G, thread: &Arc<LockerThread>) -> Self {
        Self { inner: Some(inner), thread: Arc::clone(thread) }
    }

    /// Reads the clock and the state of the lease. Call it between the steps of the work. Does no I/O.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`]: stop the work.
    pub fn check(&self) -> Result<()> {
        self.thread.runtime()?;
        check_not_lost(&self.lost_signal())
    }

    /// Sleeps for as long as `wait` says, but wakes as soon as the lease is lost.
    ///
    /// # Errors
    ///
    /// As [`Guard::check`].
    pub fn sleep(&self, wait: impl Into<Wait>) -> Result<()> {
        let (signal, wait) = (self.lost_signal(), wait.into());
        self.thread.call(async move { Ok(wait.bound(signal.lost()).await) })?;
        self.check()
    }

    /// Runs async `work` and waits for it, as [`crate::Guard::run`] does. This is how blocking code passes a fence:
    /// `guard.run(log.under(&guard).append("paid"))??`.
    ///
    /// The work gets a thread and a Tokio runtime for this one call, so it cannot delay a renewal.
    ///
    /// # Errors
    ///
    /// As [`crate::Guard::run`]; [`ErrorKind::Unavailable`] if the thread cannot be started.
    pub fn run<F: Future<Output: Send> + Send>(&self, work: F) -> Result<F::Output> {
        self.check()?;
        block_on(run_until_lost(&self.lost_signal(), work))?
    }

    /// Runs `work` on this thread, if the lease is not lost before or after it.
    pub(super) fn run_here<T>(&self, work: impl FnOnce() -> T) -> Result<T> {
        self.check()?;
        let output = as_work_of(&[self.lost_signal()], work);
        self.check().map(|()| output)
    }

    /// Releases after work that has this output.
    pub(super) fn release_after<T>(self, output: T) -> Result<T> {
        unless_lost(self.release(), output)
    }

    /// See [`crate::Guard::release`], also for errors.
    pub fn release(mut self) -> Result<()> {
        self.end(crate::Guard::release)
    }

    /// See [`crate::Guard::detach`], also for errors.
    pub fn detach(mut self) -> Result<()> {
        self.end(crate::Guard::detach)
    }

    fn end<F>(&mut self, end: impl FnOnce(crate::ApproximateGuard) -> F) -> Result<()>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let Some(inner) = self.inner.take() else { return Ok(()) };
        if let Err(forked) = self.thread.runtime() {
            // The lease is the parent's, and the parent's thread may have held a mutex at the fork.
            std::mem::forget(inner);
            return Err(forked);
        }
        self.thread.call(end(inner.without_token()))
    }
}

macro_rules! downgrade {
    ($($guard:ty),*) => {$(
        impl $guard {
            /// See [`crate::Guard::downgrade`], also for errors.
            pub fn downgrade(&mut self) -> Result<()> {
                self.thread.runtime()?;
                let Some(mut inner) = self.inner.take() else { return Ok(()) };
                let call = async move { Ok((inner.downgrade().await, inner)) };
                let (result, inner) = self.thread.call(call)?;
                self.inner = Some(inner);
                result
            }
        }
    )*};
}

downgrade!(FencedGuard, AnyGuard);

impl<G: LockGuard> Drop for Guard<G> {
    fn drop(&mut self) {
        // Only the user's own release may end a broken lease that others rely on.
        let end = |guard: crate::ApproximateGuard| async move {
            if guard.is_left_to_others() { Ok(()) } else { guard.release().await }
        };
        // The keeper retries a release that has failed.
        drop(self.end(end));
    }
}

impl<G: LockGuard> Deref for Guard<G> {
    type Target = G;

    fn deref(&self) -> &G {
        self.inner.as_ref().unwrap_or_else(|| unreachable!("a guard is not used after its end"))
    }
}

impl<G: LockGuard + fmt::Debug> fmt::Debug for Guard<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        G::fmt(self, f)
    }
}

from_borrowed_guard!(FencedGuard: Claim, PresentedGrant, PresentedToken);
from_borrowed_guard!(&FencedGuard: Claim, PresentedGrant, PresentedToken);

/// The locks of [`Locker::acquire_all`](super::Locker::acquire_all). Dropping this releases them all.
#[must_use = "dropping the guards releases the locks"]
#[derive(Debug)]
pub struct Guards<G: LockGuard> {
    guards: Vec<Guard<G>>,
    signal: JointSignal,
}

impl<G: LockGuard> Guards<G> {
    pub(super) fn new(guards: crate::Guards<G>, thread: &Arc<LockerThread>) -> Self {
        let signal = guards.signal();
        Self { guards: guards.into_iter().map(|guard| Guard::new(guard, thread)).collect(), signal }
    }

    /// See [`crate::Guards::get`].
    pub fn get(&self, name: impl IntoLockName) -> Option<&Guard<G>> {
        self.guards.get(self.signal.position(name)?)
    }

    /// The guards, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &Guard<G>> {
        self.guards.iter()
    }

    /// See [`crate::Guards::signal`].
    #[must_use]
    pub fn signal(&self) -> JointSignal {
        self.signal.clone()
    }

    /// [`Guard::check`] for all of them, with the same errors.
    pub fn check(&self) -> Result<()> {
        self.guards.iter().try_for_each(Guard::check)
    }

    /// See [`crate::Guards::release`], also for errors.
    pub fn release(self) -> Result<()> {
        crate::locks::guards::worst(self.guards.into_iter().rev().map(Guard::release))
    }
}
