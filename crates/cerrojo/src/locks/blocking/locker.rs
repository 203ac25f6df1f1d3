//! A locker whose calls block.

use std::sync::Arc;

use super::{guard::Guard, thread::LockerThread};
use crate::{
    Activity, AnyRenewed, Break, Deadline, HolderInfo, IntoLockName, IntoTtl, LockGuard, LockName,
    Options, OwnerId, Result, WaiterInfo, keeper::Hold,
};

/// Acquires locks from one store. Cheap to clone, and shared by any number of threads.
#[derive(Debug)]
pub struct Locker<G> {
    pub(super) locker: crate::AnyLocker,
    /// Gives a hold the type of guard that this locker promises.
    pub(super) guard: fn(Hold) -> G,
    pub(super) thread: Arc<LockerThread>,
}

/// A locker on a store of either kind.
pub type AnyLocker = Locker<crate::AnyGuard>;

/// A locker whose guards have fencing tokens.
pub type FencedLocker = Locker<crate::FencedGuard>;

/// Opens the store that a URL names, with default [`Options`]. See [`crate::connect`], also for errors.
pub fn connect(url: &str) -> Result<AnyLocker> {
    connect_with(url, Options::default())
}

/// [`connect`] with these options.
pub fn connect_with(url: &str, options: Options) -> Result<AnyLocker> {
    let (thread, locker) = LockerThread::start(url.to_owned(), options)?;
    Ok(Locker { locker, guard: crate::AnyGuard::new, thread: Arc::new(thread) })
}

impl AnyLocker {
    /// Whether its locks carry fencing tokens.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.locker.is_fenced()
    }

    /// See [`crate::AnyLocker::into_fenced`], also for errors.
    pub fn into_fenced(self) -> Result<FencedLocker> {
        let locker = self.locker.into_fenced()?.into();
        Ok(Locker { locker, guard: crate::FencedGuard::new, thread: self.thread })
    }
}

impl<G> Clone for Locker<G> {
    fn clone(&self) -> Self {
        Self { locker: self.locker.clone(), guard: self.guard, thread: Arc::clone(&self.thread) }
    }
}

impl<G: LockGuard> Locker<G> {
    /// See [`crate::Locker::resume`], also for errors.
    pub fn resume(
        &self,
        name: impl IntoLockName,
        owner: OwnerId,
        ttl: impl IntoTtl,
    ) -> Result<Guard<G>> {
        let (locker, name, ttl) = (self.locker.clone(), name.into_lock_name()?, ttl.into_ttl()?);
        self.hold(async move { locker.core().resume(&name, owner, ttl).await })
    }

    /// See [`crate::Locker::renew`], also for errors.
    pub fn renew(
        &self,
        name: impl IntoLockName,
        owner: OwnerId,
        ttl: impl IntoTtl,
    ) -> Result<AnyRenewed> {
        let (locker, name, ttl) = (self.locker.clone(), name.into_lock_name()?, ttl.into_ttl()?);
        self.thread.call(async move { locker.renew(name, owner, ttl).await })
    }

    /// See [`crate::Locker::release`], also for errors.
    pub fn release(&self, name: impl IntoLockName, owner: OwnerId) -> Result<()> {
        let (locker, name) = (self.locker.clone(), name.into_lock_name()?);
        self.thread.call(async move { locker.release(&name, owner).await })
    }

    /// See [`crate::Locker::holder`], also for errors.
    pub fn holder(&self, name: impl IntoLockName) -> Result<Option<HolderInfo>> {
        let (locker, name) = (self.locker.clone(), name.into_lock_name()?);
        self.thread.call(async move { locker.holder(&name).await })
    }

    /// See [`crate::Locker::holders`], also for errors.
    pub fn holders(&self, name: impl IntoLockName) -> Result<Vec<HolderInfo>> {
        let (locker, name) = (self.locker.clone(), name.into_lock_name()?);
        self.thread.call(async move { locker.holders(name).await })
    }

    /// See [`crate::Locker::waiters`], also for errors.
    pub fn waiters(&self, name: impl IntoLockName) -> Result<Vec<WaiterInfo>> {
        let (locker, name) = (self.locker.clone(), name.into_lock_name()?);
        self.thread.call(async move { locker.waiters(name).await })
    }

    /// See [`crate::Locker::list`], also for errors.
    pub fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        let (locker, after) = (self.locker.clone(), after.cloned());
        self.thread.call(async move { locker.list(after.as_ref(), limit).await })
    }

    /// See [`crate::Locker::break_lock`], also for errors.
    pub fn break_lock(&self, name: impl IntoLockName, when: Break) -> Result<Option<HolderInfo>> {
        let (locker, name) = (self.locker.clone(), name.into_lock_name()?);
        self.thread.call(async move { locker.break_lock(&name, when).await })
    }

    /// See [`crate::Locker::break_holder`], also for errors.
    pub fn break_holder(
        &self,
        name: impl IntoLockName,
        holder: &str,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        let (locker, name, holder) =
            (self.locker.clone(), name.into_lock_name()?, holder.to_owned());
        self.thread.call(async move { locker.break_holder(&name, &holder, when).await })
    }

    /// See [`crate::Locker::break_waiter`], also for errors.
    pub fn break_waiter(
        &self,
        name: impl IntoLockName,
        waiter: &str,
    ) -> Result<Option<WaiterInfo>> {
        let (locker, name, waiter) =
            (self.locker.clone(), name.into_lock_name()?, waiter.to_owned());
        self.thread.call(async move { locker.break_waiter(&name, &waiter).await })
    }

    /// See [`crate::Locker::set_activity`], also for errors.
    pub fn set_activity(
        &self,
        name: impl IntoLockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        let (locker, name, activity) =
            (self.locker.clone(), name.into_lock_name()?, activity.cloned());
        self.thread.call(async move { locker.set_activity(&name, owner, activity.as_ref()).await })
    }

    /// See [`crate::Locker::downgrade`], also for errors.
    pub fn downgrade(&self, name: impl IntoLockName, owner: OwnerId) -> Result<()> {
        let (locker, name) = (self.locker.clone(), name.into_lock_name()?);
        self.thread.call(async move { locker.downgrade(&name, owner).await })
    }

    /// See [`crate::Locker::leaders`].
    pub fn leaders(&self, name: impl IntoLockName) -> Leaders {
        Leaders { inner: Some(self.locker.leaders(name)), thread: Arc::clone(&self.thread) }
    }

    /// See [`crate::Locker::prune`], also for errors.
    pub fn prune(&self) -> Result<u64> {
        let locker = self.locker.clone();
        self.thread.call(async move { locker.prune().await })
    }

    /// See [`crate::Locker::close`], also for errors.
    pub fn close(&self, deadline: Deadline) -> Result<()> {
        let locker = self.locker.clone();
        self.thread.call(async move { locker.close(deadline).await })
    }

    /// Runs `acquire` on the locker's thread, and makes a guard of its hold.
    pub(super) fn hold(
        &self,
        acquire: impl Future<Output = Result<Hold>> + Send + 'static,
    ) -> Result<Guard<G>> {
        Ok(Guard::new((self.guard)(self.thread.call(acquire)?), &self.thread))
    }
}

/// See [`crate::Leaders`]. The iterator never ends, and each step but the first waits for a change.
#[derive(Debug)]
pub struct Leaders {
    /// `None` after a panic.
    inner: Option<crate::Leaders>,
    thread: Arc<LockerThread>,
}

impl Iterator for Leaders {
    type Item = Result<Option<HolderInfo>>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut inner = self.inner.take()?;
        let answer = self.thread.call(async move { Ok((inner.next().await, inner)) });
        Some(answer.and_then(|(leader, inner)| {
            self.inner = Some(inner);
            leader
        }))
    }
}
