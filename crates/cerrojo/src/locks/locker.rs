//! [`Locker`] with all its methods, and its request [`Acquire`]. They pass each call to the core, and give its result a type.

use std::{
    marker::PhantomData,
    panic::{RefUnwindSafe, UnwindSafe},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use futures_util::TryFutureExt;
use sync_wrapper::SyncFuture;

use super::{
    acquiring::{Arguments, Core},
    any_guard::run_and_release,
    leaders::lead,
    options::check_label,
    passing::PassingRequest,
    request::{IntoLockName, IntoTtl, share_setters},
    sets::NameList,
};
#[cfg(doc)]
use crate::LockRequest;
use crate::{
    AcquireAll, AcquireAny, Activity, AfterTerm, BoundTo, Delegated, Error, ErrorKind, Forget,
    Guard, HolderInfo, Identity, JobInfo, Leaders, LockName, Once, OnceRequest, Options, OwnerId,
    OwnerOrigin, Renewed, Result, Share, Ttl, Wait, WaiterInfo,
    clock::{self, Deadline},
    keeper::delegation,
    spi::{ArcBackend, Backend, Break, JobChange, JobChanged, Request, TokenOf, erased::erase},
};

/// A locker with its backend in its type, for code that is generic over stores. Most programs use [`FencedLocker`](crate::FencedLocker), which has all
/// these methods too. Cheap to clone; clones share everything.
///
/// ```
/// use cerrojo::{FencedLocker, FencedStore, Locker};
///
/// async fn pay(locks: &Locker<impl FencedStore>) -> cerrojo::Result<()> {
///     locks.with("invoices/42", async |guard| println!("paid under token {}", guard.token())).await
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> cerrojo::Result<()> {
/// let locks = FencedLocker::connect("memory:").await?;
/// pay(&locks).await
/// # }
/// ```
#[derive(Debug)]
pub struct Locker<B> {
    pub(super) core: Arc<Core>,
    /// The core has the backend behind `dyn`. Its type only decides the type of the guards.
    backend: PhantomData<fn() -> B>,
}

impl<B: RefUnwindSafe> UnwindSafe for Locker<B> {}
impl<B: RefUnwindSafe> RefUnwindSafe for Locker<B> {}

impl<B> Clone for Locker<B> {
    fn clone(&self) -> Self {
        Self { core: Arc::clone(&self.core), backend: PhantomData }
    }
}

impl<B: Backend> Locker<B> {
    /// A locker with default [`Options`]. Does no I/O.
    pub fn new(backend: B) -> Self {
        Self::with_options(backend, Options::default())
    }

    /// A locker with these options. Does no I/O.
    pub fn with_options(backend: B, options: Options) -> Self {
        Self { core: Arc::new(Core::new(erase(backend), options)), backend: PhantomData }
    }

    /// See [`FencedLocker::acquire`](crate::FencedLocker::acquire), also for errors and cancel safety.
    pub fn acquire<N>(&self, name: N) -> Acquire<'_, B>
    where
        N: TryInto<LockName>,
        N::Error: Into<Error>,
    {
        Acquire::new(self, name)
    }

    /// See [`FencedLocker::try_acquire`](crate::FencedLocker::try_acquire), also for errors and cancel safety.
    pub fn try_acquire<N>(&self, name: N) -> Acquire<'_, B>
    where
        N: TryInto<LockName>,
        N::Error: Into<Error>,
    {
        self.acquire(name).wait(Wait::No)
    }

    /// Acquires `name`, [runs](Guard::run) `work` under the lock, and releases it. [`LockRequest::with`] does the same with other settings.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> cerrojo::Result<()> {
    /// # let locks = cerrojo::FencedLocker::connect("memory:").await?;
    /// let receipt = locks.with("invoices/42", async |guard| format!("paid under {}", guard.token())).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Locker::acquire`]: the work has not begun. [`ErrorKind::Lost`] when the lease was lost before its release: the work
    /// may be done in part or in whole. A release without an answer is no error: it is retried in the background.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `work`. The lock is released in the background, as after a panic.
    pub async fn with<T>(
        &self,
        name: impl IntoLockName,
        work: impl AsyncFnOnce(&Guard<TokenOf<B>>) -> T,
    ) -> Result<T> {
        Acquire::new(self, name).with(work).await
    }

    /// Acquires all of `names` or none: 1 to 1,000 names, with one deadline and one loss signal.
    ///
    /// The names are taken one after the other, ordered by their bytes. So callers with overlapping sets never deadlock, unless
    /// they hold other locks too. The earlier names are held while a later one is awaited.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> cerrojo::Result<()> {
    /// # let locks = cerrojo::FencedLocker::connect("memory:").await?;
    /// let both = locks.acquire_all(["account/9", "account/7"]).await?;
    /// for guard in &both {
    ///     println!("{} under token {}", guard.name(), guard.token());
    /// }
    /// both.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Locker::acquire`], for the name that failed. The names before it are released.
    ///
    /// # Cancel safety
    ///
    /// As [`Locker::acquire`]. The names that were taken are released in the background.
    pub fn acquire_all(
        &self,
        names: impl IntoIterator<Item: IntoLockName>,
    ) -> AcquireAll<'_, Guard<TokenOf<B>>> {
        AcquireAll::new(&self.core, Guard::new, NameList::ordered(names))
    }

    /// Acquires one of `names`, 1 to 1,000 of them: the first in this order that is free, or else the first that is granted.
    ///
    /// It waits in the queue of every name. Before it returns, it has left the other queues, and released a further grant.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> cerrojo::Result<()> {
    /// # let locks = cerrojo::FencedLocker::connect("memory:").await?;
    /// let first = locks.acquire_any(["gpu/0", "gpu/1"]).await?;
    /// let second = locks.acquire_any(["gpu/0", "gpu/1"]).await?;
    /// assert_eq!([first.name().as_str(), second.name().as_str()], ["gpu/0", "gpu/1"]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Contended`] when all names were refused, with the reason for one of them. A name that is in use with
    /// another number of permits is asked again each second, unless all names are: that is [`ErrorKind::Invalid`].
    /// Any other error of [`Locker::acquire`] for one name ends the whole request.
    ///
    /// # Cancel safety
    ///
    /// As [`Locker::acquire`].
    pub fn acquire_any(
        &self,
        names: impl IntoIterator<Item: IntoLockName>,
    ) -> AcquireAny<'_, Guard<TokenOf<B>>> {
        AcquireAny::new(&self.core, Guard::new, NameList::of(names))
    }

    /// Stands for election as `candidate`, runs `work` during each term, and then stands again behind the other candidates.
    ///
    /// A term is an exclusive hold of `name`, and `work` gets its guard. The term ends when the work returns. It also ends when the
    /// lease is lost, and the work is [dropped](Guard::run) then. To stop standing, return
    /// [`ControlFlow::Break`](std::ops::ControlFlow::Break). The candidate keeps standing through outages of the store.
    ///
    /// ```
    /// # use std::ops::ControlFlow;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> cerrojo::Result<()> {
    /// # let locks = cerrojo::FencedLocker::connect("memory:").await?;
    /// let token = locks.lead("scheduler", "node-3", async |term| ControlFlow::Break(term.token())).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] and [`ErrorKind::Corrupt`] as [`Locker::acquire`]; `candidate` has at most 256 bytes.
    /// [`ErrorKind::Unavailable`] once the locker is closed. With a [`wait`](LockRequest::wait), any error after that deadline.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `work`. Dropping it resigns, or withdraws the candidate.
    pub async fn lead<A: AfterTerm>(
        &self,
        name: impl IntoLockName,
        candidate: impl Into<String>,
        work: impl AsyncFnMut(&Guard<TokenOf<B>>) -> A,
    ) -> Result<A::Output> {
        Acquire::new(self, name).lead(candidate, work).await
    }

    /// Follows who [leads](Locker::lead) `name`.
    pub fn leaders(&self, name: impl IntoLockName) -> Leaders {
        Leaders::new(Arc::clone(&self.core), name.into_lock_name())
    }

    /// Runs a job once for its period or key, however many processes call this, and whenever each of them does.
    ///
    /// The store records the run under the lock `name`, before the job starts. So a period is started at most once, even if the job
    /// fails or its process dies, unless it has [`retries`](OnceRequest::retries). A key is repeated until a run succeeds, and the other callers wait
    /// for that. Only a store that loses an acknowledged write can start a job more often. This is no scheduler: call it from a timer.
    ///
    /// ```
    /// use cerrojo::{Once, Outcome};
    ///
    /// # async fn migrate() -> std::io::Result<()> { Ok(()) }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let locks = cerrojo::FencedLocker::connect("memory:").await?;
    /// let request = locks.once("migrate", &Once::for_key("v7")?);
    /// let task = tokio::spawn(request.run(async |_guard, _run| migrate().await));
    /// if let Outcome::Ran(result) = task.await?? {
    ///     result?;
    /// }
    /// assert!(locks.job("migrate").await?.last_success().is_some());
    /// # Ok(())
    /// # }
    /// ```
    pub fn once(&self, name: impl IntoLockName, once: &Once) -> OnceRequest<Guard<TokenOf<B>>> {
        OnceRequest::new(&self.core, Guard::new, name, once)
    }

    /// The last runs of the job `name`. It has none if it has never run [once](Locker::once).
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] from a store that keeps no runs, and [`ErrorKind::Corrupt`] for a damaged record; else as
    /// [`Locker::holders`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn job(&self, name: impl IntoLockName) -> Result<JobInfo> {
        self.core.job(&name.into_lock_name()?).await
    }

    /// Up to `limit` jobs, by name, from the first name after `after`. Each costs a read. A damaged record is left out, with a
    /// warning in the log. Other errors and cancel safety are those of [`Locker::job`].
    pub async fn jobs(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<JobInfo>> {
        SyncFuture::new(self.core.jobs(after, limit)).await
    }

    /// Removes runs from the record of the job `name`, and counts them. It does not stop a job that is running.
    ///
    /// # Errors
    ///
    /// As [`Locker::job`], and when the outcome is unknown.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn forget_runs(&self, name: impl IntoLockName, which: Forget) -> Result<usize> {
        Ok(self.change_job(&name.into_lock_name()?, &JobChange::Forget(which)).await?.count)
    }

    /// [`Locker::job`] with a single read, for a lock server. A run that has died may still show as running.
    pub async fn job_as_stored(&self, name: &LockName) -> Result<JobInfo> {
        self.core.job_as_stored(name).await
    }

    /// Changes the record of a job for another process, as a lock server does. Errors and cancel safety are those of
    /// [`JobChange::apply`] and [`Locker::forget_runs`].
    pub async fn change_job(&self, name: &LockName, change: &JobChange) -> Result<JobChanged> {
        self.core.change_job(name, change).await
    }

    /// Resumes a lease by its [owner id](Guard::owner), wherever it was acquired, and renews it from now on with this TTL.
    ///
    /// The owner id and the token stay the same: this is for a holder that goes on in another process. The earlier process should
    /// have [detached](Guard::detach) the lease, since a release by either ends it for both. To lengthen a lease only once,
    /// [renew](Locker::renew) it.
    ///
    /// Do not resume a lease whose [release](Guard::release) has an unknown outcome: its guard retries that release.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when this owner does not hold `name`; else as [`Locker::acquire`]. A failure does not release the
    /// lease.
    ///
    /// # Cancel safety
    ///
    /// When dropped before the answer, the lease stays, for this TTL at most if nobody else keeps it.
    pub async fn resume(
        &self,
        name: &LockName,
        owner: OwnerId,
        ttl: Ttl,
    ) -> Result<Guard<TokenOf<B>>> {
        self.core.resume(name, owner, ttl).await.map(Guard::new)
    }

    /// Renews a lease by its [owner id](Guard::owner), wherever it was acquired. It ends `ttl` from now, or later if an earlier
    /// renewal said so. Background renewal continues.
    ///
    /// Do not renew a lease whose [release](Guard::release) has an unknown outcome: its guard retries that release.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when this owner does not hold `name`; otherwise it is unknown.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn renew(
        &self,
        name: &LockName,
        owner: OwnerId,
        ttl: Ttl,
    ) -> Result<Renewed<TokenOf<B>>> {
        let lease = self.core.call("renew", self.backend().renew(name, owner, ttl)).await?;
        let validity = self.core.shared.validity(&lease);
        Ok(Renewed::new(&lease, validity.until))
    }

    /// Releases the lease of an owner, wherever it was acquired.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when this owner did not hold `name`; otherwise it is unknown. On Redlock, several releases of
    /// one lease at once can end it and all get `Lost`.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.core.call("release", self.backend().release(name, owner)).await
    }

    /// Releases for another process, whose request may have been delayed: only if the lease still has the
    /// [version](Delegated::version) that it has seen. Otherwise the lease stays, and its present version is returned.
    ///
    /// No lease has version 0. A store without versions releases in any case.
    ///
    /// # Errors
    ///
    /// As [`Locker::release`].
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn release_version(
        &self,
        name: &LockName,
        owner: OwnerId,
        version: u64,
    ) -> Result<Option<u64>> {
        self.core.call("release", self.backend().release_version(name, owner, version)).await
    }

    /// [Downgrades](Guard::downgrade) the lease of an owner, wherever it was acquired. A guard of this locker is a reader's
    /// at once, and any other guard after its next renewal.
    ///
    /// # Errors
    ///
    /// As [`Guard::downgrade`].
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.core.check_offered(Share::Shared)?;
        let shared = &self.core.shared;
        for hold in shared.holds(name, |hold| hold.owner() == owner && hold.share().is_exclusive())
        {
            shared.become_reader(&hold);
        }
        self.core.call("downgrade", self.backend().downgrade(name, owner)).await
    }

    /// Tells other clients why this owner keeps `name` without working, or with `None` that it works. They find it as
    /// [`HolderInfo::activity`], and in their refusals. [`Locker::acquire_all`] does this by itself.
    ///
    /// A store that keeps no identity, as Redis in another library's format, keeps no activity either.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when this owner does not hold `name`, and [`ErrorKind::Invalid`] from tables or a server of an earlier
    /// release; otherwise it is unknown.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        self.core.set_activity(name, owner, activity).await
    }

    /// How long a holder with this TTL must stand back after its release, so that a waiter gets the lock before it asks again.
    ///
    /// It is zero where waiters are served in order. [`Locker::lead`] pauses so long after each term.
    #[must_use]
    pub fn stand_back(&self, ttl: Ttl) -> Duration {
        self.backend().stand_back(ttl)
    }

    /// How other clients see this locker's holds and waiters.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.core.identity
    }

    /// Acquires a lease for another process, as a lock server does. That process renews and releases it by its owner id.
    ///
    /// The request has its own identity, and is a waiter of its own in the store's queue. Its lease is bound to no process.
    ///
    /// While it runs, no locker on the same backend may ask for, resume or keep another lease of the same owner id.
    /// End the earlier call first: otherwise the clean-up after one may remove the other's lease.
    ///
    /// # Errors
    ///
    /// As [`Locker::acquire`]. A cancelled request ends as [`ErrorKind::Contended`], with the store's last error, or with a
    /// lease.
    ///
    /// # Cancel safety
    ///
    /// Do not drop it: [cancel the request](Request::cancel_handle), and await the end. If it is dropped, a grant may stay until
    /// its TTL ends.
    pub async fn acquire_for(
        &self,
        mut request: Request,
        origin: OwnerOrigin,
    ) -> Result<Delegated> {
        check_label(request.identity())?;
        self.core.check_offered(request.share())?;
        self.core.check_open()?;
        let (shared, name) = (&self.core.shared, request.name().clone());
        let (_pending, timer) = (self.core.count_pending()?, shared.meters.acquisition(&name));
        request = request.delegated();
        let answer = async {
            match delegation::obtain_for(shared, &mut request, origin).await {
                Err(error) if request.is_cancelled() => Err(error),
                lease => {
                    let lease = self.core.first_runtime.explain(timer.answered(lease)).await?;
                    Ok(Delegated::new(shared, &name, lease))
                }
            }
        };
        SyncFuture::new(answer).await
    }

    /// Finds the lease that another process holds, and renews it with this TTL. Unlike [`Locker::resume`] it never binds the
    /// lease to this process.
    ///
    /// # Errors
    ///
    /// As [`Locker::renew`].
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn resume_for(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<Delegated> {
        let (shared, request) =
            (&self.core.shared, Request::new(name.clone(), ttl).with_owner(owner));
        let answer = async {
            let lease = delegation::resume_for(shared, &request).await;
            Ok(Delegated::new(shared, name, self.core.first_runtime.explain(lease).await?))
        };
        SyncFuture::new(answer).await
    }

    /// Takes no more acquisitions, ends the waiting ones, and waits until everything that was held is released. A lost lease may
    /// stay in the store until its TTL ends.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Indeterminate`] when locks were still held or being released at the deadline.
    ///
    /// # Cancel safety
    ///
    /// May be dropped and called again; the locker stays closed.
    pub async fn close(&self, deadline: Deadline) -> Result<()> {
        self.core.closed.set();
        let open = &self.core.shared.open;
        open.close();
        let released = clock::until(deadline.instant(), open.wait()).await;
        released.map_err(|elapsed| {
            let open = open.len();
            let message = format!(
                "not all locks were released in time: {open} left, which will expire with their TTL"
            );
            Error::new(ErrorKind::Indeterminate, message).with_source(elapsed)
        })?;
        // No lock depends on this: a session that is not ended in time expires.
        let _ = clock::until(deadline.instant(), SyncFuture::new(self.backend().close())).await;
        Ok(())
    }

    /// One holder of each of up to `limit` locks, by name, from the first name after `after`. If its [share](HolderInfo::share)
    /// is not exclusive, [`Locker::holders`] lists the others.
    ///
    /// # Errors
    ///
    /// When the store could not be asked.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        self.core.call("list", self.backend().list(after, limit)).await
    }

    /// The holder of `name`, or the earliest of several; `None` when the lock is free.
    ///
    /// # Errors
    ///
    /// When the store could not be asked.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.core.holder(name).await
    }

    /// [`Locker::holder`] for a name that is text: `locks.holder_of("report")`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a bad name; else as [`Locker::holder`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    #[deprecated(since = "0.2.0", note = "use `holders`, whose first entry is the earliest holder")]
    pub async fn holder_of(&self, name: impl IntoLockName) -> Result<Option<HolderInfo>> {
        self.holder(&name.into_lock_name()?).await
    }

    /// All holders of `name`, the earliest first. An exclusive lock has one at most.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a bad name, and any error of the store.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn holders(&self, name: impl IntoLockName) -> Result<Vec<HolderInfo>> {
        self.core.call("holders", self.backend().holders(&name.into_lock_name()?)).await
    }

    /// The waiters in the store's queue for `name`, the next one first; at most the first [`WaiterInfo::LISTED_MAX`].
    ///
    /// The tasks of one locker queue up inside their process. Only the first ones, whose shares fit together, ask the store and are
    /// listed. A waiter that has died is listed until the store notices that. Use the list only for display: it may be out of date.
    ///
    /// | Store | Limit of the list |
    /// |---|---|
    /// | `local` | It has a waiter's pid, but no host or label. |
    /// | `redis`, `redlock` | With another library's `format`, it has no identities, and none of that library's waiters. Two formats with the same prefix and lock name may share a queue. |
    /// | `redlock` | It has the waiters that a majority of the nodes knows. They may get the lock in another order. |
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] from a store that cannot list its waiters; else as [`Locker::holders`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn waiters(&self, name: impl IntoLockName) -> Result<Vec<WaiterInfo>> {
        let mut waiters =
            self.core.call("waiters", self.backend().waiters(&name.into_lock_name()?)).await?;
        waiters.truncate(WaiterInfo::LISTED_MAX);
        Ok(waiters)
    }

    /// Takes `name` from all its holders, which see the loss at their next renewal. Returns the earliest of them.
    ///
    /// # Errors
    ///
    /// When the store could not be asked, or the outcome is unknown.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        let broken = self.core.call("break", self.backend().break_lock(name, when)).await?;
        Ok(broken.inspect(|holder| trace_break(holder, when)))
    }

    /// Takes `name` from one holder, given by its [`HolderInfo::owner`], and returns it. `None`: there is no such holder.
    ///
    /// # Errors
    ///
    /// As [`Locker::break_lock`].
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn break_holder(
        &self,
        name: &LockName,
        holder: &str,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        let broken =
            self.core.call("break", self.backend().break_holder(name, holder, when)).await?;
        Ok(broken.inspect(|holder| trace_break(holder, when)))
    }

    /// Removes one waiter for `name` from the store's queue, given by its [`WaiterInfo::id`], and returns it. `None`: there is no such
    /// waiter.
    ///
    /// Its request fails as [`ErrorKind::Contended`], and [says why](Error::is_waiter_removed). A waiter of an earlier release, and
    /// one that misses the news, joins the queue again at the back. etcd and ZooKeeper refuse to remove the former.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] from a store without a queue; else as [`Locker::break_lock`].
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn break_waiter(&self, name: &LockName, waiter: &str) -> Result<Option<WaiterInfo>> {
        let removed = self.core.call("break", self.backend().break_waiter(name, waiter)).await?;
        if let Some(waiter) = &removed {
            tell!(warn, lock = name.as_str(), waiter = waiter.id, "waiter removed");
        }
        Ok(removed)
    }

    /// Removes records that are no longer needed from the store, and returns their number. The record of a job stays until
    /// [its time is over](JobInfo::kept_until).
    ///
    /// # Errors
    ///
    /// When the store could not be asked.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn prune(&self) -> Result<u64> {
        let of_locks = self.core.call("prune", self.backend().prune()).await?;
        Ok(of_locks + SyncFuture::new(self.core.prune_jobs()).await?)
    }

    #[cfg(feature = "record")]
    pub(crate) fn shared_backend(&self) -> Arc<crate::Erased<TokenOf<B>>> {
        Arc::new(crate::Erased::typed(Arc::clone(self.backend())))
    }

    fn backend(&self) -> &ArcBackend {
        &self.core.shared.backend
    }
}

fn trace_break(holder: &HolderInfo, when: Break) {
    tell!(
        warn,
        lock = holder.name.as_str(),
        ?when,
        owner = holder.owner,
        token = holder.token,
        "broken"
    );
}

/// An acquisition of a [`Locker`] that has not started yet: await it. The other lockers return a [`LockRequest`].
#[must_use = "nothing is acquired until this is awaited"]
#[derive(Debug)]
pub struct Acquire<'a, B> {
    locker: &'a Locker<B>,
    name: Result<LockName>,
    arguments: Arguments,
}

impl<'a, B: Backend> Acquire<'a, B> {
    fn new(locker: &'a Locker<B>, name: impl IntoLockName) -> Self {
        Self { locker, name: name.into_lock_name(), arguments: Arguments::default() }
    }

    /// The length of the lease, renewed at each third of it. Default: 30 s.
    ///
    /// After a crash, other clients wait this long. During an outage of the store, the holder may work for at most this
    /// long.
    pub fn ttl(mut self, ttl: Ttl) -> Self {
        // Not generic: released programs write `.ttl(length.try_into()?)`, which needs the type.
        self.arguments.ttl = Ok(ttl);
        self
    }

    /// Sets the TTL from a [`Duration`]. A length out of range fails the acquisition, before any I/O.
    #[deprecated(
        since = "0.2.0",
        note = "use `ttl(length.into_ttl()?)`, or `ttl(length)` on a `FencedLocker`"
    )]
    pub fn ttl_of(mut self, length: impl IntoTtl) -> Self {
        self.arguments.ttl = length.into_ttl();
        self
    }

    /// How long to wait: a [`Duration`] from now, a [`Deadline`], or a [`Wait`]. Default: [`Wait::Forever`].
    pub fn wait(mut self, wait: impl Into<Wait>) -> Self {
        self.arguments.wait = wait.into();
        self
    }

    /// The processes that must have ended before a store may pass the lease on early. Default: this process.
    pub fn bound_to(mut self, bound_to: BoundTo) -> Self {
        self.arguments.bound_to = bound_to;
        self
    }

    share_setters!();

    /// See [`LockRequest::passing`].
    pub fn passing(self) -> PassingRequest<'a, Guard<TokenOf<B>>> {
        PassingRequest::new(&self.locker.core, Guard::new, self.name, self.arguments)
    }

    /// [`Locker::lead`] with these settings. Errors and cancel safety are the same.
    pub async fn lead<A: AfterTerm>(
        mut self,
        candidate: impl Into<String>,
        work: impl AsyncFnMut(&Guard<TokenOf<B>>) -> A,
    ) -> Result<A::Output> {
        self.arguments.label = Some(candidate.into());
        lead(&self.locker.core, Guard::new, self.name?, self.arguments, work).await
    }

    /// [`Locker::with`] with these settings.
    ///
    /// # Errors
    ///
    /// As [`Locker::with`].
    ///
    /// # Cancel safety
    ///
    /// As [`Locker::with`].
    pub async fn with<T>(self, work: impl AsyncFnOnce(&Guard<TokenOf<B>>) -> T) -> Result<T> {
        run_and_release(self.await?, work).await
    }
}

impl<'a, B: Backend> IntoFuture for Acquire<'a, B> {
    type Output = Result<Guard<TokenOf<B>>>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.locker.core.acquire(self.name, self.arguments).map_ok(Guard::new))
    }
}
