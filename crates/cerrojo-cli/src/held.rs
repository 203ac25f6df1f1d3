//! A lease that is held, of either kind of store, and what a script is told about it.

use cerrojo::{
    AnyLocker, ApproximateGuard, BoundTo, Erased, FencedGuard, Instant, LockName, Locker,
    LostSignal, Result, Ttl,
};

use crate::{
    args::LockArgs,
    deadlock,
    grant::{Grant, unknown_kind},
};

/// A lease that is held and renewed.
pub(crate) struct Held {
    guard: ApproximateGuard,
    grant: Grant,
}

/// The parameters of an acquisition.
pub(crate) struct LockRequest<'a> {
    pub(crate) name: &'a LockName,
    pub(crate) ttl: Ttl,
    pub(crate) lock_args: &'a LockArgs,
    pub(crate) bound_to: BoundTo,
}

impl Held {
    pub(crate) async fn acquire(store: &AnyLocker, request: LockRequest<'_>) -> Result<Self> {
        deadlock::check(store, request.name).await?;
        let ttl = request.ttl;
        let mut held = match store {
            AnyLocker::Fenced(locker) => Self::fenced(ask(locker, request).await?),
            AnyLocker::Approximate(locker) => Self::approximate(ask(locker, request).await?),
            _ => return Err(unknown_kind()),
        };
        // A store grants at least the requested TTL. Only a lock that was handed over starts with less.
        held.grant.ttl = held.grant.ttl.max(ttl);
        Ok(held.settled().await)
    }

    /// Waits for the first renewal of a lock that was handed over with a short validity, so that the command gets the
    /// whole TTL.
    async fn settled(mut self) -> Self {
        let signal = self.signal();
        let is_short = |until: Option<Instant>| {
            until.is_some_and(|until| until.remaining() < self.grant.ttl.get() / 2)
        };
        let mut valid_until = signal.valid_until();
        while is_short(valid_until) {
            valid_until = signal.valid_until_changes(valid_until).await;
        }
        self.grant.valid_until = valid_until;
        self
    }

    fn fenced(guard: FencedGuard) -> Self {
        let (token, store_id) = (guard.token().to_string(), guard.store_id().to_string());
        let mut held = Self::approximate(guard.into_approximate());
        held.grant.token = Some(token);
        held.grant.store_id = Some(store_id);
        held
    }

    fn approximate(guard: ApproximateGuard) -> Self {
        let grant = Grant {
            name: guard.name().clone(),
            owner: guard.owner(),
            token: None,
            store_id: None,
            ttl: guard.ttl(),
            valid_until: guard.valid_until(),
        };
        Self { guard, grant }
    }

    pub(crate) fn grant(&self) -> &Grant {
        &self.grant
    }

    /// Follows the lease, and is cheap to have beside it.
    pub(crate) fn signal(&self) -> LostSignal {
        self.guard.signal()
    }

    /// Ready once the lease can no longer be trusted.
    pub(crate) async fn lost(&self) {
        self.guard.lost().await;
    }

    pub(crate) async fn release(self) -> Result<()> {
        self.guard.release().await
    }

    /// Lets the lease stand until its TTL ends.
    pub(crate) async fn detach(self) -> Result<Grant> {
        self.guard.detach().await?;
        Ok(self.grant)
    }
}

async fn ask<T: cerrojo::Token>(
    locker: &Locker<Erased<T>>,
    request: LockRequest<'_>,
) -> Result<cerrojo::Guard<T>> {
    let acquire = locker.acquire(request.name).ttl(request.ttl).wait(request.lock_args.waiting());
    acquire.bound_to(request.bound_to).await
}
