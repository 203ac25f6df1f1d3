//! A request for one name: its settings, and the types that a caller may give for them. Awaiting it calls `Core::acquire`.

use std::time::Duration;

use futures_util::{TryFutureExt, future::BoxFuture};

use super::{
    acquiring::{Arguments, Core},
    any_guard::{LockGuard, run_and_release},
    leaders::lead,
    passing::PassingRequest,
};
use crate::{AfterTerm, Error, LockName, Result, Ttl, keeper::Hold};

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
        /// The length of the lease: a `Duration` or a `Ttl`, from 10 ms to 24 h. Default: 30 s.
        ///
        /// The lease is renewed at each third of it. After a crash of the holder, other clients wait that long. During an
        /// outage of the store, the holder may work for at most that long.
        pub fn ttl(mut self, ttl: impl $crate::IntoTtl) -> Self {
            self.arguments.ttl = ttl.into_ttl();
            self
        }

        /// How long to wait: a `Duration` from now, a `Deadline`, or a `Wait`. Default: without a limit.
        pub fn wait(mut self, wait: impl Into<$crate::Wait>) -> Self {
            self.arguments.wait = wait.into();
            self
        }

        /// The processes that must have ended before a store may pass the lease on early. Default: this process.
        pub fn bound_to(mut self, bound_to: $crate::BoundTo) -> Self {
            self.arguments.bound_to = bound_to;
            self
        }

        $crate::locks::request::share_setters!();
    };
}

pub(super) use setters;
pub(super) use share_setters;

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

    /// Lets the tasks of this locker pass one lease to each other, which saves calls to the store when many of them want one name.
    ///
    /// Each task gets a greater fencing token, and the tasks that share a lease are one turn in the store's queue. The lease goes only to tasks that
    /// waited already when it was asked for: at most 63, and for at most 2 ms. They must ask with this option and the same TTL, on
    /// the same runtime. Readers, permits and requests that do not wait take no part.
    ///
    /// `local`, `memory`, `postgres`, `redis` and `redlock` pass a lease without a call. `etcd` and `zookeeper` make one call in place of two.
    /// On other fenced stores it saves no call.
    ///
    /// The store shows the first task's token and start for all of them, and a break hits whichever task has the lease.
    pub fn passing(self) -> PassingRequest<'a, G> {
        PassingRequest::new(self.core, self.guard, self.name, self.arguments)
    }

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
