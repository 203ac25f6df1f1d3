//! A locker of either kind.

use std::{sync::Arc, time::Duration};

use super::{
    acquiring::Core,
    any_guard::{forward, not_fenced},
    sets::NameList,
};
use crate::{
    AcquireAll, AcquireAny, Activity, AfterTerm, AnyGuard, AnyRenewed, Break, Deadline, Delegated,
    Erased, FencedLocker, FencingToken, Forget, HolderInfo, Identity, IntoLockName, IntoTtl,
    JobInfo, Leaders, LockName, LockRequest, Locker, NoToken, Once, OnceRequest, OwnerId,
    OwnerOrigin, Result, Ttl, Wait, WaiterInfo,
    spi::{JobChange, JobChanged, Request},
};

/// A locker on a store that may be approximate, such as Redis. Each [guard](AnyGuard) says which promise the store makes.
///
/// Code that needs a fencing token calls [`into_fenced`](Self::into_fenced) once, at its start.
///
/// ```
/// use cerrojo::{AnyGuard, AnyLocker};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> cerrojo::Result<()> {
/// let guard = AnyLocker::connect("memory:").await?.acquire("report").await?;
/// match &guard {
///     AnyGuard::Fenced(guard) => println!("token {}", guard.token()),
///     AnyGuard::Approximate(_) => println!("a second holder is possible"),
/// }
/// guard.release().await
/// # }
/// ```
#[non_exhaustive]
#[derive(Clone, Debug)]
pub enum AnyLocker {
    /// For correctness: every grant carries a fencing token.
    Fenced(Locker<Erased<FencingToken>>),
    /// For efficiency: there may be two holders at times.
    Approximate(Locker<Erased<NoToken>>),
}

impl AnyLocker {
    pub(super) fn core(&self) -> &Arc<Core> {
        match self {
            Self::Fenced(locker) => &locker.core,
            Self::Approximate(locker) => &locker.core,
        }
    }

    /// Whether its locks carry fencing tokens.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        matches!(self, Self::Fenced(_))
    }

    /// Converts it to a locker whose guards have a token.
    ///
    /// # Errors
    ///
    /// [`Invalid`](crate::ErrorKind::Invalid) for an approximate store.
    pub fn into_fenced(self) -> Result<FencedLocker> {
        match self {
            Self::Fenced(locker) => Ok(locker.into()),
            Self::Approximate(_) => Err(not_fenced()),
        }
    }

    /// See [`FencedLocker::acquire`], also for errors and cancel safety.
    pub fn acquire(&self, name: impl IntoLockName) -> LockRequest<'_, AnyGuard> {
        LockRequest::new(self.core(), AnyGuard::new, name)
    }

    /// See [`FencedLocker::try_acquire`], also for errors and cancel safety.
    pub fn try_acquire(&self, name: impl IntoLockName) -> LockRequest<'_, AnyGuard> {
        self.acquire(name).wait(Wait::No)
    }

    /// See [`Locker::with`], also for errors and cancel safety.
    pub async fn with<T>(
        &self,
        name: impl IntoLockName,
        work: impl AsyncFnOnce(&AnyGuard) -> T,
    ) -> Result<T> {
        self.acquire(name).with(work).await
    }

    /// See [`Locker::acquire_all`], also for errors and cancel safety.
    pub fn acquire_all(
        &self,
        names: impl IntoIterator<Item: IntoLockName>,
    ) -> AcquireAll<'_, AnyGuard> {
        AcquireAll::new(self.core(), AnyGuard::new, NameList::ordered(names))
    }

    /// See [`Locker::acquire_any`], also for errors and cancel safety.
    pub fn acquire_any(
        &self,
        names: impl IntoIterator<Item: IntoLockName>,
    ) -> AcquireAny<'_, AnyGuard> {
        AcquireAny::new(self.core(), AnyGuard::new, NameList::of(names))
    }

    /// See [`Locker::lead`], also for errors and cancel safety.
    pub async fn lead<A: AfterTerm>(
        &self,
        name: impl IntoLockName,
        candidate: impl Into<String>,
        work: impl AsyncFnMut(&AnyGuard) -> A,
    ) -> Result<A::Output> {
        self.acquire(name).lead(candidate, work).await
    }

    /// See [`Locker::leaders`].
    pub fn leaders(&self, name: impl IntoLockName) -> Leaders {
        Leaders::new(Arc::clone(self.core()), name.into_lock_name())
    }

    /// See [`Locker::once`].
    pub fn once(&self, name: impl IntoLockName, once: &Once) -> OnceRequest<AnyGuard> {
        OnceRequest::new(self.core(), AnyGuard::new, name, once)
    }

    /// See [`Locker::resume`], also for errors and cancel safety.
    pub async fn resume(
        &self,
        name: impl IntoLockName,
        owner: OwnerId,
        ttl: impl IntoTtl,
    ) -> Result<AnyGuard> {
        let (name, ttl) = (&name.into_lock_name()?, ttl.into_ttl()?);
        self.core().resume(name, owner, ttl).await.map(AnyGuard::new)
    }

    /// See [`Locker::renew`], also for errors and cancel safety.
    pub async fn renew(
        &self,
        name: impl IntoLockName,
        owner: OwnerId,
        ttl: impl IntoTtl,
    ) -> Result<AnyRenewed> {
        let (name, ttl) = (&name.into_lock_name()?, ttl.into_ttl()?);
        match self {
            Self::Fenced(locker) => locker.renew(name, owner, ttl).await.map(AnyRenewed::Fenced),
            Self::Approximate(locker) => {
                locker.renew(name, owner, ttl).await.map(AnyRenewed::Approximate)
            }
        }
    }

    /// See [`Locker::holder`], also for errors and cancel safety.
    #[deprecated(since = "0.2.0", note = "use `holders`, whose first entry is the earliest holder")]
    pub async fn holder_of(&self, name: impl IntoLockName) -> Result<Option<HolderInfo>> {
        self.holder(&name.into_lock_name()?).await
    }

    forward! { Locker:
        fn identity() -> &Identity;
        fn stand_back(ttl: Ttl) -> Duration;
    }

    forward! { Locker:
        async fn acquire_for(request: Request, origin: OwnerOrigin) -> Result<Delegated>;
        async fn resume_for(name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<Delegated>;
        async fn release(name: &LockName, owner: OwnerId) -> Result<()>;
        async fn release_version(name: &LockName, owner: OwnerId, version: u64) -> Result<Option<u64>>;
        async fn list(after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>>;
        async fn holder(name: &LockName) -> Result<Option<HolderInfo>>;
        async fn holders(name: impl IntoLockName) -> Result<Vec<HolderInfo>>;
        async fn waiters(name: impl IntoLockName) -> Result<Vec<WaiterInfo>>;
        async fn break_lock(name: &LockName, when: Break) -> Result<Option<HolderInfo>>;
        async fn break_holder(name: &LockName, holder: &str, when: Break) -> Result<Option<HolderInfo>>;
        async fn downgrade(name: &LockName, owner: OwnerId) -> Result<()>;
        async fn break_waiter(name: &LockName, waiter: &str) -> Result<Option<WaiterInfo>>;
        async fn set_activity(name: &LockName, owner: OwnerId, activity: Option<&Activity>) -> Result<()>;
        async fn job(name: impl IntoLockName) -> Result<JobInfo>;
        async fn jobs(after: Option<&LockName>, limit: usize) -> Result<Vec<JobInfo>>;
        async fn forget_runs(name: impl IntoLockName, which: Forget) -> Result<usize>;
        async fn job_as_stored(name: &LockName) -> Result<JobInfo>;
        async fn change_job(name: &LockName, change: &JobChange) -> Result<JobChanged>;
        async fn prune() -> Result<u64>;
        async fn close(deadline: Deadline) -> Result<()>;
    }
}

impl From<FencedLocker> for AnyLocker {
    fn from(locker: FencedLocker) -> Self {
        Self::Fenced(Locker::clone(&locker))
    }
}
