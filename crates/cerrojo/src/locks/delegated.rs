//! A lease that was acquired for another process.

use std::{fmt, sync::Arc};

#[cfg(doc)]
use crate::ErrorKind;
use crate::{
    ApproximateGuard, Guard, Instant, LockName, OwnerId, Result, Share, StoreId, Ttl,
    keeper::{
        Shared,
        delegation::{self, Others},
        limited,
    },
    spi::BoxLease,
};

/// A lease from [`Locker::acquire_for`](crate::Locker::acquire_for). Nothing renews it, and dropping it does not release it.
pub struct Delegated {
    shared: Arc<Shared>,
    name: LockName,
    lease: BoxLease,
    /// What the lease said when it was granted or found. A lease in a session may say otherwise later.
    share: Share,
    ttl: Ttl,
    valid_until: Instant,
    version: Option<u64>,
    is_in_session: bool,
}

impl Delegated {
    pub(super) fn new(shared: &Arc<Shared>, name: &LockName, lease: BoxLease) -> Self {
        Self {
            shared: Arc::clone(shared),
            name: name.clone(),
            share: lease.share(),
            ttl: lease.ttl(),
            valid_until: shared.validity(&lease).until,
            version: lease.version(),
            is_in_session: !lease.ends_by_itself(),
            lease,
        }
    }

    /// The owner id, a secret. It differs from the request's if the store needed several attempts.
    #[must_use]
    pub fn owner(&self) -> OwnerId {
        self.lease.owner()
    }

    /// The number of the fencing token; `None` from an approximate store.
    #[must_use]
    pub fn token(&self) -> Option<u64> {
        self.lease.grant().map(|grant| grant.number.get())
    }

    /// The id of the store that granted the token; `None` from an approximate store.
    #[must_use]
    pub fn store_id(&self) -> Option<StoreId> {
        self.lease.grant().map(|grant| grant.store)
    }

    /// What the lease took of its name when it was granted or found.
    #[must_use]
    pub fn share(&self) -> Share {
        self.share
    }

    /// The TTL that the store granted.
    #[must_use]
    pub fn ttl(&self) -> Ttl {
        self.ttl
    }

    /// Until when the lease may be acted on, even if this process dies.
    #[must_use]
    pub fn valid_until(&self) -> Instant {
        self.valid_until
    }

    /// The lease's state when it was granted or found, for [`Locker::release_version`](crate::Locker::release_version). `None`: the
    /// store has no number for it.
    #[must_use]
    pub fn version(&self) -> Option<u64> {
        self.version
    }

    /// Whether the lease is in a session of this process, and may outlast its TTL there. If so, [detach](Self::detach) it soon.
    #[must_use]
    pub fn is_in_session(&self) -> bool {
        self.is_in_session
    }

    /// Releases the lease. This needs fewer calls to the store than a release by the owner id.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when it was not held any more; otherwise it is unknown.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn release(mut self) -> Result<()> {
        limited("release", self.lease.release()).await
    }

    /// As [`release`](Self::release), also for errors and cancel safety, but a lease that has been renewed since stays. That is
    /// [`ErrorKind::Lost`] too.
    pub async fn release_unchanged(mut self) -> Result<()> {
        limited("release", self.lease.abandon()).await
    }

    /// Takes the lease out of this process's session. It then lasts for one TTL, or longer if it was renewed.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when it was not held any more. After any other error it still lasts as long as was promised.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn detach(mut self) -> Result<()> {
        limited("detach", self.lease.detach()).await
    }

    /// Renews the lease in this process from now on. [`Guard::detach`] ends that, and a dropped guard releases.
    ///
    /// # Panics
    ///
    /// Outside of a Tokio runtime.
    pub fn keep(self) -> ApproximateGuard {
        self.into_guard(Others::Ignored)
    }

    /// As [`keep`](Self::keep), but the guard releases nothing once another process has renewed the lease. Both `release` and
    /// `detach` then leave the lease in the store, and report [`ErrorKind::Lost`].
    ///
    /// Each renewal costs a read more. That read misses a renewal that comes between it and the keeper's own. After a failed
    /// read or renewal, the lease counts as renewed by another process. If the runtime ends before the release, the lease is
    /// renewed once more, and ends with its TTL.
    ///
    /// # Panics
    ///
    /// Outside of a Tokio runtime.
    pub fn keep_until_taken_over(self) -> ApproximateGuard {
        self.into_guard(Others::Absent)
    }

    fn into_guard(self, others: Others) -> ApproximateGuard {
        let hold = delegation::keep(&self.shared, self.name, self.lease, others);
        hold.signal.accept();
        Guard::new(hold)
    }
}

impl fmt::Debug for Delegated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delegated")
            .field("owner", &self.owner())
            .field("token", &self.token())
            .finish_non_exhaustive()
    }
}
