//! An acquisition from a store that was chosen at run time.

use futures_util::future::BoxFuture;

use super::{
    any_guard::{LockGuard, run_and_release},
    arguments::{Arguments, IntoLockName, setters},
    grants::Grants,
    lead::lead,
};
use crate::{AfterTerm, LockName, Result};

/// An acquisition of a [`FencedLocker`](crate::FencedLocker) or an [`AnyLocker`](crate::AnyLocker) that has not started yet.
/// Await it to get the guard `G`.
#[must_use = "nothing is acquired until this is awaited"]
#[derive(Debug)]
pub struct LockRequest<'a, G> {
    locker: &'a dyn Grants<G>,
    name: Result<LockName>,
    arguments: Arguments,
}

impl<'a, G: LockGuard> LockRequest<'a, G> {
    pub(super) fn new(locker: &'a dyn Grants<G>, name: impl IntoLockName) -> Self {
        Self { locker, name: name.into_lock_name(), arguments: Arguments::default() }
    }

    setters!();

    /// [`Locker::lead`](crate::Locker::lead) with these settings. Errors and cancel safety are the same.
    pub async fn lead<A: AfterTerm>(
        mut self,
        candidate: impl Into<String>,
        work: impl AsyncFnMut(&G) -> A,
    ) -> Result<A::Output> {
        self.arguments.label = Some(candidate.into());
        lead(self.locker, self.name?, self.arguments, work).await
    }

    /// [`Locker::with`](crate::Locker::with) with these settings. Errors and cancel safety are the same.
    pub async fn with<T>(self, work: impl AsyncFnOnce(&G) -> T) -> Result<T> {
        run_and_release(self.await?, work).await
    }
}

impl<'a, G> IntoFuture for LockRequest<'a, G> {
    type Output = Result<G>;
    type IntoFuture = BoxFuture<'a, Result<G>>;

    fn into_future(self) -> Self::IntoFuture {
        self.locker.grant(self.name, self.arguments)
    }
}
