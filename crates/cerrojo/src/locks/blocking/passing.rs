//! A lease that the threads of one blocking locker pass to each other.

use super::{guard::Guard, request::LockRequest};
use crate::{
    LockGuard, Result, Wait,
    locks::{guard::from_borrowed_guard, passing::getters},
    values::presented::{PresentedGrant, PresentedToken},
};

impl<'a, G: LockGuard> LockRequest<'a, G> {
    /// Lets the threads of this locker pass one lease to each other. It is the last setting. See [`crate::LockRequest::passing`].
    pub fn passing(mut self) -> PassingRequest<'a, G> {
        self.arguments.is_passing = true;
        PassingRequest(self)
    }
}

/// An acquisition with [`passing`](LockRequest::passing) that has not started yet.
#[must_use = "nothing is acquired until `acquire` or `with` is called"]
#[derive(Debug)]
pub struct PassingRequest<'a, G>(LockRequest<'a, G>);

impl<G: LockGuard> PassingRequest<'_, G> {
    /// [`Locker::acquire`](super::Locker::acquire) with these settings.
    pub fn acquire(self) -> Result<PassingGuard<G>> {
        self.0.acquire().map(|guard| PassingGuard { guard })
    }

    /// [`Locker::with`](super::Locker::with) with these settings.
    pub fn with<T>(self, work: impl FnOnce(&PassingGuard<G>) -> T) -> Result<T> {
        let passing = self.acquire()?;
        let output = passing.guard.run_here(|| work(&passing))?;
        passing.guard.release_after(output)
    }
}

/// See [`crate::PassingGuard`].
#[must_use = "dropping the guard releases the lock"]
#[clippy::has_significant_drop]
#[derive(Debug)]
pub struct PassingGuard<G: LockGuard> {
    guard: Guard<G>,
}

getters!();

impl<G: LockGuard> PassingGuard<G> {
    /// See [`Guard::check`], also for errors.
    pub fn check(&self) -> Result<()> {
        self.guard.check()
    }

    /// See [`Guard::sleep`], also for errors.
    pub fn sleep(&self, wait: impl Into<Wait>) -> Result<()> {
        self.guard.sleep(wait)
    }

    /// See [`Guard::run`], also for errors.
    pub fn run<F: Future<Output: Send> + Send>(&self, work: F) -> Result<F::Output> {
        self.guard.run(work)
    }

    /// See [`crate::PassingGuard::release`], also for errors.
    pub fn release(self) -> Result<()> {
        self.guard.release()
    }
}
