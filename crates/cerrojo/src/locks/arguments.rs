//! The settings of one acquisition, and the types that a caller may give for them.

use std::{sync::Arc, time::Duration};

use super::self_wait::Caller;
use crate::{BoundTo, Error, LockName, Result, Share, Ttl, Wait, runtime::flag::Flag};

/// A lock name as a caller has it: `&str`, `String`, `&String`, [`LockName`] or `&LockName`.
pub trait IntoLockName {
    /// Checks the name.
    ///
    /// # Errors
    ///
    /// [`Invalid`](crate::ErrorKind::Invalid) for a text that is not a valid [`LockName`].
    fn into_lock_name(self) -> Result<LockName>;
}

impl<N: TryInto<LockName, Error: Into<Error>>> IntoLockName for N {
    fn into_lock_name(self) -> Result<LockName> {
        self.try_into().map_err(Into::into)
    }
}

/// A TTL as a caller has it: a [`Ttl`], or a [`Duration`], which is rounded up to whole milliseconds.
pub trait IntoTtl {
    /// Checks the length.
    ///
    /// # Errors
    ///
    /// [`Invalid`](crate::ErrorKind::Invalid) below 10 ms or above 24 h.
    fn into_ttl(self) -> Result<Ttl>;
}

impl IntoTtl for Ttl {
    fn into_ttl(self) -> Result<Ttl> {
        Ok(self)
    }
}

impl IntoTtl for Duration {
    fn into_ttl(self) -> Result<Ttl> {
        let millis = u64::try_from(self.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        // The error names the length as it was given.
        Ok(Ttl::millis(millis).or_else(|_| Ttl::try_from(self))?)
    }
}

/// The settings of a request. A bad one is kept as its error, so that the caller needs one `?` only.
#[derive(Debug)]
pub(super) struct Arguments {
    pub(super) ttl: Result<Ttl>,
    pub(super) share: Result<Share>,
    pub(super) wait: Wait,
    pub(super) bound_to: BoundTo,
    /// Instead of the locker's label.
    pub(super) label: Option<String>,
    pub(super) is_behind_own_holds: bool,
    /// `None`: the task that polls the request.
    pub(super) caller: Option<Box<Caller>>,
    /// Ends the wait when it is set. Unlike a request that is dropped, this one tells when it has left the store's queue.
    pub(super) ended: Option<Arc<Flag>>,
}

impl Arguments {
    /// The same with the polling task as the caller, unless there is one.
    pub(super) async fn with_caller(mut self) -> Self {
        if self.caller.is_none() {
            self.caller = Some(Box::new(Caller::this_task().await));
        }
        self
    }
}

impl Default for Arguments {
    fn default() -> Self {
        Self {
            ttl: Ok(Ttl::default()),
            share: Ok(Share::Exclusive),
            wait: Wait::Forever,
            bound_to: BoundTo::default(),
            label: None,
            is_behind_own_holds: false,
            caller: None,
            ended: None,
        }
    }
}

impl Clone for Arguments {
    fn clone(&self) -> Self {
        let copy = |why: &Error| Error::new(why.kind(), why.to_string());
        Self {
            ttl: self.ttl.as_ref().copied().map_err(copy),
            share: self.share.as_ref().copied().map_err(copy),
            bound_to: self.bound_to.clone(),
            label: self.label.clone(),
            caller: self.caller.clone(),
            ended: self.ended.clone(),
            ..*self
        }
    }
}

/// The setters for the share, of a builder that has a field `arguments`.
macro_rules! share_setters {
    () => {
        /// Asks as a reader. Readers hold a name together, and keep all others out. A reader who comes behind a waiting writer
        /// waits for that writer.
        pub fn shared(self) -> Self {
            self.share($crate::Share::Shared)
        }

        /// Asks for `taken` of the name's `total` permits, all at once or none. `total` is at most 10,000.
        ///
        /// The first user sets `total`. Until the name is free again, another number fails as
        /// [`Invalid`](crate::ErrorKind::Invalid). Redlock has no permits.
        pub fn permits(mut self, taken: u32, total: u32) -> Self {
            self.arguments.share = $crate::Share::permits(taken, total).map_err(Into::into);
            self
        }

        /// Asks for a share that was chosen at run time. Default: all of the name.
        pub fn share(mut self, share: $crate::Share) -> Self {
            self.arguments.share = Ok(share);
            self
        }

        /// Also waits for a hold that this task has acquired. Use it if one task reads and writes a name, and has handed
        /// the other guard to another task, or keeps it outside of `run` in another branch of a `join!`.
        pub fn behind_own_holds(mut self) -> Self {
            self.arguments.is_behind_own_holds = true;
            self
        }
    };
}

/// The setters of a builder that has a field `arguments`.
macro_rules! setters {
    () => {
        /// The length of the lease: a [`Duration`](std::time::Duration) or a [`Ttl`](crate::Ttl), from 10 ms to 24 h. Default: 30 s.
        ///
        /// The lease is renewed at each third of it. After a crash of the holder, other clients wait that long.
        pub fn ttl(mut self, ttl: impl $crate::IntoTtl) -> Self {
            self.arguments.ttl = ttl.into_ttl();
            self
        }

        /// How long to wait: see [`Acquire::wait`](crate::Acquire::wait). Default: without a limit.
        pub fn wait(mut self, wait: impl Into<$crate::Wait>) -> Self {
            self.arguments.wait = wait.into();
            self
        }

        /// See [`Acquire::bound_to`](crate::Acquire::bound_to). Default: this process.
        pub fn bound_to(mut self, bound_to: $crate::BoundTo) -> Self {
            self.arguments.bound_to = bound_to;
            self
        }

        $crate::locks::arguments::share_setters!();
    };
}

pub(super) use setters;
pub(super) use share_setters;
