//! The reference model: a fenced store inside one process, for tests and as the plainest reading of the contract.
//!
//! Waiters are served in the order in which they came. Nothing survives the process. An expired lease stays in memory until the
//! next grant of its name, or until `prune`.

mod tables;

use std::{
    sync::{Arc, LazyLock, atomic::Ordering},
    time::Duration,
};

use tokio::sync::watch;

use self::tables::{Blocked, Granted, News, Tables};
use crate::{
    Activity, Error, ErrorKind, FencedGrant, FencingToken, HolderInfo, JobInfo, LockName, OwnerId,
    Result, Share, StoreId, Ttl, WaiterInfo,
    clock::{self, Instant},
    runtime::mutex::Mutex,
    spi::{
        Acquired, Backend, Break, CALL_LIMIT, Inspect, JobChange, JobChanged, Lease, Refusal,
        Request, not_held,
        terms::{Terms, lost_unless, methods_from_terms, take_reserved},
        waiters::keep_place,
    },
};

/// A store inside this process. Clones share it.
#[derive(Clone, Debug)]
pub struct Memory {
    store: Arc<Store>,
}

#[derive(Debug)]
struct Store {
    id: StoreId,
    tables: Mutex<Tables>,
    /// Whether calls are answered; see [`Memory::interrupt`].
    up: watch::Sender<bool>,
}

/// A lease of a [`Memory`] store.
#[derive(Debug)]
pub struct MemoryLease {
    store: Arc<Store>,
    terms: Terms,
    grant: FencedGrant,
    /// How many tokens after that of `grant` are left for successors.
    reserved: u8,
    /// When it ends by the store's last answer.
    ends_at: Instant,
}

/// While this value lives, the store answers no call, as in a network outage.
#[must_use = "the store answers again when this is dropped"]
#[derive(Debug)]
pub struct Interruption(Arc<Store>);

impl Drop for Interruption {
    fn drop(&mut self) {
        self.0.up.send_replace(true);
    }
}

impl Default for Memory {
    fn default() -> Self {
        Self::new()
    }
}

impl Memory {
    /// An empty store.
    #[must_use]
    pub fn new() -> Self {
        let (tables, up) = (Mutex::default(), watch::Sender::new(true));
        Self { store: Arc::new(Store { id: StoreId::random(), tables, up }) }
    }

    /// The one store that the URL `memory:` names, for all of this process.
    pub(crate) fn of_this_process() -> Self {
        static STORE: LazyLock<Memory> = LazyLock::new(Memory::new);
        STORE.clone()
    }

    /// Stops answering until the returned value is dropped. Use it to test your code during an outage.
    ///
    /// A call that was made meanwhile is answered afterwards, or given up at its time limit.
    pub fn interrupt(&self) -> Interruption {
        self.store.up.send_replace(false);
        Interruption(Arc::clone(&self.store))
    }
}

impl Store {
    /// One call: an atomic step on the tables, unless the store does not answer in time.
    async fn call<T>(&self, step: impl FnOnce(&mut Tables) -> T) -> Result<T> {
        if !*self.up.borrow() {
            // Boxed: calls that need not wait do not carry its memory.
            Box::pin(self.wait_until_up()).await?;
        }
        Ok(step(&mut self.tables.lock()))
    }

    async fn wait_until_up(&self) -> Result<()> {
        let mut up = self.up.subscribe();
        match clock::within(CALL_LIMIT, up.wait_for(|up| *up)).await {
            Ok(_) => Ok(()),
            Err(elapsed) => Err(Error::new(
                ErrorKind::Unavailable,
                format!("the memory store is interrupted and did not answer within {CALL_LIMIT:?}"),
            )
            .with_source(elapsed)),
        }
    }

    async fn prolong(&self, Terms { name, owner, ttl, .. }: &Terms) -> Result<Granted> {
        let answer = self.call(|tables| tables.prolong(name, *owner, *ttl, Instant::now()));
        answer.await?.ok_or_else(|| not_held(name))
    }
}

/// A waiter in the store's queue. It leaves the queue when dropped, unless another request of its owner has taken its place.
struct QueueEntry {
    store: Arc<Store>,
    name: LockName,
    news: Arc<News>,
}

impl QueueEntry {
    fn join(store: &Arc<Store>, request: &Request) -> Self {
        let news = Arc::default();
        store.tables.lock().join(request, Arc::clone(&news));
        Self { store: Arc::clone(store), name: request.name().clone(), news }
    }

    /// Waits for a wake-up or the end of a holder's TTL. False: the request has ended.
    async fn wait_for_wake_up(&self, request: &Request, blocked: &Blocked) -> bool {
        let ends_in = blocked.ends_at.map_or(Duration::from_secs(1), Instant::remaining);
        let chance = async {
            tokio::select! {
                () = self.news.woken.notified() => {}
                () = clock::sleep(ends_in) => {}
            }
        };
        request.while_queued(chance).await.is_some()
    }
}

impl Drop for QueueEntry {
    fn drop(&mut self) {
        self.store.tables.lock().leave(&self.name, &self.news, Instant::now());
    }
}

impl Memory {
    async fn attempt(&self, request: &Request) -> Result<Result<MemoryLease, Box<Blocked>>> {
        let id = self.store.id;
        let step = |tables: &mut Tables| {
            let now = Instant::now();
            (tables.acquire(id, request, now), now)
        };
        let (answer, counted_from) = self.store.call(step).await?;
        Ok(answer?.map(|granted| self.lease(Terms::granted(request, counted_from), granted)))
    }

    fn lease(
        &self,
        terms: Terms,
        Granted { grant, reserved, share, ends_at }: Granted,
    ) -> MemoryLease {
        MemoryLease {
            store: Arc::clone(&self.store),
            terms: Terms { share, ..terms },
            grant,
            reserved,
            ends_at,
        }
    }

    async fn wait_in_queue(&self, request: &Request) -> Result<Acquired<MemoryLease>> {
        let queue = QueueEntry::join(&self.store, request);
        let mut last = false;
        while !queue.news.is_removed.load(Ordering::Acquire) {
            match self.attempt(request).await? {
                Ok(lease) => return Ok(Acquired::Granted(lease)),
                Err(blocked) if last => {
                    return Ok(Acquired::Refused(Refusal::by(blocked.holder)));
                }
                Err(blocked) => {
                    last = !queue.wait_for_wake_up(request, &blocked).await;
                    if request.is_cancelled() && !request.keeps_place() {
                        return Ok(Acquired::Refused(Refusal::by(blocked.holder)));
                    }
                }
            }
            if request.keeps_place() && !queue.news.is_removed.load(Ordering::Acquire) {
                return Ok(keep_place(queue));
            }
        }
        Ok(Acquired::Refused(Refusal::removed()))
    }
}

impl Backend for Memory {
    type Lease = MemoryLease;

    fn kind(&self) -> &'static str {
        "memory"
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<MemoryLease>> {
        match self.attempt(request).await? {
            Ok(lease) => Ok(Acquired::Granted(lease)),
            Err(blocked) if !request.is_waiting() => {
                Ok(Acquired::Refused(Refusal::by(blocked.holder)))
            }
            Err(_) => Box::pin(self.wait_in_queue(request)).await,
        }
    }

    async fn anew(&self) -> Result<Option<Self>> {
        Ok(Some(self.clone()))
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let released = self.store.call(|tables| tables.release(name, owner));
        lost_unless(released.await?, name)
    }

    async fn release_version(
        &self,
        name: &LockName,
        owner: OwnerId,
        version: u64,
    ) -> Result<Option<u64>> {
        let step = |tables: &mut Tables| match tables.end_of(name, owner).map(Instant::as_nanos) {
            Some(ends) if ends != version => Ok(Some(ends)),
            _ => lost_unless(tables.release(name, owner), name).map(|()| None),
        };
        self.store.call(step).await?
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<MemoryLease> {
        let terms = Terms::new(name, owner, ttl, Instant::now());
        let granted = self.store.prolong(&terms).await?;
        Ok(self.lease(terms, granted))
    }

    fn offers(&self, _: Share) -> Result<()> {
        Ok(())
    }

    async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.store.call(|tables| tables.downgrade(name, owner)).await?
    }

    async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        lost_unless(
            self.store.call(|tables| tables.set_activity(name, owner, activity)).await?,
            name,
        )
    }
}

impl Inspect for Memory {
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        self.store.call(|tables| tables.list(after, limit)).await
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.store.call(|tables| tables.holders(name, Instant::now()).next()).await
    }

    async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        self.store.call(|tables| tables.holders(name, Instant::now()).collect()).await
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        self.store.call(|tables| tables.waiters(name)).await
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        self.store.call(|tables| tables.break_leases(name, None, when)).await
    }

    async fn break_holder(
        &self,
        name: &LockName,
        holder: &str,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        self.store.call(|tables| tables.break_leases(name, Some(holder), when)).await
    }

    async fn break_waiter(&self, name: &LockName, waiter: &str) -> Result<Option<WaiterInfo>> {
        self.store.call(|tables| tables.break_waiter(name, waiter)).await
    }

    async fn prune(&self) -> Result<u64> {
        self.store.call(Tables::prune).await
    }

    async fn job(&self, name: &LockName) -> Result<JobInfo> {
        self.store.call(|tables| tables.job(name)).await?.parse(name)
    }

    async fn job_names(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<LockName>> {
        self.store.call(|tables| tables.job_names(after, limit)).await
    }

    async fn change_job(&self, name: &LockName, change: &JobChange) -> Result<Option<JobChanged>> {
        self.store.call(|tables| tables.change_job(name, change)).await?.map(Some)
    }
}

impl Lease for MemoryLease {
    type Token = FencingToken;

    methods_from_terms!();

    fn grant(&self) -> FencedGrant {
        self.grant
    }

    fn version(&self) -> Option<u64> {
        Some(self.ends_at.as_nanos())
    }

    async fn renew(&mut self) -> Result<()> {
        let counted_from = Instant::now();
        let granted = self.store.prolong(&self.terms).await?;
        (self.ends_at, self.terms.share) = (granted.ends_at, granted.share);
        self.terms.renewed(counted_from);
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        let (name, owner) = (&self.terms.name, self.terms.owner);
        let released = self.store.call(|tables| tables.release(name, owner));
        lost_unless(released.await?, name)
    }

    fn pass(&mut self) -> bool {
        take_reserved(&mut self.grant.number, &mut self.reserved)
    }

    async fn is_unchanged(&mut self) -> Result<bool> {
        let (name, owner) = (&self.terms.name, self.terms.owner);
        Ok(self.store.call(|tables| tables.end_of(name, owner)).await? == Some(self.ends_at))
    }

    async fn abandon(&mut self) -> Result<()> {
        let (name, owner, ends_at) = (&self.terms.name, self.terms.owner, self.ends_at);
        let released = self.store.call(|tables| tables.abandon(name, owner, ends_at));
        lost_unless(released.await?, name)
    }
}
