//! An acquisition from a store that was chosen at run time.

use std::fmt::Debug;

use futures_util::future::BoxFuture;

use super::{
    any_guard::{LockGuard, run_and_release},
    arguments::{Arguments, IntoLockName, setters},
};
use crate::Result;

/// A locker whose guards are of type `G`.
pub(super) trait Grants<G>: Debug + Send + Sync {
    fn grant(&self, arguments: Arguments) -> BoxFuture<'_, Result<G>>;
}

/// An acquisition of a [`FencedLocker`](crate::FencedLocker) or an [`AnyLocker`](crate::AnyLocker) that has not started yet.
/// Await it to get the guard `G`.
#[must_use = "nothing is acquired until this is awaited"]
#[derive(Debug)]
pub struct LockRequest<'a, G> {
    locker: &'a dyn Grants<G>,
    arguments: Arguments,
}

impl<'a, G: LockGuard> LockRequest<'a, G> {
    pub(super) fn new(locker: &'a dyn Grants<G>, name: impl IntoLockName) -> Self {
        Self { locker, arguments: Arguments::new(name) }
    }

    setters!();

    /// [`Locker::with`](crate::Locker::with) with these settings. Errors and cancel safety are the same.
    pub async fn with<T>(self, work: impl AsyncFnOnce(&G) -> T) -> Result<T> {
        run_and_release(self.await?, work).await
    }
}

impl<'a, G> IntoFuture for LockRequest<'a, G> {
    type Output = Result<G>;
    type IntoFuture = BoxFuture<'a, Result<G>>;

    fn into_future(self) -> Self::IntoFuture {
        self.locker.grant(self.arguments)
    }
}
