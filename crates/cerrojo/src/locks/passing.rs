//! The user's side of a lease that the tasks of one locker pass to each other: the request, and a guard without an owner id.

use futures_util::{TryFutureExt, future::BoxFuture};

use super::{
    acquiring::{Arguments, Core},
    any_guard::{LockGuard, unless_lost},
    guard::{from_borrowed_guard, run_until_lost},
    request::setters,
};
use crate::{
    AnyGuard, FencedGuard, LockName, Result,
    keeper::Hold,
    values::presented::{PresentedGrant, PresentedToken},
};
#[cfg(doc)]
use crate::{ErrorKind, Guard};

/// An acquisition with [`passing`](crate::LockRequest::passing) that has not started yet. Await it to get the guard.
#[must_use = "nothing is acquired until this is awaited"]
#[derive(Debug)]
pub struct PassingRequest<'a, G: 'a> {
    core: &'a Core,
    guard: fn(Hold) -> G,
    name: Result<LockName>,
    arguments: Arguments,
}

impl<'a, G: LockGuard> PassingRequest<'a, G> {
    pub(super) fn new(
        core: &'a Core,
        guard: fn(Hold) -> G,
        name: Result<LockName>,
        arguments: Arguments,
    ) -> Self {
        Self { core, guard, name, arguments: Arguments { is_passing: true, ..arguments } }
    }

    setters!();

    /// [`Locker::with`](crate::Locker::with) with these settings. Errors and cancel safety are the same.
    pub async fn with<T>(self, work: impl AsyncFnOnce(&PassingGuard<G>) -> T) -> Result<T> {
        let guard = self.await?;
        let output = guard.run(work(&guard)).await?;
        unless_lost(guard.release().await, output)
    }
}

impl<'a, G> IntoFuture for PassingRequest<'a, G> {
    type Output = Result<PassingGuard<G>>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let (hold, guard) = (self.core.acquire(self.name, self.arguments), self.guard);
        Box::pin(hold.map_ok(move |hold| PassingGuard { guard: guard(hold) }))
    }
}

/// A held lock whose lease may go on to the next task of its locker. [`passing`](crate::LockRequest::passing) asks for one.
///
/// `G` is the guard that the request would give without that option. This one has its fencing token, but no `owner`, `claim`, `detach`
/// or `downgrade`. The store sees one owner for all tasks that pass a lease. With that id, a task could release its successor's lock, or
/// make a guarded write under it.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> cerrojo::Result<()> {
/// # let locks = cerrojo::FencedLocker::connect("memory:").await?;
/// let guard = locks.acquire("counter").passing().await?;
/// println!("counting under token {}", guard.token());
/// guard.release().await
/// # }
/// ```
// Proves: passing
/// ```compile_fail,E0599
/// fn leak(guard: cerrojo::PassingGuard<cerrojo::FencedGuard>) -> cerrojo::OwnerId {
///     guard.owner()
/// }
/// ```
// Proves: passing
/// ```compile_fail,E0277
/// fn write(guard: cerrojo::PassingGuard<cerrojo::FencedGuard>) -> cerrojo::Claim {
///     (&guard).into()
/// }
/// ```
// Proves: passing
/// ```compile_fail,E0277
/// fn unwrap(guard: cerrojo::PassingGuard<cerrojo::FencedGuard>) -> cerrojo::ApproximateGuard {
///     cerrojo::LockGuard::without_token(guard)
/// }
/// ```
#[must_use = "dropping the guard releases the lock"]
#[clippy::has_significant_drop]
#[derive(Debug)]
pub struct PassingGuard<G> {
    guard: G,
}

/// The getters of a type `PassingGuard` whose field `guard` is a `G`, or dereferences to one.
macro_rules! getters {
    () => {
        impl<G: $crate::LockGuard> PassingGuard<G> {
            /// See [`Guard::state`](crate::Guard::state).
            pub fn state(&self) -> $crate::LeaseState {
                self.signal().state()
            }

            /// See [`Guard::valid_until`](crate::Guard::valid_until).
            pub fn valid_until(&self) -> Option<$crate::Instant> {
                self.signal().valid_until()
            }

            /// See [`Guard::remaining`](crate::Guard::remaining).
            pub fn remaining(&self) -> std::time::Duration {
                self.valid_until().map($crate::Instant::remaining).unwrap_or_default()
            }

            /// See [`Guard::ttl`](crate::Guard::ttl).
            pub fn ttl(&self) -> $crate::Ttl {
                self.signal().ttl()
            }

            /// The name of the lock.
            pub fn name(&self) -> $crate::LockName {
                self.signal().name().clone()
            }

            /// An owned, cloneable signal for spawned tasks. It says "released" once this guard has ended, whoever has the lease then.
            pub fn signal(&self) -> $crate::LostSignal {
                self.guard.lost_signal()
            }
        }

        impl PassingGuard<$crate::FencedGuard> {
            /// The fencing token. It is greater than that of the task before.
            pub fn token(&self) -> $crate::FencingToken {
                self.guard.token()
            }

            /// See [`Guard::store_id`](crate::Guard::store_id).
            pub fn store_id(&self) -> $crate::StoreId {
                self.guard.store_id()
            }
        }

        impl PassingGuard<$crate::AnyGuard> {
            /// The fencing token; `None` from an approximate store.
            pub fn token(&self) -> Option<$crate::FencingToken> {
                self.guard.token()
            }

            /// The id of the store that granted the token; `None` from an approximate store.
            pub fn store_id(&self) -> Option<$crate::StoreId> {
                self.guard.store_id()
            }
        }

        /// For fences: hand them the guard itself.
        impl From<&PassingGuard<$crate::FencedGuard>> for PresentedGrant {
            fn from(passing: &PassingGuard<$crate::FencedGuard>) -> Self {
                Self::from(&passing.guard)
            }
        }

        impl From<&PassingGuard<$crate::FencedGuard>> for PresentedToken {
            fn from(passing: &PassingGuard<$crate::FencedGuard>) -> Self {
                Self::from(&passing.guard)
            }
        }

        // Inside of `with`, `guard` is a reference already.
        from_borrowed_guard!(
            &PassingGuard<$crate::FencedGuard> as PassingGuard<$crate::FencedGuard>:
            PresentedGrant, PresentedToken
        );
    };
}

#[cfg(feature = "blocking")]
pub(super) use getters;

getters!();

impl<G: LockGuard> PassingGuard<G> {
    /// See [`Guard::lost`], also for cancel safety.
    pub async fn lost(&self) {
        self.signal().lost().await;
    }

    /// See [`Guard::run`], also for errors and cancel safety.
    pub async fn run<F: Future>(&self, work: F) -> Result<F::Output> {
        run_until_lost(&self.signal(), work).await
    }

    /// Gives the lock to the next task of this locker, or releases it. Dropping the guard does the same.
    ///
    /// # Errors
    ///
    /// As [`Guard::release`]. When the lease is passed, the store is not asked. So this may succeed where that call would have
    /// found the lease [lost](ErrorKind::Lost), as after a break.
    ///
    /// # Cancel safety
    ///
    /// As [`Guard::release`].
    pub async fn release(self) -> Result<()> {
        self.guard.without_token().release().await
    }
}

impl PassingGuard<AnyGuard> {
    /// The guard with its token, which a fence takes.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] from an approximate store. The lock is released then.
    pub fn into_fenced(self) -> Result<PassingGuard<FencedGuard>> {
        self.guard.into_fenced().map(|guard| PassingGuard { guard })
    }
}
