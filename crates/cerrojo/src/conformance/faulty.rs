//! A backend around another one that fails on command and remembers what it was asked.

use std::{
    collections::HashMap,
    future::Future,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio_util::sync::CancellationToken;

use crate::{
    Activity, Error, ErrorKind, HolderInfo, Instant, JobInfo, LockName, OwnerId, Result, Share,
    Token, Ttl, WaiterInfo, clock,
    spi::{Acquired, Backend, Break, Inspect, JobChange, JobChanged, Lease, Request},
};

/// A call that can fail.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Call {
    /// [`Backend::acquire`].
    Acquire,
    /// [`Backend::give_back`].
    GiveBack,
    /// [`Backend::resume`].
    Resume,
    /// [`Lease::renew`].
    Renew,
    /// [`Lease::release`], and the other calls that release a lease, such as [`Lease::swap`].
    Release,
    /// [`Inspect::job`]. It is noted with an owner id of zeros.
    ReadJob,
    /// [`Inspect::change_job`]. It is noted with an owner id of zeros.
    ChangeJob,
}

/// How a call fails.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The store is not asked: [`ErrorKind::Unavailable`].
    Fails,
    /// The store is not asked, and no answer ever comes.
    Hangs,
    /// The store acts, but its answer is lost: [`ErrorKind::Indeterminate`].
    LosesReply,
    /// The store acts, but no answer ever comes.
    HangsAfter,
    /// The store is asked later.
    Delays(Duration),
    /// The store acts at once, and its answer comes later.
    DelaysReply(Duration),
}

/// A grant that a [`Faulty`] backend saw the store make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The owner of the grant.
    pub owner: OwnerId,
    /// The fencing token's number, from a fenced store.
    pub token: Option<u64>,
    /// When the answer arrived.
    pub at: Instant,
}

/// Chooses the calls that fail, and records all calls. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Faults(Arc<Script>);

#[derive(Debug, Default)]
struct Script {
    notes: Mutex<Notes>,
    sessions_end: CancellationToken,
}

#[derive(Debug, Default)]
struct Notes {
    planned: HashMap<Call, (Fault, u32)>,
    calls: Vec<(Call, OwnerId)>,
    grants: Vec<Grant>,
    acquiring: usize,
    acquiring_max: usize,
}

impl Faults {
    /// The next `times` calls of this kind fail like this.
    pub fn plan(&self, call: Call, fault: Fault, times: u32) {
        self.notes().planned.insert(call, (fault, times));
    }

    /// Calls of this kind fail like this until [healed](Faults::heal).
    pub fn keep(&self, call: Call, fault: Fault) {
        self.plan(call, fault, u32::MAX);
    }

    /// Nothing fails any more. Calls that hang go on hanging.
    pub fn heal(&self) {
        self.notes().planned.clear();
    }

    /// All leases report that their session has ended.
    pub fn end_sessions(&self) {
        self.0.sessions_end.cancel();
    }

    /// How many calls of this kind there were.
    #[must_use]
    pub fn count(&self, call: Call) -> usize {
        self.notes().calls.iter().filter(|(made, _)| *made == call).count()
    }

    /// Every call with its owner, in order.
    #[must_use]
    pub fn calls(&self) -> Vec<(Call, OwnerId)> {
        self.notes().calls.clone()
    }

    /// The store's grants, in the order in which its answers came, lost ones too. A lease that is passed counts again.
    #[must_use]
    pub fn grants(&self) -> Vec<Grant> {
        self.notes().grants.clone()
    }

    /// The token of the last grant.
    #[must_use]
    pub fn last_token(&self) -> Option<u64> {
        self.notes().grants.last().and_then(|grant| grant.token)
    }

    /// How many acquires are under way.
    #[must_use]
    pub fn acquiring(&self) -> usize {
        self.notes().acquiring
    }

    /// The most acquires that were under way at one time.
    #[must_use]
    pub fn acquiring_max(&self) -> usize {
        self.notes().acquiring_max
    }

    fn notes(&self) -> MutexGuard<'_, Notes> {
        self.0.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_grant<L: Lease>(&self, owner: OwnerId, lease: &L) {
        let token = L::Token::number(&lease.grant());
        self.notes().grants.push(Grant { owner, token, at: Instant::now() });
    }

    /// Notes the call and says how it fails.
    fn called(&self, call: Call, owner: OwnerId) -> Option<Fault> {
        let mut notes = self.notes();
        notes.calls.push((call, owner));
        let (fault, left) = notes.planned.get_mut(&call)?;
        *left = left.checked_sub(1)?;
        Some(*fault)
    }

    /// Makes one call with the planned fault. If the fault loses the answer, `retain` gets it.
    async fn pass<T>(
        &self,
        fault: Option<Fault>,
        call: impl Future<Output = Result<T>>,
        retain: impl FnOnce(T),
    ) -> Result<T> {
        match fault {
            None => call.await,
            Some(Fault::Fails) => Err(Error::new(ErrorKind::Unavailable, "told to fail")),
            Some(Fault::Hangs) => std::future::pending().await,
            Some(Fault::Delays(length)) => {
                clock::sleep(length).await;
                call.await
            }
            Some(Fault::DelaysReply(length)) => {
                let answer = call.await;
                clock::sleep(length).await;
                answer
            }
            Some(Fault::LosesReply) => {
                retain(call.await?);
                Err(Error::new(ErrorKind::Indeterminate, "told to lose the reply"))
            }
            Some(Fault::HangsAfter) => {
                retain(call.await?);
                std::future::pending().await
            }
        }
    }
}

/// An acquire under way.
struct Acquiring<'a>(&'a Faults);

impl<'a> Acquiring<'a> {
    fn new(faults: &'a Faults) -> Self {
        let mut notes = faults.notes();
        notes.acquiring += 1;
        notes.acquiring_max = notes.acquiring_max.max(notes.acquiring);
        Self(faults)
    }
}

impl Drop for Acquiring<'_> {
    fn drop(&mut self) {
        self.0.notes().acquiring -= 1;
    }
}

/// A backend that fails as its [`Faults`] say, and otherwise forwards to the wrapped backend.
#[derive(Debug)]
pub struct Faulty<B: Backend> {
    inner: B,
    faults: Faults,
    /// Leases whose reply was lost on purpose. They are kept, because dropping them could end them.
    unreported: Mutex<Vec<B::Lease>>,
}

/// A lease of a [`Faulty`] backend.
#[derive(Debug)]
pub struct FaultyLease<L> {
    inner: L,
    owner: OwnerId,
    faults: Faults,
}

impl<B: Backend> Faulty<B> {
    /// Wraps a backend, and returns it with the handle that controls its faults.
    pub fn new(inner: B) -> (Self, Faults) {
        let faults = Faults::default();
        (Self { inner, faults: faults.clone(), unreported: Mutex::default() }, faults)
    }

    async fn ask(&self, request: &Request) -> Result<Acquired<B::Lease>> {
        let answer = self.inner.acquire(request).await?;
        if let Acquired::Granted(lease) = &answer {
            self.faults.note_grant(request.owner(), lease);
        }
        Ok(answer)
    }

    fn retain(&self, answer: Acquired<B::Lease>) {
        if let Acquired::Granted(lease) = answer {
            self.unreported.lock().unwrap_or_else(PoisonError::into_inner).push(lease);
        }
    }
}

impl<B: Backend> Backend for Faulty<B> {
    type Lease = FaultyLease<B::Lease>;

    fn kind(&self) -> &'static str {
        self.inner.kind()
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<Self::Lease>> {
        let _acquiring = Acquiring::new(&self.faults);
        let fault = self.faults.called(Call::Acquire, request.owner());
        let answer = self.faults.pass(fault, self.ask(request), |answer| self.retain(answer));
        Ok(match answer.await? {
            Acquired::Refused(refusal) => Acquired::Refused(refusal),
            Acquired::Granted(inner) => {
                let (owner, faults) = (request.owner(), self.faults.clone());
                Acquired::Granted(FaultyLease { inner, owner, faults })
            }
        })
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let fault = self.faults.called(Call::GiveBack, owner);
        self.faults.pass(fault, self.inner.give_back(name, owner), drop).await
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<Self::Lease> {
        let fault = self.faults.called(Call::Resume, owner);
        let inner = self.faults.pass(fault, self.inner.resume(name, owner, ttl), drop).await?;
        Ok(FaultyLease { inner, owner, faults: self.faults.clone() })
    }

    async fn renew(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<Self::Lease> {
        let fault = self.faults.called(Call::Renew, owner);
        let inner = self.faults.pass(fault, self.inner.renew(name, owner, ttl), drop).await?;
        Ok(FaultyLease { inner, owner, faults: self.faults.clone() })
    }

    async fn release_version(
        &self,
        name: &LockName,
        owner: OwnerId,
        version: u64,
    ) -> Result<Option<u64>> {
        let fault = self.faults.called(Call::GiveBack, owner);
        self.faults.pass(fault, self.inner.release_version(name, owner, version), drop).await
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let fault = self.faults.called(Call::GiveBack, owner);
        self.faults.pass(fault, self.inner.release(name, owner), drop).await
    }

    fn offers(&self, share: Share) -> Result<()> {
        self.inner.offers(share)
    }

    async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.inner.downgrade(name, owner).await
    }

    async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        self.inner.set_activity(name, owner, activity).await
    }

    fn stand_back(&self, ttl: Ttl) -> Duration {
        self.inner.stand_back(ttl)
    }

    async fn anew(&self) -> Result<Option<Self>> {
        let inner = self.inner.anew().await?;
        Ok(inner.map(|inner| Self {
            inner,
            faults: self.faults.clone(),
            unreported: Mutex::default(),
        }))
    }

    async fn close(&self) {
        self.inner.close().await;
    }
}

impl<B: Backend> Inspect for Faulty<B> {
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        self.inner.list(after, limit).await
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.inner.holder(name).await
    }

    async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        self.inner.holders(name).await
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        self.inner.waiters(name).await
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        self.inner.break_lock(name, when).await
    }

    async fn break_holder(
        &self,
        name: &LockName,
        holder: &str,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        self.inner.break_holder(name, holder, when).await
    }

    async fn break_waiter(&self, name: &LockName, waiter: &str) -> Result<Option<WaiterInfo>> {
        self.inner.break_waiter(name, waiter).await
    }

    async fn prune(&self) -> Result<u64> {
        self.inner.prune().await
    }

    async fn job(&self, name: &LockName) -> Result<JobInfo> {
        let fault = self.faults.called(Call::ReadJob, OwnerId::from_bytes([0; 16]));
        self.faults.pass(fault, self.inner.job(name), drop).await
    }

    async fn job_names(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<LockName>> {
        self.inner.job_names(after, limit).await
    }

    async fn change_job(&self, name: &LockName, change: &JobChange) -> Result<Option<JobChanged>> {
        let fault = self.faults.called(Call::ChangeJob, OwnerId::from_bytes([0; 16]));
        self.faults.pass(fault, self.inner.change_job(name, change), drop).await
    }
}

impl<L: Lease> Lease for FaultyLease<L> {
    type Token = L::Token;

    fn owner(&self) -> OwnerId {
        self.inner.owner()
    }

    fn grant(&self) -> <L::Token as Token>::Grant {
        self.inner.grant()
    }

    fn counted_from(&self) -> Instant {
        self.inner.counted_from()
    }

    fn ttl(&self) -> Ttl {
        self.inner.ttl()
    }

    fn is_provisional(&self) -> bool {
        self.inner.is_provisional()
    }

    fn certain_for(&self) -> Duration {
        self.inner.certain_for()
    }

    fn share(&self) -> Share {
        self.inner.share()
    }

    fn ends_by_itself(&self) -> bool {
        self.inner.ends_by_itself()
    }

    fn is_promised(&self) -> bool {
        self.inner.is_promised()
    }

    async fn renew(&mut self) -> Result<()> {
        let fault = self.faults.called(Call::Renew, self.owner);
        self.faults.pass(fault, self.inner.renew(), drop).await
    }

    async fn release(&mut self) -> Result<()> {
        let fault = self.faults.called(Call::Release, self.owner);
        self.faults.pass(fault, self.inner.release(), drop).await
    }

    async fn release_private(&mut self) -> Result<()> {
        let fault = self.faults.called(Call::Release, self.owner);
        self.faults.pass(fault, self.inner.release_private(), drop).await
    }

    fn pass(&mut self) -> bool {
        let is_passed = self.inner.pass();
        if is_passed {
            self.faults.note_grant(self.owner, &self.inner);
        }
        is_passed
    }

    async fn swap(&mut self, next: &Request) -> Result<bool> {
        // After a failure this value must still be the old lease, so a fault hits a plain release.
        if let fault @ Some(_) = self.faults.called(Call::Release, self.owner) {
            return self
                .faults
                .pass(fault, self.inner.release_private(), drop)
                .await
                .map(|()| false);
        }
        let is_granted = self.inner.swap(next).await?;
        if is_granted {
            self.owner = next.owner();
            self.faults.note_grant(self.owner, &self.inner);
        }
        Ok(is_granted)
    }

    async fn abandon(&mut self) -> Result<()> {
        let fault = self.faults.called(Call::Release, self.owner);
        self.faults.pass(fault, self.inner.abandon(), drop).await
    }

    fn version(&self) -> Option<u64> {
        self.inner.version()
    }

    async fn is_unchanged(&mut self) -> Result<bool> {
        self.inner.is_unchanged().await
    }

    async fn detach(&mut self) -> Result<()> {
        self.inner.detach().await
    }

    async fn ended(&mut self) {
        tokio::select! {
            () = self.inner.ended() => {}
            () = self.faults.0.sessions_end.cancelled() => {}
        }
    }
}
