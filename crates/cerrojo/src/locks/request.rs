//! An acquisition from a store that was chosen at run time.

use futures_util::{TryFutureExt, future::BoxFuture};

use super::{
    acquiring::Core,
    any_guard::{LockGuard, run_and_release},
    arguments::{Arguments, IntoLockName, setters},
    lead::lead,
};
use crate::{AfterTerm, LockName, Result, keeper::Hold};

/// An acquisition of a [`FencedLocker`](crate::FencedLocker) or an [`AnyLocker`](crate::AnyLocker) that has not started yet.
/// Await it to get the guard `G`.
#[must_use = "nothing is acquired until this is awaited"]
#[derive(Debug)]
pub struct LockRequest<'a, G: 'a> {
    core: &'a Core,
    /// Gives a hold the type of guard that the locker promises.
    guard: fn(Hold) -> G,
    name: Result<LockName>,
    arguments: Arguments,
}

impl<'a, G: LockGuard> LockRequest<'a, G> {
    pub(super) fn new(core: &'a Core, guard: fn(Hold) -> G, name: impl IntoLockName) -> Self {
        Self { core, guard, name: name.into_lock_name(), arguments: Arguments::default() }
    }

    setters!();

    /// [`Locker::lead`](crate::Locker::lead) with these settings. Errors and cancel safety are the same.
    pub async fn lead<A: AfterTerm>(
        mut self,
        candidate: impl Into<String>,
        work: impl AsyncFnMut(&G) -> A,
    ) -> Result<A::Output> {
        self.arguments.label = Some(candidate.into());
        lead(self.core, self.guard, self.name?, self.arguments, work).await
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
        Box::pin(self.core.acquire(self.name, self.arguments).map_ok(self.guard))
    }
}
