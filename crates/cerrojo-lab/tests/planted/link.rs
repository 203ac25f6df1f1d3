//! One client's backend: the store behind a network that a script can disturb.

use std::{
    ops::Range,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use cerrojo::{
    Error, ErrorKind, FencedGrant, FencingToken, HolderInfo, Instant, LockName, OwnerId, Result,
    Ttl, clock,
    spi::{Acquired, Backend, Break, Inspect, Lease, Refusal, Request, not_held},
};

use crate::store::{Caller, Fault, NODES, Store};

/// The usual time for one way. Without it all events of a script would have the same time.
pub(crate) const HOP: Duration = Duration::from_millis(1);

#[derive(Clone, Debug)]
pub(crate) struct Network {
    pub(crate) reach: Range<usize>,
    pub(crate) request_takes: Duration,
    pub(crate) reply_takes: Duration,
    /// The next call is given up after this time, wherever its request or reply is.
    pub(crate) gives_up_after: Option<Duration>,
}

impl Default for Network {
    fn default() -> Self {
        Self { reach: 0..NODES, request_takes: HOP, reply_takes: HOP, gives_up_after: None }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Link {
    store: Arc<Mutex<Store>>,
    network: Arc<Mutex<Network>>,
    /// A grant whose reply nobody has read.
    unread: Arc<Mutex<Option<FencedGrant>>>,
}

impl Link {
    pub(crate) fn to(store: &Arc<Mutex<Store>>) -> Self {
        Self { store: Arc::clone(store), network: Arc::default(), unread: Arc::default() }
    }

    pub(crate) fn network(&self) -> MutexGuard<'_, Network> {
        self.network.lock().unwrap()
    }

    fn store(&self) -> MutexGuard<'_, Store> {
        self.store.lock().unwrap()
    }

    fn caller(&self, owner: OwnerId) -> Caller {
        Caller { owner, reach: self.network().reach.clone() }
    }

    /// The request travels in a task of its own, so it arrives even if its caller gives up.
    async fn call<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Store) -> T + Send + 'static,
    ) -> Result<T> {
        let (network, store) = (self.network().clone(), Arc::clone(&self.store));
        if network.reach.is_empty() {
            return Err(Error::new(ErrorKind::Unavailable, "the client is cut off"));
        }
        let limit = self.network().gives_up_after.take().unwrap_or(Duration::from_secs(60));
        let trip = tokio::spawn(async move {
            clock::sleep(network.request_takes).await;
            let answer = step(&mut store.lock().unwrap());
            clock::sleep(network.reply_takes).await;
            answer
        });
        let answer = clock::within(limit, trip).await;
        Ok(answer.map_err(|_| Error::new(ErrorKind::Indeterminate, "no reply"))?.unwrap())
    }

    async fn attempt(&self, request: &Request) -> Result<Option<FencedGrant>> {
        let (caller, ttl) = (self.caller(request.owner()), request.ttl());
        let draws_early = self.store().has(Fault::TokenDrawnEarly);
        let drawn = draws_early.then(|| self.store().draw_token());
        let (unread, late) = (Arc::clone(&self.unread), self.unread.lock().unwrap().take());
        let answered = self.call(move |store| {
            *unread.lock().unwrap() = store.acquire(&caller, ttl, drawn);
        });
        answered.await?;
        let late = late.filter(|_| self.store().has(Fault::LateGrantKept));
        Ok(late.or(self.unread.lock().unwrap().take()))
    }

    fn lease(&self, request: &Request, grant: FencedGrant, asked_at: Instant) -> LinkLease {
        let from_reply = self.store().has(Fault::ValidityFromReply);
        let counted_from = if from_reply { Instant::now() } else { asked_at };
        LinkLease { link: self.clone(), request: request.clone(), grant, counted_from }
    }

    async fn end(&self, name: &LockName, caller: Caller, seen: Option<Instant>) -> Result<()> {
        self.call(move |store| store.release(&caller, seen)).await?.ok_or_else(|| not_held(name))
    }
}

impl Backend for Link {
    type Lease = LinkLease;

    fn kind(&self) -> &'static str {
        "planted"
    }

    /// One attempt, also for a request that would wait: the script says when to ask again.
    async fn acquire(&self, request: &Request) -> Result<Acquired<LinkLease>> {
        let asked_at = Instant::now();
        Ok(match self.attempt(request).await? {
            Some(grant) => Acquired::Granted(self.lease(request, grant, asked_at)),
            None => Acquired::Refused(Refusal::default()),
        })
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.end(name, self.caller(owner), None).await
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let caller = self.caller(owner);
        let seen = self.store().end_of(&caller);
        self.end(name, caller, seen).await
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<LinkLease> {
        let (asked_at, caller) = (Instant::now(), self.caller(owner));
        let grant = self.call(move |store| store.renew(&caller, ttl)).await?;
        let request = Request::new(name.clone(), ttl).with_owner(owner);
        Ok(self.lease(&request, grant.ok_or_else(|| not_held(name))?, asked_at))
    }
}

/// No script inspects the store.
impl Inspect for Link {
    async fn list(&self, _: Option<&LockName>, _: usize) -> Result<Vec<HolderInfo>> {
        Ok(Vec::new())
    }

    async fn holder(&self, _: &LockName) -> Result<Option<HolderInfo>> {
        Ok(None)
    }

    async fn break_lock(&self, _: &LockName, _: Break) -> Result<Option<HolderInfo>> {
        Ok(None)
    }

    async fn prune(&self) -> Result<u64> {
        Ok(0)
    }
}

#[derive(Debug)]
pub(crate) struct LinkLease {
    link: Link,
    request: Request,
    grant: FencedGrant,
    counted_from: Instant,
}

impl Lease for LinkLease {
    type Token = FencingToken;

    fn owner(&self) -> OwnerId {
        self.request.owner()
    }

    fn grant(&self) -> FencedGrant {
        self.grant
    }

    fn counted_from(&self) -> Instant {
        self.counted_from
    }

    fn ttl(&self) -> Ttl {
        self.request.ttl()
    }

    fn ends_by_itself(&self) -> bool {
        true
    }

    async fn renew(&mut self) -> Result<()> {
        let renewed = self.link.resume(self.request.name(), self.owner(), self.ttl()).await?;
        self.counted_from = renewed.counted_from;
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        self.link.release(self.request.name(), self.owner()).await
    }
}
