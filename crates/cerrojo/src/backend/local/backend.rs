//! The embedded store as a backend.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use super::{
    client::LocalClient,
    error::LocalError,
    folder::Folder,
    lease::{LocalLease, Sent},
    listener::{Waiter, Waiters},
    process::{Machine, Proof},
    queue::QueuedJob,
    sockets::Sockets,
    tables::{AcquireStep, Conflict, Ended, Granted, Tables, nanos, write_proof},
    worker::Worker,
};
use crate::{
    Activity, ErrorKind, HolderInfo, JobInfo, LockName, OwnerId, Result, Share, StoreId, Ttl,
    WaiterInfo, clock,
    runtime::on_drop::OnDrop,
    spi::{
        Acquired, Backend, BoundTo, Break, Inspect, JobChange, JobChanged, Refusal, Request,
        no_downgrade, not_held, other_total,
        terms::{Terms, lost_unless},
        waiters::keep_place,
    },
};

/// The embedded store in one folder. Clones share one thread and one database connection.
///
/// # Leases and processes
///
/// A lease ends early when all processes that hold it have died. A renewal by owner id does not count as holding. If one process
/// has detached the lease while another held it, no death ends the lease early.
///
/// A `resume` binds the lease to its process shortly before it returns, and a `detach` unbinds it only when the store has
/// answered. If the process is killed or calls `std::process::exit` in between, the lease ends with it.
///
/// # Forks
///
/// Open the store after a `fork`. In the child, an inherited store returns `Invalid`, and inherited guards are lost at their next
/// renewal. The parent keeps its locks.
///
/// If the parent needs the store earlier, close it before the fork. Release each guard, and await `close` of each locker. Then
/// drop the lockers, the store and their runtime. That waits up to 1 s for each of the store's threads.
///
/// # Resources
///
/// | For each open store | Limit |
/// |---|---|
/// | Threads | 1, and 1 more after the first wait |
/// | File descriptors | 11, and up to 256 to watch holders |
/// | Requests in flight | 65,536, then `Unavailable` |
/// | A call | 5 s; then its outcome is unknown, or it is `Unavailable` if it had not begun |
/// | Disk syncs | one a minute while there are grants, the first one at once |
/// | Write-ahead log | 4.25 MiB; on Linux it is allocated when the store opens |
#[derive(Clone, Debug)]
pub struct Local {
    inner: Arc<LocalClient>,
}

impl Local {
    pub(super) async fn open(path: PathBuf, machine: Machine) -> Result<Self> {
        let opened = Self::try_open(path.clone(), machine).await;
        opened.map_err(|error| error.at(&path))
    }

    async fn try_open(path: PathBuf, machine: Machine) -> Result<Self, LocalError> {
        let folder = Folder::prepare(path)?;
        let sockets = Arc::new(Sockets::open(&folder)?);
        let own_proof = Proof::of(&BoundTo::ThisProcess, &machine);
        let waiters = Arc::new(Waiters::new(Arc::clone(&sockets), own_proof.as_ref()));
        let unseen_proof = write_proof(&Proof::unseen(own_proof));
        let (worker, store_id) = Worker::start(folder.clone(), machine.clone(), sockets).await?;
        let client = LocalClient { folder, machine, store_id, worker, waiters, unseen_proof };
        Ok(Self { inner: Arc::new(client) })
    }

    /// The random id that the store got when it was made.
    #[must_use]
    pub fn store_id(&self) -> StoreId {
        self.inner.store_id
    }

    async fn attempt(&self, ask: &AcquireStep, ttl: Ttl) -> Result<Attempt> {
        let sent = Sent::now();
        let answer = match self.ask_once(ask).await {
            // The clock has passed the reserved tokens. The thread has now reserved more, so retry once.
            Err(LocalError::NoTokens) => self.ask_once(ask).await,
            answer => answer,
        };
        match answer {
            Ok(Ok(granted)) => Ok(Attempt::Granted(self.lease(
                Terms::new(&ask.name, ask.owner, ttl, sent.at),
                granted,
                sent,
            ))),
            Ok(Err(held)) => Ok(Attempt::Held(held)),
            Err(LocalError::WaiterRemoved) => Ok(Attempt::Removed),
            Err(LocalError::OtherTotal(total)) => Err(other_total(&ask.name, ask.share, total)),
            Err(error) => Err(self.inner.error(error)),
        }
    }

    async fn ask_once(&self, ask: &AcquireStep) -> Result<Result<Granted, Conflict>, LocalError> {
        let ask = ask.clone();
        self.inner.worker.ask(QueuedJob::Call, move |tables| tables.acquire(&ask)).await
    }

    fn lease(&self, terms: Terms, granted: Granted, sent: Sent) -> LocalLease {
        LocalLease {
            store: Arc::clone(&self.inner),
            terms: Terms { share: granted.share, ..terms },
            granted,
            suspended_ns: sent.suspended_ns,
        }
    }

    /// Awaits a call about an existing lease, and returns that lease.
    async fn existing_lease(
        &self,
        name: &LockName,
        owner: OwnerId,
        ttl: Ttl,
        call: impl Future<Output = Result<Option<Granted>>>,
    ) -> Result<LocalLease> {
        let sent = Sent::now();
        let granted = call.await?.ok_or_else(|| not_held(name))?;
        Ok(self.lease(Terms::new(name, owner, ttl, sent.at), granted, sent))
    }

    /// For a resume whose caller has gone. The thread does this after the step that may have bound the lease.
    fn unbind_if(&self, is_bound: Arc<AtomicBool>, name: LockName, owner: OwnerId, ttl: Ttl) {
        let proof = self.inner.own_proof();
        self.inner.worker.send(move |tables| {
            if is_bound.load(Ordering::Relaxed) {
                tables.detach(&name, owner, nanos(ttl), proof.as_deref())?;
            }
            Ok(|| ())
        });
    }

    /// Waits in the store's queue until the lock is granted or the request ends.
    async fn wait_in_queue(
        &self,
        request: &Request,
        mut ask: AcquireStep,
    ) -> Result<Acquired<LocalLease>> {
        let entry = QueueEntry::enter(&self.inner, request)?;
        ask.queued = Some(self.inner.waiters.this_peer());
        let held = loop {
            // Boxed: thousands may wait, and few of them ask at a time.
            match Box::pin(self.attempt(&ask, request.ttl())).await? {
                Attempt::Held(held) if ask.queued.is_none() => break held,
                Attempt::Held(held) => {
                    if !entry.wait_for_wake_up(request, &held).await {
                        ask.queued = None;
                    }
                    if request.keeps_place() {
                        return Ok(keep_place(entry));
                    }
                    // Nobody might hear of a grant.
                    if request.is_cancelled() {
                        break held;
                    }
                }
                last => return Ok(last.into()),
            }
        };
        // The place must keep nobody out after the refusal. The thread removes it before it answers the following read.
        drop(entry);
        drop(Box::pin(self.holder(request.name())).await);
        Ok(Attempt::Held(held).into())
    }

    async fn earliest_holders(&self, name: &LockName, limit: usize) -> Result<Vec<HolderInfo>> {
        let name = name.clone();
        self.inner.call(move |tables| tables.holders(&name, limit)).await
    }

    /// Breaks one holder or all, and returns the earliest. It names the grants that it has read, so it hits no later one. A grant
    /// that was renewed since it was read is retried at once. The locker ends these retries after 5 s.
    async fn break_holders(
        &self,
        name: &LockName,
        holder: Option<String>,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        let asked = name.clone();
        let mut seen =
            self.inner.call(move |tables| tables.grants(&asked, holder.as_deref())).await?;
        let mut earliest = None;
        while !seen.is_empty() {
            let asked = name.clone();
            let broken = self.inner.call(move |tables| tables.break_grants(&asked, &seen, when));
            let broken = broken.await?;
            earliest = earliest.into_iter().chain(broken.earliest).min_by_key(|held| held.token);
            seen = broken.renewed;
        }
        Ok(earliest)
    }
}

/// The answer to one request.
enum Attempt {
    Granted(LocalLease),
    Held(Conflict),
    /// An operator has removed the waiter.
    Removed,
}

impl From<Attempt> for Acquired<LocalLease> {
    fn from(last: Attempt) -> Self {
        match last {
            Attempt::Granted(lease) => Self::Granted(lease),
            Attempt::Held(held) => Self::Refused(Refusal::by(held.holder)),
            Attempt::Removed => Self::Refused(Refusal::removed()),
        }
    }
}

/// A waiter in the store's queue.
struct QueueEntry {
    /// Declared first, and so dropped first: dropping the place checks whether its owner still waits.
    waiter: Waiter,
    place: Place,
}

/// Leaves the queue when dropped, unless another request of the owner has taken it.
struct Place {
    store: Arc<LocalClient>,
    name: LockName,
    owner: OwnerId,
}

impl QueueEntry {
    fn enter(store: &Arc<LocalClient>, request: &Request) -> Result<Self> {
        let waiter = store
            .waiters
            .enter(request.owner(), &store.worker)
            .map_err(|error| store.error(error))?;
        let (name, owner) = (request.name().clone(), request.owner());
        Ok(Self { waiter, place: Place { store: Arc::clone(store), name, owner } })
    }

    /// Waits for a wake-up or the end of a holder's TTL. False: the request has ended.
    async fn wait_for_wake_up(&self, request: &Request, held: &Conflict) -> bool {
        let store = &self.place.store;
        for proof in &held.proofs {
            store.waiters.watch(proof, &store.machine);
        }
        let ends_in = held.ends_in.unwrap_or(Duration::MAX);
        let chance = async {
            tokio::select! {
                () = self.waiter.woken() => {}
                () = clock::sleep(ends_in) => {}
            }
        };
        request.while_queued(chance).await.is_some()
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let (name, owner) = (self.name.clone(), self.owner);
        let waiters = Arc::clone(&self.store.waiters);
        self.store.worker.send(move |tables| {
            if !waiters.has(owner) {
                tables.leave_from(&name, owner, waiters.this_peer().peer)?;
                tables.forget_removal(owner)?;
            }
            Ok(|| ())
        });
    }
}

impl Backend for Local {
    type Lease = LocalLease;

    fn kind(&self) -> &'static str {
        "local"
    }

    fn offers(&self, _: Share) -> Result<()> {
        Ok(())
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<LocalLease>> {
        let ask = self.inner.ask(request);
        match self.attempt(&ask, request.ttl()).await? {
            Attempt::Held(_) if request.is_waiting() => self.wait_in_queue(request, ask).await,
            only => Ok(only.into()),
        }
    }

    /// The store runs on its own threads, so a clone works on any runtime.
    async fn anew(&self) -> Result<Option<Self>> {
        Ok(Some(self.clone()))
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let asked = name.clone();
        let released = self.inner.call(move |tables| {
            let released = tables.release(&asked, owner, None)?;
            tables.leave(&asked, owner)?;
            Ok(released)
        });
        lost_unless(released.await? == Ended::Done, name)
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<LocalLease> {
        // Renew first, bind second: a failed resume must not bind the lease to this process.
        let lease = self.renew(name, owner, ttl).await?;
        let (asked, proof) = (name.clone(), self.inner.own_proof());
        let is_bound = Arc::new(AtomicBool::new(false));
        let undo = OnDrop::new({
            let is_bound = Arc::clone(&is_bound);
            || self.unbind_if(is_bound, name.clone(), owner, ttl)
        });
        let step = move |tables: &mut Tables| {
            let granted = tables.resume(&asked, owner, nanos(ttl), proof.as_deref())?;
            is_bound.store(granted.is_some(), Ordering::Relaxed);
            Ok(granted)
        };
        let bound = self.existing_lease(name, owner, ttl, self.inner.call(step)).await;
        undo.run_if(false);
        match bound {
            Err(error) if error.kind() != ErrorKind::Lost => {
                tell!(debug, lock = name.as_str(), %error, "the lease was resumed, but may not be bound to this process");
                Ok(lease)
            }
            existing_lease => existing_lease,
        }
    }

    async fn renew(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<LocalLease> {
        let asked = name.clone();
        let step = move |tables: &mut Tables| tables.prolong(&asked, owner, nanos(ttl));
        self.existing_lease(name, owner, ttl, self.inner.call_of_holder(step)).await
    }

    async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let asked = name.clone();
        match self.inner.call(move |tables| tables.downgrade(&asked, owner)).await? {
            None => Err(not_held(name)),
            Some(Share::Permits(_)) => Err(no_downgrade(name)),
            Some(_) => Ok(()),
        }
    }

    async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        let (asked, activity) = (name.clone(), activity.cloned());
        lost_unless(
            self.inner
                .call(move |tables| tables.set_activity(&asked, owner, activity.as_ref()))
                .await?,
            name,
        )
    }

    async fn release_version(
        &self,
        name: &LockName,
        owner: OwnerId,
        version: u64,
    ) -> Result<Option<u64>> {
        let asked = name.clone();
        let released = self.inner.call_of_holder(move |tables| {
            let released = tables.release(&asked, owner, Some(version))?;
            if released == Ended::Gone {
                tables.leave(&asked, owner)?;
            }
            Ok(released)
        });
        match released.await? {
            Ended::Renewed(ends) => Ok(Some(ends)),
            ended => lost_unless(ended == Ended::Done, name).map(|()| None),
        }
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        // No lease ends at 0, so the first attempt only reads the real end.
        match self.release_version(name, owner, 0).await? {
            Some(ends) => self.inner.release(name, owner, ends).await,
            None => Ok(()),
        }
    }
}

impl Inspect for Local {
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        // The empty text sorts before every name.
        let after = after.map(|name| name.as_str().to_owned()).unwrap_or_default();
        self.inner.call(move |tables| tables.list(&after, limit)).await
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        Ok(self.earliest_holders(name, 1).await?.pop())
    }

    async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        self.earliest_holders(name, usize::MAX).await
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        let name = name.clone();
        self.inner.call(move |tables| tables.waiters(&name)).await
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        self.break_holders(name, None, when).await
    }

    async fn break_holder(
        &self,
        name: &LockName,
        holder: &str,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        self.break_holders(name, Some(holder.to_owned()), when).await
    }

    async fn break_waiter(&self, name: &LockName, waiter: &str) -> Result<Option<WaiterInfo>> {
        let (name, waiter) = (name.clone(), waiter.to_owned());
        self.inner.call(move |tables| tables.break_waiter(&name, &waiter)).await
    }

    async fn prune(&self) -> Result<u64> {
        self.inner.call(Tables::prune).await
    }

    async fn job(&self, name: &LockName) -> Result<JobInfo> {
        let asked = name.clone();
        self.inner.call(move |tables| tables.job(&asked)).await?.parse(name)
    }

    async fn job_names(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<LockName>> {
        let after = after.map(LockName::to_string).unwrap_or_default();
        self.inner.call(move |tables| tables.job_names(&after, limit)).await
    }

    async fn change_job(&self, name: &LockName, change: &JobChange) -> Result<Option<JobChanged>> {
        let asked = name.clone();
        let seen = self.inner.call(move |tables| tables.job(&asked)).await?;
        let (name, (write, changed)) = (name.clone(), change.apply(name, &seen)?);
        let Some(write) = write else { return Ok(Some(changed)) };
        let is_written =
            self.inner.call_of_holder(move |tables| tables.swap_job(&name, &seen, &write.text));
        Ok(is_written.await?.then_some(changed))
    }
}
