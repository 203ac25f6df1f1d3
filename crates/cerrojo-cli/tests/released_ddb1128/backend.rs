//! Stores of the user's, with every method that ddb1128 added to the traits.

use std::{future, num::NonZeroU64, sync::Arc, time::Duration};

use cerrojo::{
    Break, ErrorKind, FencingToken, HolderInfo, Identity, Instant, LockName, Locker, OwnerId,
    Result, Share, StoreId, Token, Ttl, WaiterInfo,
    backend::memory::Memory,
    sessions::{
        HeldEntry, Home, Place, Position, Session, SessionEnd, SessionRuntime, SessionStore,
        Sessions, Sharing, Standing, WEIGHT_MAX,
    },
    spi::{
        self, Acquired, Admission, Backend, BoundTo, CALL_LIMIT, CancelHandle, Inspect, Lease,
        Load, Poll, Refusal, Request, Wait,
    },
};

use crate::locks::{LONG, kind, name, ttl};

tests![a_backend_offers_shares, a_store_of_sessions_offers_shares, requests_and_loads_answer];

/// It passes each call on.
#[derive(Debug)]
struct Outer<B>(B);

#[derive(Debug)]
struct OuterLease<L>(L);

impl<B: Backend> Inspect for Outer<B> {
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        self.0.list(after, limit).await
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.0.holder(name).await
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        self.0.break_lock(name, when).await
    }

    async fn prune(&self) -> Result<u64> {
        self.0.prune().await
    }

    async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        self.0.holders(name).await
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        self.0.waiters(name).await
    }

    async fn break_holder(
        &self,
        name: &LockName,
        holder: &str,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        self.0.break_holder(name, holder, when).await
    }
}

impl<B: Backend> Backend for Outer<B> {
    type Lease = OuterLease<B::Lease>;

    fn kind(&self) -> &'static str {
        "outer"
    }

    fn offers(&self, share: Share) -> Result<()> {
        self.0.offers(share)
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<Self::Lease>> {
        Ok(match self.0.acquire(request).await? {
            Acquired::Granted(lease) => Acquired::Granted(OuterLease(lease)),
            Acquired::Refused(refusal) => {
                Acquired::Refused(refusal.because("the inner store refuses"))
            }
        })
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.0.give_back(name, owner).await
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<Self::Lease> {
        self.0.resume(name, owner, ttl).await.map(OuterLease)
    }

    async fn renew(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<Self::Lease> {
        self.0.renew(name, owner, ttl).await.map(OuterLease)
    }

    async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.0.downgrade(name, owner).await
    }

    async fn anew(&self) -> Result<Option<Self>> {
        Ok(self.0.anew().await?.map(Self))
    }

    async fn close(&self) {
        self.0.close().await;
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.0.release(name, owner).await
    }

    async fn withdraw(&self, name: &LockName, owner: OwnerId) {
        self.0.withdraw(name, owner).await;
    }
}

impl<L: Lease> Lease for OuterLease<L> {
    type Token = L::Token;

    fn owner(&self) -> OwnerId {
        self.0.owner()
    }

    fn grant(&self) -> <L::Token as Token>::Grant {
        self.0.grant()
    }

    fn counted_from(&self) -> Instant {
        self.0.counted_from()
    }

    fn ttl(&self) -> Ttl {
        self.0.ttl()
    }

    fn share(&self) -> Share {
        self.0.share()
    }

    fn is_provisional(&self) -> bool {
        self.0.is_provisional()
    }

    fn ends_by_itself(&self) -> bool {
        self.0.ends_by_itself()
    }

    fn suspended(&self) -> Option<Duration> {
        self.0.suspended()
    }

    fn certain_for(&self) -> Duration {
        self.0.certain_for()
    }

    fn may_end(&mut self) -> bool {
        self.0.may_end()
    }

    async fn renew(&mut self) -> Result<()> {
        self.0.renew().await
    }

    async fn release(&mut self) -> Result<()> {
        self.0.release().await
    }

    async fn abandon(&mut self) -> Result<()> {
        self.0.abandon().await
    }

    async fn detach(&mut self) -> Result<()> {
        self.0.detach().await
    }

    async fn ended(&mut self) {
        self.0.ended().await;
    }
}

async fn a_backend_offers_shares() {
    let locks = Locker::new(Outer(Memory::new()));
    let mut guard = locks.acquire("a").ttl_of(LONG).await.unwrap();
    let token: FencingToken = guard.token();
    guard.downgrade().await.unwrap();
    let second = locks.try_acquire("a").ttl_of(LONG).shared().await.unwrap();
    assert!(second.share() == Share::Shared && second.token() > token);
    assert_eq!(locks.holders("a").await.unwrap().len(), 2);
    assert_eq!(kind(locks.try_acquire("a").await), ErrorKind::Contended);
    assert_eq!(locks.renew(&name("a"), guard.owner(), ttl()).await.unwrap().token(), token);
    guard.release().await.unwrap();
}

/// It grants every request.
#[derive(Debug)]
struct Generous(StoreId, SessionRuntime);

#[derive(Debug)]
struct GenerousSession(Ttl);

impl Inspect for Generous {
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

impl SessionStore for Generous {
    type Session = GenerousSession;

    fn kind(&self) -> &'static str {
        "generous"
    }

    fn id(&self) -> StoreId {
        self.0
    }

    fn home(&self) -> Option<&SessionRuntime> {
        Some(&self.1)
    }

    fn weight(&self, _: &LockName) -> usize {
        WEIGHT_MAX / 100
    }

    fn has_shares(&self) -> bool {
        true
    }

    async fn open(&self, ttl: Ttl, _: SessionEnd) -> Result<GenerousSession> {
        Ok(GenerousSession(ttl))
    }

    async fn remove(&self, _: &LockName, _: OwnerId) -> Result<bool> {
        Ok(true)
    }

    async fn downgrade(&self, _: &LockName, _: OwnerId) -> Result<Option<Share>> {
        Ok(Some(Share::Shared))
    }

    async fn close(&self) {}
}

impl Session for GenerousSession {
    type Entry = Share;

    fn ttl(&self) -> Ttl {
        self.0
    }

    fn number(&self, _: &Share) -> NonZeroU64 {
        NonZeroU64::new(7).unwrap()
    }

    fn share(&self, entry: &Share) -> Share {
        *entry
    }

    fn other_total(&self, _: &Share) -> Option<u32> {
        None
    }

    async fn beat(&self) -> Result<Instant> {
        Ok(Instant::now())
    }

    async fn ended(&self) {
        future::pending::<()>().await;
    }

    async fn enter(&self, request: &Request) -> Result<Option<(Share, Position)>> {
        Ok(Some((request.share(), Position::First)))
    }

    async fn look(&self, _: &mut Share) -> Result<Position> {
        Ok(Position::First)
    }

    async fn news(&self, _: &mut Share) -> Result<Position> {
        future::pending().await
    }

    async fn held(&self, _: &LockName, _: OwnerId) -> Result<Option<HeldEntry<Share>>> {
        Ok(Some(HeldEntry { entry: Share::Shared, ttl: self.0 }))
    }

    async fn take(&self, _: &mut Share) -> Result<bool> {
        Ok(true)
    }

    async fn leave(&self, _: &Share) -> Result<bool> {
        Ok(true)
    }

    async fn withdraw(&self, _: &LockName, _: OwnerId) -> Result<bool> {
        Ok(false)
    }

    async fn adopt(&self, _: &LockName, _: OwnerId) -> Result<Option<Share>> {
        Ok(Some(Share::Shared))
    }

    async fn close(&self) {}
}

async fn a_store_of_sessions_offers_shares() {
    let runtime: SessionRuntime = SessionRuntime::start().unwrap();
    runtime.spawn(async {});
    assert_eq!(runtime.run(async { 7 }).await.unwrap(), 7);
    let _: (Home, Option<Standing<Share>>, [Place; 2]) =
        (runtime.clone(), None::<HeldEntry<Share>>, [Position::Behind, Position::Gone]);
    let locks = Locker::new(Sessions::new(Generous(StoreId::random(), runtime), Sharing::PerTtl));
    let guard = locks.try_acquire("a").ttl_of(LONG).shared().await.unwrap();
    assert_eq!((guard.share(), guard.token().get()), (Share::Shared, 7));
    guard.release().await.unwrap();
}

async fn requests_and_loads_answer() {
    let permits = |taken, total| Share::permits(taken, total).unwrap();
    let load: Load = Load::default().with(permits(2, 3));
    assert_eq!(load, [permits(2, 3)].into_iter().collect());
    let answers = [permits(1, 3), permits(2, 3), permits(1, 4)].map(|share| load.admits(share));
    assert_eq!(answers, [Admission::Enter, Admission::Wait, Admission::OtherTotal(3)]);
    assert_eq!(spi::other_total(&name("a"), permits(1, 4), 3).kind(), ErrorKind::Invalid);
    assert_eq!(spi::no_downgrade(&name("a")).kind(), ErrorKind::Invalid);
    let _: (Duration, Poll) = (CALL_LIMIT, Poll { first: LONG, most: LONG });
    let _ = BoundTo::All { processes: vec![1_u32], groups: vec![1_u32] };
    assert!(Refusal::by(None).because("a reason").holder().is_none());
    assert!(Wait::No.is_over() && !Wait::Forever.is_over());
    assert_eq!(Wait::Until(cerrojo::Deadline::after(LONG)).bound(async { 7 }).await, Some(7));

    let owner = OwnerId::random();
    let request = Request::new(name("a"), ttl()).with_wait(Wait::Forever).with_share(Share::Shared);
    let request = request.with_owner(owner).with_identity(Arc::new(Identity::default()));
    let request = request.with_bound_to(BoundTo::ThisProcess);
    assert_eq!((request.owner(), request.share()), (owner, Share::Shared));
    let _: bool = request.is_owner_shared();
    assert!(request.is_waiting() && !request.is_cancelled());
    assert_eq!(request.while_waiting(async { 7 }).await, Some(7));
    assert_eq!(request.while_queued(async { 7 }).await, Some(7));
    let handle: CancelHandle = request.cancel_handle().clone();
    handle.cancel();
    request.cancelled().await;
    let _: (&Wait, &BoundTo) = (request.wait(), request.bound_to());
    assert!(request.is_cancelled() && !request.is_waiting());
    assert_eq!(request.while_waiting(future::pending::<()>()).await, None);
}
