//! A store that grants leases.

use std::{fmt::Debug, time::Duration};

use super::{Inspect, Lease, Request};
use crate::{
    Activity, Error, ErrorKind, HolderInfo, LockName, OwnerId, Result, Share, Ttl, WaiterInfo,
};

/// The longest that a call may take before its outcome counts as unknown, unless a backend sets less.
pub const CALL_LIMIT: Duration = Duration::from_secs(5);

pub(crate) type TokenOf<B> = <<B as Backend>::Lease as Lease>::Token;

/// A store's answer to a [`Request`].
#[derive(Debug)]
pub enum Acquired<L> {
    /// The request's owner holds the lock.
    Granted(L),
    /// Another owner held the lock until waiting was over, or the request was cancelled.
    Refused(Refusal),
}

/// Why a lock was not granted, as far as the store can tell.
#[derive(Debug, Default)]
pub struct Refusal {
    pub(crate) holder: Option<Box<HolderInfo>>,
    pub(crate) why: Option<Box<dyn std::error::Error + Send + Sync>>,
    pub(crate) waiter: Option<Box<WaiterInfo>>,
    /// Whether the core need not look for a waiter.
    pub(crate) is_explained: bool,
    pub(crate) is_removed: bool,
}

impl Refusal {
    /// A refusal because of this holder.
    #[must_use]
    pub fn by(holder: Option<HolderInfo>) -> Self {
        Self { holder: holder.map(Box::new), ..Self::default() }
    }

    /// The end of a wait whose waiter was [removed](Inspect::break_waiter).
    #[must_use]
    pub fn removed() -> Self {
        Self { is_removed: true, is_explained: true, ..Self::default() }
    }

    /// Names the waiter, if any, that keeps the request out. Without this call, the core reads the queue.
    #[must_use]
    pub fn behind(self, waiter: Option<WaiterInfo>) -> Self {
        Self { waiter: waiter.map(Box::new), is_explained: true, ..self }
    }

    /// Adds a reason, which the user finds as the error's source.
    #[must_use]
    pub fn because(self, why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self { why: Some(why.into()), ..self }
    }

    /// The holder, if the store can tell.
    #[must_use]
    pub fn holder(&self) -> Option<&HolderInfo> {
        self.holder.as_deref()
    }
}

/// A store that grants leases.
///
/// Constructors do no I/O; a `connect` may.
pub trait Backend: Inspect + Debug + Send + Sync + 'static {
    /// The store's lease. Its token type says whether the locks are fenced or approximate.
    type Lease: Lease;

    /// The backend's short name, for labels and messages: `local`, `redis`.
    fn kind(&self) -> &'static str;

    /// Whether the store grants this share. The core asks before any I/O, for each share but the exclusive one.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] with the reason if it does not. That is the default.
    fn offers(&self, share: Share) -> Result<()> {
        if share.is_exclusive() { Ok(()) } else { Err(only_exclusive(self.kind())) }
    }

    /// Grants a lease, waiting as the request says.
    ///
    /// The request's end of waiting may be overrun by one call to the store, no more. A request that waits leaves
    /// the store's queue when it ends in any way.
    ///
    /// # Errors
    ///
    /// See the [module](super). After an error the owner may hold the lock: the core calls
    /// [`Backend::give_back`] or asks again.
    ///
    /// # Cancel safety
    ///
    /// The future is dropped only when the runtime shuts down; [`Request::cancelled`] tells it to stop. The caller's task polls
    /// it first. Another task takes over when the call is slow or the caller has gone.
    fn acquire(
        &self,
        request: &Request,
    ) -> impl Future<Output = Result<Acquired<Self::Lease>>> + Send;

    /// Removes the lease and the waiter of `owner`: the clean-up after an acquire whose outcome is unknown. The default of
    /// [`Backend::release`] calls it too, with an owner id from any process.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when it held nothing. Any other: unknown; the core asks again, or the TTL ends the lease.
    fn give_back(&self, name: &LockName, owner: OwnerId)
    -> impl Future<Output = Result<()>> + Send;

    /// Resumes the lease that `owner` holds, acquired anywhere, and sets its TTL to `ttl` in the same step.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when it does not hold the lock: like a renewal it never re-creates.
    fn resume(
        &self,
        name: &LockName,
        owner: OwnerId,
        ttl: Ttl,
    ) -> impl Future<Output = Result<Self::Lease>> + Send;

    /// Renews a lease by its owner id, so that it ends `ttl` from now or later. Background renewal continues. Dropping
    /// the returned lease changes nothing.
    ///
    /// # Errors
    ///
    /// As [`Backend::resume`].
    fn renew(
        &self,
        name: &LockName,
        owner: OwnerId,
        ttl: Ttl,
    ) -> impl Future<Output = Result<Self::Lease>> + Send {
        async move {
            let mut lease = self.resume(name, owner, ttl).await?;
            lease.detach().await?;
            Ok(lease)
        }
    }

    /// Makes the exclusive lease of `owner` a shared one, in one step. The readers at the head of the queue then enter.
    ///
    /// The lease keeps its owner and token, and ends no sooner than before. Its [`Lease`] value goes on working. A lease that is
    /// shared already stays as it is.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when `owner` does not hold the lock, or it is broken; [`no_downgrade`](super::no_downgrade) for
    /// permits. Default: [`ErrorKind::Invalid`].
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    fn downgrade(
        &self,
        _name: &LockName,
        _owner: OwnerId,
    ) -> impl Future<Output = Result<()>> + Send {
        std::future::ready(Err(only_exclusive(self.kind())))
    }

    /// Keeps `activity` with the lease of `owner`, as [`HolderInfo::activity`]. It changes nothing else. Default: it is not kept.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when `owner` does not hold the lock. After any other error it is unknown.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    fn set_activity(
        &self,
        _name: &LockName,
        _owner: OwnerId,
        _activity: Option<&Activity>,
    ) -> impl Future<Output = Result<()>> + Send {
        std::future::ready(Ok(()))
    }

    /// How long a holder with this TTL must stand back after its release, so that a waiter gets the lock before it. Default: zero,
    /// which is right for a store that serves its waiters in order.
    fn stand_back(&self, _ttl: Ttl) -> Duration {
        Duration::ZERO
    }

    /// Opens the same store with new connections, to release or detach the leases of a runtime that has ended. A backend that
    /// needs no runtime returns a clone. Default: `None`, and such leases end by their TTL.
    ///
    /// # Errors
    ///
    /// As when the store was first opened.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    fn anew(&self) -> impl Future<Output = Result<Option<Self>>> + Send
    where
        Self: Sized,
    {
        std::future::ready(Ok(None))
    }

    /// Ends the backend's own sessions and leaves all queues. [`Locker::close`](crate::Locker::close) calls it when all leases
    /// are released. Default: nothing.
    ///
    /// # Cancel safety
    ///
    /// When dropped, the remaining sessions expire by themselves.
    fn close(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Releases a lease by its owner id. Unlike [`Backend::give_back`] it reads the lease first and names the state that it has
    /// seen, so a late release does not undo a renewal.
    ///
    /// # Errors
    ///
    /// As [`Backend::give_back`].
    fn release(&self, name: &LockName, owner: OwnerId) -> impl Future<Output = Result<()>> + Send {
        self.give_back(name, owner)
    }

    /// Releases a lease by its owner id, if it still has this [version](Lease::version). Otherwise it stays, and its present version is
    /// returned. So a request that a lock server passes on late does no harm. Default: [`Backend::release`].
    ///
    /// # Errors
    ///
    /// As [`Backend::give_back`].
    fn release_version(
        &self,
        name: &LockName,
        owner: OwnerId,
        _version: u64,
    ) -> impl Future<Output = Result<Option<u64>>> + Send {
        async move { self.release(name, owner).await.map(|()| None) }
    }

    /// Removes what a failed acquire has left in this backend's own sessions. Unlike [`Backend::give_back`] it never ends a lease
    /// that `owner` has got through another backend value. Default: nothing, which is right if all ends by its TTL.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any await.
    fn withdraw(&self, _name: &LockName, _owner: OwnerId) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
}

pub(crate) fn only_exclusive(kind: &str) -> Error {
    let message = format!("the store `{kind}` has exclusive locks only: no readers and no permits");
    Error::new(ErrorKind::Invalid, message)
}
