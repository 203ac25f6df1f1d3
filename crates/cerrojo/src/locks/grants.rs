//! A locker without the type of its backend, as requests, sets and leaders use it.

use std::fmt::Debug;

use futures_util::future::BoxFuture;

use super::arguments::Arguments;
use crate::{LockName, Result};

/// A locker whose guards are of type `G`.
pub(super) trait Grants<G>: Debug + Send + Sync {
    fn grant(&self, name: Result<LockName>, arguments: Arguments) -> BoxFuture<'_, Result<G>>;

    fn is_closed(&self) -> bool;
}
