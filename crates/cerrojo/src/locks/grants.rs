//! A locker without the type of its backend, as requests, sets and leaders use it.

use std::fmt::Debug;

use futures_util::future::BoxFuture;

use super::arguments::Arguments;
use crate::{Activity, LockName, LostSignal, Result};

/// A locker whose guards are of type `G`.
pub(super) trait Grants<G>: Debug + Send + Sync {
    fn grant(&self, name: Result<LockName>, arguments: Arguments) -> BoxFuture<'_, Result<G>>;

    /// Fails if the request would wait for its caller's own hold. `arguments` has the caller.
    fn check<'a>(
        &'a self,
        name: &'a LockName,
        arguments: &'a Arguments,
    ) -> BoxFuture<'a, Result<()>>;

    fn set_activity<'a>(
        &'a self,
        hold: &'a LostSignal,
        activity: Option<&'a Activity>,
    ) -> BoxFuture<'a, Result<()>>;

    /// The pause after a leader's term.
    fn stand_back<'a>(&'a self, arguments: &'a Arguments) -> BoxFuture<'a, ()>;

    fn is_closed(&self) -> bool;
}
