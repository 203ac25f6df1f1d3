//! The one place where the types of a backend and of its leases are erased.
//!
//! A locker calls [`erase`] once, so the keeper and all requests have no type parameters. Each method here only forwards a call and boxes
//! its future. [`Erased`] is the same `dyn` value with the kind of its tokens in its type.

use std::{any::Any, fmt::Debug, marker::PhantomData, num::NonZeroU64, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;

use crate::{
    Activity, FencedGrant, HolderInfo, JobInfo, LockName, OwnerId, Result, Share, Token, Ttl,
    WaiterInfo,
    clock::Instant,
    spi::{Acquired, Backend, Break, Inspect, JobChange, JobChanged, Lease, Request, TokenOf},
};

pub(crate) type ArcBackend = Arc<dyn DynBackend>;
pub(crate) type BoxLease = Box<dyn DynLease>;

/// Forgets the backend's type. An [`Erased`] backend gets no second layer.
pub(crate) fn erase<B: Backend>(backend: B) -> ArcBackend {
    match (&backend as &dyn Any).downcast_ref::<Erased<TokenOf<B>>>() {
        Some(erased) => Arc::clone(&erased.0),
        None => Arc::new(backend),
    }
}

/// Gives an erased grant its type back. `T` is the token type of the backend that made the grant, or `NoToken`.
pub(crate) fn typed_grant<T: Token>(grant: Option<FencedGrant>) -> T::Grant {
    T::grant(grant).unwrap_or_else(|| unreachable!("each lease of a fenced backend has a grant"))
}

pub(crate) trait DynBackend: Debug + Send + Sync + 'static {
    fn kind(&self) -> &'static str;
    fn acquire<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<Acquired<BoxLease>>>;
    fn give_back<'a>(&'a self, name: &'a LockName, owner: OwnerId) -> BoxFuture<'a, Result<()>>;
    fn resume<'a>(
        &'a self,
        name: &'a LockName,
        owner: OwnerId,
        ttl: Ttl,
    ) -> BoxFuture<'a, Result<BoxLease>>;
    fn renew<'a>(
        &'a self,
        name: &'a LockName,
        owner: OwnerId,
        ttl: Ttl,
    ) -> BoxFuture<'a, Result<BoxLease>>;
    fn release<'a>(&'a self, name: &'a LockName, owner: OwnerId) -> BoxFuture<'a, Result<()>>;
    fn release_version<'a>(
        &'a self,
        name: &'a LockName,
        owner: OwnerId,
        version: u64,
    ) -> BoxFuture<'a, Result<Option<u64>>>;
    fn withdraw<'a>(&'a self, name: &'a LockName, owner: OwnerId) -> BoxFuture<'a, ()>;
    fn anew(&self) -> BoxFuture<'_, Result<Option<ArcBackend>>>;
    fn close(&self) -> BoxFuture<'_, ()>;
    fn offers(&self, share: Share) -> Result<()>;
    fn downgrade<'a>(&'a self, name: &'a LockName, owner: OwnerId) -> BoxFuture<'a, Result<()>>;
    fn list<'a>(
        &'a self,
        after: Option<&'a LockName>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<HolderInfo>>>;
    fn holder<'a>(&'a self, name: &'a LockName) -> BoxFuture<'a, Result<Option<HolderInfo>>>;
    fn break_lock<'a>(
        &'a self,
        name: &'a LockName,
        when: Break,
    ) -> BoxFuture<'a, Result<Option<HolderInfo>>>;
    fn holders<'a>(&'a self, name: &'a LockName) -> BoxFuture<'a, Result<Vec<HolderInfo>>>;
    fn waiters<'a>(&'a self, name: &'a LockName) -> BoxFuture<'a, Result<Vec<WaiterInfo>>>;
    fn break_holder<'a>(
        &'a self,
        name: &'a LockName,
        holder: &'a str,
        when: Break,
    ) -> BoxFuture<'a, Result<Option<HolderInfo>>>;
    fn break_waiter<'a>(
        &'a self,
        name: &'a LockName,
        waiter: &'a str,
    ) -> BoxFuture<'a, Result<Option<WaiterInfo>>>;
    fn set_activity<'a>(
        &'a self,
        name: &'a LockName,
        owner: OwnerId,
        activity: Option<&'a Activity>,
    ) -> BoxFuture<'a, Result<()>>;
    fn stand_back(&self, ttl: Ttl) -> Duration;
    fn prune(&self) -> BoxFuture<'_, Result<u64>>;
    fn job<'a>(&'a self, name: &'a LockName) -> BoxFuture<'a, Result<JobInfo>>;
    fn job_names<'a>(
        &'a self,
        after: Option<&'a LockName>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<LockName>>>;
    fn change_job<'a>(
        &'a self,
        name: &'a LockName,
        change: &'a JobChange,
    ) -> BoxFuture<'a, Result<Option<JobChanged>>>;
}

pub(crate) trait DynLease: Debug + Send + 'static {
    fn owner(&self) -> OwnerId;
    fn grant(&self) -> Option<FencedGrant>;
    fn counted_from(&self) -> Instant;
    fn ttl(&self) -> Ttl;
    fn share(&self) -> Share;
    fn is_provisional(&self) -> bool;
    fn version(&self) -> Option<u64>;
    fn suspended(&self) -> Option<Duration>;
    fn certain_for(&self) -> Duration;
    fn ends_by_itself(&self) -> bool;
    fn is_promised(&self) -> bool;
    fn renew(&mut self) -> BoxFuture<'_, Result<()>>;
    fn release(&mut self) -> BoxFuture<'_, Result<()>>;
    fn release_private(&mut self) -> BoxFuture<'_, Result<()>>;
    fn pass(&mut self) -> bool;
    fn swap<'a>(&'a mut self, next: &'a Request) -> BoxFuture<'a, Result<bool>>;
    fn abandon(&mut self) -> BoxFuture<'_, Result<()>>;
    fn is_unchanged(&mut self) -> BoxFuture<'_, Result<bool>>;
    fn detach(&mut self) -> BoxFuture<'_, Result<()>>;
    fn ended(&mut self) -> BoxFuture<'_, ()>;
    fn may_end(&mut self) -> bool;
}

impl<B: Backend> DynBackend for B {
    fn kind(&self) -> &'static str {
        Backend::kind(self)
    }

    fn acquire<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<Acquired<BoxLease>>> {
        Box::pin(async move { Ok(map_lease(Backend::acquire(self, request).await?, boxed)) })
    }

    fn give_back<'a>(&'a self, name: &'a LockName, owner: OwnerId) -> BoxFuture<'a, Result<()>> {
        Box::pin(Backend::give_back(self, name, owner))
    }

    fn resume<'a>(
        &'a self,
        name: &'a LockName,
        owner: OwnerId,
        ttl: Ttl,
    ) -> BoxFuture<'a, Result<BoxLease>> {
        Box::pin(async move { Backend::resume(self, name, owner, ttl).await.map(boxed) })
    }

    fn renew<'a>(
        &'a self,
        name: &'a LockName,
        owner: OwnerId,
        ttl: Ttl,
    ) -> BoxFuture<'a, Result<BoxLease>> {
        Box::pin(async move { Backend::renew(self, name, owner, ttl).await.map(boxed) })
    }

    fn release<'a>(&'a self, name: &'a LockName, owner: OwnerId) -> BoxFuture<'a, Result<()>> {
        Box::pin(Backend::release(self, name, owner))
    }

    fn release_version<'a>(
        &'a self,
        name: &'a LockName,
        owner: OwnerId,
        version: u64,
    ) -> BoxFuture<'a, Result<Option<u64>>> {
        Box::pin(Backend::release_version(self, name, owner, version))
    }

    fn withdraw<'a>(&'a self, name: &'a LockName, owner: OwnerId) -> BoxFuture<'a, ()> {
        Box::pin(Backend::withdraw(self, name, owner))
    }

    fn anew(&self) -> BoxFuture<'_, Result<Option<ArcBackend>>> {
        Box::pin(async move { Ok(Backend::anew(self).await?.map(erase)) })
    }

    fn offers(&self, share: Share) -> Result<()> {
        Backend::offers(self, share)
    }

    fn downgrade<'a>(&'a self, name: &'a LockName, owner: OwnerId) -> BoxFuture<'a, Result<()>> {
        Box::pin(Backend::downgrade(self, name, owner))
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(Backend::close(self))
    }

    fn list<'a>(
        &'a self,
        after: Option<&'a LockName>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<HolderInfo>>> {
        Box::pin(Inspect::list(self, after, limit))
    }

    fn holder<'a>(&'a self, name: &'a LockName) -> BoxFuture<'a, Result<Option<HolderInfo>>> {
        Box::pin(Inspect::holder(self, name))
    }

    fn break_lock<'a>(
        &'a self,
        name: &'a LockName,
        when: Break,
    ) -> BoxFuture<'a, Result<Option<HolderInfo>>> {
        Box::pin(Inspect::break_lock(self, name, when))
    }

    fn holders<'a>(&'a self, name: &'a LockName) -> BoxFuture<'a, Result<Vec<HolderInfo>>> {
        Box::pin(Inspect::holders(self, name))
    }

    fn waiters<'a>(&'a self, name: &'a LockName) -> BoxFuture<'a, Result<Vec<WaiterInfo>>> {
        Box::pin(Inspect::waiters(self, name))
    }

    fn break_holder<'a>(
        &'a self,
        name: &'a LockName,
        holder: &'a str,
        when: Break,
    ) -> BoxFuture<'a, Result<Option<HolderInfo>>> {
        Box::pin(Inspect::break_holder(self, name, holder, when))
    }

    fn break_waiter<'a>(
        &'a self,
        name: &'a LockName,
        waiter: &'a str,
    ) -> BoxFuture<'a, Result<Option<WaiterInfo>>> {
        Box::pin(Inspect::break_waiter(self, name, waiter))
    }

    fn set_activity<'a>(
        &'a self,
        name: &'a LockName,
        owner: OwnerId,
        activity: Option<&'a Activity>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(Backend::set_activity(self, name, owner, activity))
    }

    fn stand_back(&self, ttl: Ttl) -> Duration {
        Backend::stand_back(self, ttl)
    }

    fn prune(&self) -> BoxFuture<'_, Result<u64>> {
        Box::pin(Inspect::prune(self))
    }

    fn job<'a>(&'a self, name: &'a LockName) -> BoxFuture<'a, Result<JobInfo>> {
        Box::pin(Inspect::job(self, name))
    }

    fn job_names<'a>(
        &'a self,
        after: Option<&'a LockName>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<LockName>>> {
        Box::pin(Inspect::job_names(self, after, limit))
    }

    fn change_job<'a>(
        &'a self,
        name: &'a LockName,
        change: &'a JobChange,
    ) -> BoxFuture<'a, Result<Option<JobChanged>>> {
        Box::pin(Inspect::change_job(self, name, change))
    }
}

impl<L: Lease> DynLease for L {
    fn owner(&self) -> OwnerId {
        Lease::owner(self)
    }

    fn grant(&self) -> Option<FencedGrant> {
        let grant = Lease::grant(self);
        let number = NonZeroU64::new(L::Token::number(&grant)?)?;
        Some(FencedGrant { number, store: L::Token::store(&grant)? })
    }

    fn counted_from(&self) -> Instant {
        Lease::counted_from(self)
    }

    fn ttl(&self) -> Ttl {
        Lease::ttl(self)
    }

    fn share(&self) -> Share {
        Lease::share(self)
    }

    fn is_provisional(&self) -> bool {
        Lease::is_provisional(self)
    }

    fn version(&self) -> Option<u64> {
        Lease::version(self)
    }

    fn suspended(&self) -> Option<Duration> {
        Lease::suspended(self)
    }

    fn certain_for(&self) -> Duration {
        Lease::certain_for(self)
    }

    fn ends_by_itself(&self) -> bool {
        Lease::ends_by_itself(self)
    }

    fn is_promised(&self) -> bool {
        Lease::is_promised(self)
    }

    fn renew(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(Lease::renew(self))
    }

    fn release(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(Lease::release(self))
    }

    fn release_private(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(Lease::release_private(self))
    }

    fn pass(&mut self) -> bool {
        Lease::pass(self)
    }

    fn swap<'a>(&'a mut self, next: &'a Request) -> BoxFuture<'a, Result<bool>> {
        Box::pin(Lease::swap(self, next))
    }

    fn abandon(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(Lease::abandon(self))
    }

    fn is_unchanged(&mut self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(Lease::is_unchanged(self))
    }

    fn detach(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(Lease::detach(self))
    }

    fn ended(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(Lease::ended(self))
    }

    fn may_end(&mut self) -> bool {
        Lease::may_end(self)
    }
}

fn boxed(lease: impl Lease) -> BoxLease {
    Box::new(lease)
}

fn map_lease<L, M>(answer: Acquired<L>, map: impl FnOnce(L) -> M) -> Acquired<M> {
    match answer {
        Acquired::Granted(lease) => Acquired::Granted(map(lease)),
        Acquired::Refused(refusal) => Acquired::Refused(refusal),
    }
}

/// A backend of any type. `T` still says whether its locks are fenced.
#[derive(Debug)]
pub struct Erased<T: Token>(ArcBackend, PhantomData<T>);

/// A lease of an [`Erased`] backend.
#[derive(Debug)]
pub struct ErasedLease<T: Token>(BoxLease, PhantomData<T>);

impl<T: Token> Erased<T> {
    /// Forgets the backend's type.
    pub fn new<B: Backend<Lease: Lease<Token = T>>>(backend: B) -> Self {
        Self::typed(erase(backend))
    }

    /// `T` must be the token type that `backend` had before it was erased.
    pub(crate) fn typed(backend: ArcBackend) -> Self {
        Self(backend, PhantomData)
    }
}

impl<T: Token> ErasedLease<T> {
    fn typed(lease: BoxLease) -> Self {
        Self(lease, PhantomData)
    }
}

impl<T: Token> Backend for Erased<T> {
    type Lease = ErasedLease<T>;

    fn kind(&self) -> &'static str {
        self.0.kind()
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<ErasedLease<T>>> {
        Ok(map_lease(self.0.acquire(request).await?, ErasedLease::typed))
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.0.give_back(name, owner).await
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<ErasedLease<T>> {
        self.0.resume(name, owner, ttl).await.map(ErasedLease::typed)
    }

    async fn renew(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<ErasedLease<T>> {
        self.0.renew(name, owner, ttl).await.map(ErasedLease::typed)
    }

    async fn release_version(
        &self,
        name: &LockName,
        owner: OwnerId,
        version: u64,
    ) -> Result<Option<u64>> {
        self.0.release_version(name, owner, version).await
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.0.release(name, owner).await
    }

    async fn withdraw(&self, name: &LockName, owner: OwnerId) {
        self.0.withdraw(name, owner).await;
    }

    fn offers(&self, share: Share) -> Result<()> {
        self.0.offers(share)
    }

    async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.0.downgrade(name, owner).await
    }

    async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        self.0.set_activity(name, owner, activity).await
    }

    fn stand_back(&self, ttl: Ttl) -> Duration {
        self.0.stand_back(ttl)
    }

    async fn anew(&self) -> Result<Option<Self>> {
        Ok(self.0.anew().await?.map(Self::typed))
    }

    async fn close(&self) {
        self.0.close().await;
    }
}

impl<T: Token> Inspect for Erased<T> {
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        self.0.list(after, limit).await
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.0.holder(name).await
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        self.0.break_lock(name, when).await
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

    async fn break_waiter(&self, name: &LockName, waiter: &str) -> Result<Option<WaiterInfo>> {
        self.0.break_waiter(name, waiter).await
    }

    async fn prune(&self) -> Result<u64> {
        self.0.prune().await
    }

    async fn job(&self, name: &LockName) -> Result<JobInfo> {
        self.0.job(name).await
    }

    async fn job_names(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<LockName>> {
        self.0.job_names(after, limit).await
    }

    async fn change_job(&self, name: &LockName, change: &JobChange) -> Result<Option<JobChanged>> {
        self.0.change_job(name, change).await
    }
}

impl<T: Token> Lease for ErasedLease<T> {
    type Token = T;

    fn owner(&self) -> OwnerId {
        self.0.owner()
    }

    fn grant(&self) -> T::Grant {
        typed_grant::<T>(self.0.grant())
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

    fn version(&self) -> Option<u64> {
        self.0.version()
    }

    fn suspended(&self) -> Option<Duration> {
        self.0.suspended()
    }

    fn certain_for(&self) -> Duration {
        self.0.certain_for()
    }

    fn ends_by_itself(&self) -> bool {
        self.0.ends_by_itself()
    }

    fn is_promised(&self) -> bool {
        self.0.is_promised()
    }

    async fn renew(&mut self) -> Result<()> {
        self.0.renew().await
    }

    async fn release(&mut self) -> Result<()> {
        self.0.release().await
    }

    async fn release_private(&mut self) -> Result<()> {
        self.0.release_private().await
    }

    fn pass(&mut self) -> bool {
        self.0.pass()
    }

    async fn swap(&mut self, next: &Request) -> Result<bool> {
        self.0.swap(next).await
    }

    async fn abandon(&mut self) -> Result<()> {
        self.0.abandon().await
    }

    async fn is_unchanged(&mut self) -> Result<bool> {
        self.0.is_unchanged().await
    }

    async fn detach(&mut self) -> Result<()> {
        self.0.detach().await
    }

    async fn ended(&mut self) {
        self.0.ended().await;
    }

    fn may_end(&mut self) -> bool {
        self.0.may_end()
    }
}
