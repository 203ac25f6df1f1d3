//! Wrappers around a backend and its leases, which record each call and its answer.

use std::{collections::HashMap, sync::Arc, time::Duration};

use super::file::{Fields, HistoryFile, OpenCall, half, start_of, unless_exclusive};
use crate::{
    Activity, Break, HolderInfo, JobInfo, LockName, OwnerId, Result, Share, Token, Ttl, WaiterInfo,
    clock::Instant,
    runtime::mutex::Mutex,
    spi::{Acquired, Backend, Inspect, JobChange, JobChanged, Lease, Request},
};

/// A store whose calls go into a history. [`Recorder::locker`](super::Recorder::locker) makes one.
#[derive(Debug)]
pub struct Recorded<B> {
    backend: Arc<B>,
    file: Arc<HistoryFile>,
    swaps: Arc<Swaps>,
}

/// The acquires that a swap has begun and not granted, by owner. [`Backend::acquire`] goes on with them.
type Swaps = Mutex<HashMap<OwnerId, OpenCall>>;

impl<B> Recorded<B> {
    pub(super) fn new(backend: Arc<B>, file: &Arc<HistoryFile>) -> Self {
        Self { backend, file: Arc::clone(file), swaps: Arc::default() }
    }
}

impl<B: Backend> Recorded<B> {
    fn ask_for(&self, op: &'static str, name: &LockName, owner: OwnerId, ttl: Ttl) -> OpenCall {
        self.file.ask(op, lease_of(name, owner, ttl))
    }

    fn recorded(&self, name: &LockName, lease: B::Lease) -> RecordedLease<B::Lease> {
        let (file, swaps) = (Arc::clone(&self.file), Arc::clone(&self.swaps));
        RecordedLease { lease, name: name.clone(), file, swaps }
    }
}

impl<B: Backend> Backend for Recorded<B> {
    type Lease = RecordedLease<B::Lease>;

    fn kind(&self) -> &'static str {
        self.backend.kind()
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<Self::Lease>> {
        let begun = self.swaps.lock().remove(&request.owner());
        let mut call = begun.unwrap_or_else(|| ask_to_acquire(&self.file, request));
        let granted = match self.backend.acquire(request).await {
            Ok(Acquired::Refused(refusal)) => {
                call.answer("refused", Fields::default());
                return Ok(Acquired::Refused(refusal));
            }
            Ok(Acquired::Granted(lease)) => Ok(lease),
            Err(error) => Err(error),
        };
        Ok(Acquired::Granted(self.recorded(request.name(), call.end(granted, promise)?)))
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let call = self.file.ask("abandon", Fields::of(name, owner));
        call.end(self.backend.give_back(name, owner).await, nothing)
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<Self::Lease> {
        let call = self.ask_for("resume", name, owner, ttl);
        Ok(self.recorded(name, call.end(self.backend.resume(name, owner, ttl).await, promise)?))
    }

    async fn renew(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<Self::Lease> {
        let call = self.ask_for("renew", name, owner, ttl);
        Ok(self.recorded(name, call.end(self.backend.renew(name, owner, ttl).await, promise)?))
    }

    async fn withdraw(&self, name: &LockName, owner: OwnerId) {
        self.backend.withdraw(name, owner).await;
    }

    fn offers(&self, share: Share) -> Result<()> {
        self.backend.offers(share)
    }

    async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let call = self.file.ask("downgrade", Fields::of(name, owner));
        call.end(self.backend.downgrade(name, owner).await, nothing)
    }

    async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        self.backend.set_activity(name, owner, activity).await
    }

    fn stand_back(&self, ttl: Ttl) -> Duration {
        self.backend.stand_back(ttl)
    }

    async fn anew(&self) -> Result<Option<Self>> {
        let backend = self.backend.anew().await?.map(Arc::new);
        Ok(backend.map(|backend| Self::new(backend, &self.file)))
    }

    async fn close(&self) {
        self.backend.close().await;
    }

    async fn release_version(
        &self,
        name: &LockName,
        owner: OwnerId,
        version: u64,
    ) -> Result<Option<u64>> {
        let call = self.file.ask("release", Fields::of(name, owner));
        match self.backend.release_version(name, owner, version).await {
            // The store kept the lease. A history has no outcome for that, so it records an unknown one.
            Ok(Some(present)) => Ok(Some(present)),
            ended => call.end(ended.map(drop), nothing).map(|()| None),
        }
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let call = self.file.ask("release", Fields::of(name, owner));
        call.end(self.backend.release(name, owner).await, nothing)
    }
}

impl<B: Backend> Inspect for Recorded<B> {
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        self.backend.list(after, limit).await
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.backend.holder(name).await
    }

    async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        self.backend.holders(name).await
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        self.backend.waiters(name).await
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        let op = match when {
            Break::Now => "break",
            Break::AtExpiry => "break_at_expiry",
        };
        let call = self.file.ask(op, Fields::named(name));
        end_break(call, self.backend.break_lock(name, when).await)
    }

    async fn break_holder(
        &self,
        name: &LockName,
        holder: &str,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        let op = match when {
            Break::Now => "break_holder",
            Break::AtExpiry => "break_holder_at_expiry",
        };
        // A caller may pass a whole owner id by mistake.
        let call =
            self.file.ask(op, Fields { owner: Some(start_of(holder)), ..Fields::named(name) });
        end_break(call, self.backend.break_holder(name, holder, when).await)
    }

    async fn break_waiter(&self, name: &LockName, waiter: &str) -> Result<Option<WaiterInfo>> {
        self.backend.break_waiter(name, waiter).await
    }

    async fn prune(&self) -> Result<u64> {
        self.backend.prune().await
    }

    async fn job(&self, name: &LockName) -> Result<JobInfo> {
        self.backend.job(name).await
    }

    async fn job_names(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<LockName>> {
        self.backend.job_names(after, limit).await
    }

    async fn change_job(&self, name: &LockName, change: &JobChange) -> Result<Option<JobChanged>> {
        self.backend.change_job(name, change).await
    }
}

fn lease_of(name: &LockName, owner: OwnerId, ttl: Ttl) -> Fields {
    Fields { ttl_ms: Some(ttl.get().as_millis()), ..Fields::of(name, owner) }
}

fn ask_to_acquire(file: &Arc<HistoryFile>, request: &Request) -> OpenCall {
    let lease = lease_of(request.name(), request.owner(), request.ttl());
    file.ask("acquire", Fields { share: unless_exclusive(request.share()), ..lease })
}

fn end_break(mut call: OpenCall, broken: Result<Option<HolderInfo>>) -> Result<Option<HolderInfo>> {
    if matches!(broken, Ok(None)) {
        call.answer("refused", Fields::default());
    }
    call.end(broken, |holder| Fields {
        owner: holder.as_ref().map(|holder| holder.owner.clone()),
        ..Fields::default()
    })
}

/// The lease of a [`Recorded`] store.
#[derive(Debug)]
pub struct RecordedLease<L> {
    lease: L,
    name: LockName,
    file: Arc<HistoryFile>,
    swaps: Arc<Swaps>,
}

impl<L: Lease> RecordedLease<L> {
    fn ask(&self, op: &'static str) -> OpenCall {
        self.file.ask(op, Fields::of(&self.name, self.lease.owner()))
    }
}

/// What the store has promised for `lease`.
fn promise<L: Lease>(lease: &L) -> Fields {
    let grant = lease.grant();
    Fields {
        owner: Some(half(lease.owner())),
        share: unless_exclusive(lease.share()),
        token: L::Token::number(&grant).map(|token| token.to_string()),
        store: L::Token::store(&grant).map(|store| store.to_string()),
        ttl_ms: Some(lease.certain_for().as_millis()),
        from_ns: Some(lease.counted_from().as_nanos()),
        ..Fields::default()
    }
}

fn nothing<T>(_: &T) -> Fields {
    Fields::default()
}

impl<L: Lease> Lease for RecordedLease<L> {
    type Token = L::Token;

    fn owner(&self) -> OwnerId {
        self.lease.owner()
    }

    fn grant(&self) -> <Self::Token as Token>::Grant {
        self.lease.grant()
    }

    fn counted_from(&self) -> Instant {
        self.lease.counted_from()
    }

    fn ttl(&self) -> Ttl {
        self.lease.ttl()
    }

    fn is_provisional(&self) -> bool {
        self.lease.is_provisional()
    }

    fn share(&self) -> crate::Share {
        self.lease.share()
    }

    fn ends_by_itself(&self) -> bool {
        self.lease.ends_by_itself()
    }

    fn is_promised(&self) -> bool {
        self.lease.is_promised()
    }

    fn version(&self) -> Option<u64> {
        self.lease.version()
    }

    fn suspended(&self) -> Option<Duration> {
        self.lease.suspended()
    }

    fn certain_for(&self) -> Duration {
        self.lease.certain_for()
    }

    async fn renew(&mut self) -> Result<()> {
        let call = self.ask("renew");
        let renewed = self.lease.renew().await;
        call.end(renewed, |()| promise(&self.lease))
    }

    async fn release(&mut self) -> Result<()> {
        self.ask("release").end(self.lease.release().await, nothing)
    }

    async fn release_private(&mut self) -> Result<()> {
        self.ask("release").end(self.lease.release_private().await, nothing)
    }

    fn pass(&mut self) -> bool {
        let is_passed = self.lease.pass();
        if is_passed {
            let token = L::Token::number(&self.lease.grant()).map(|token| token.to_string());
            self.file
                .note("passed", Fields { token, ..Fields::of(&self.name, self.lease.owner()) });
        }
        is_passed
    }

    async fn swap(&mut self, next: &Request) -> Result<bool> {
        let release = self.ask("release");
        let acquire = ask_to_acquire(&self.file, next);
        self.swaps.lock().insert(next.owner(), acquire);
        let is_granted = release.end(self.lease.swap(next).await, nothing)?;
        if is_granted && let Some(mut acquire) = self.swaps.lock().remove(&next.owner()) {
            acquire.answer("ok", promise(&self.lease));
        }
        Ok(is_granted)
    }

    async fn abandon(&mut self) -> Result<()> {
        self.ask("abandon").end(self.lease.abandon().await, nothing)
    }

    async fn is_unchanged(&mut self) -> Result<bool> {
        self.lease.is_unchanged().await
    }

    async fn detach(&mut self) -> Result<()> {
        self.ask("detach").end(self.lease.detach().await, nothing)
    }

    fn ended(&mut self) -> impl Future<Output = ()> + Send {
        self.lease.ended()
    }

    fn may_end(&mut self) -> bool {
        self.lease.may_end()
    }
}
