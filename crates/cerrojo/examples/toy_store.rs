//! A toy backend that passes the conformance suite. Copy it to start your own; `docs/writing-a-store.md` says how.
//!
//! `cargo run -p cerrojo -F conformance --example toy_store` runs the suite on it.
#![allow(clippy::print_stderr, reason = "the program lists the cases that it leaves out")]

use std::{
    collections::BTreeMap,
    num::NonZeroU64,
    process::ExitCode,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use cerrojo::{
    Error, ErrorKind, FencedGrant, FencingToken, HolderInfo, Identity, Instant, LockName, OwnerId,
    Result, StoreId, Ttl,
    conformance::{self, Capabilities, Capability, Harness, Instance, Severed},
    spi::{
        Acquired, Backend, Break, Inspect, Lease, Poll, Refusal, Request, not_held,
        poll_until_granted,
    },
};

// Step 1: the store's data.
//
// For each lock, the store keeps a name, an owner and the time at which the lease ends. A fenced store also keeps a counter
// that only grows. This counter must survive every release, crash and failover.
//
// The toy keeps a table in memory. In a real store, each call of `Service::ask` is one script or one transaction.

/// Stands for a service on the other side of a connection.
#[derive(Debug)]
struct Service {
    /// Tokens of different stores cannot be compared, so a store has an id from its creation.
    id: StoreId,
    table: Mutex<Table>,
    down: AtomicBool,
}

#[derive(Debug, Default)]
struct Table {
    last_token: u64,
    rows: BTreeMap<LockName, Row>,
}

#[derive(Clone, Debug)]
struct Row {
    owner: OwnerId,
    token: NonZeroU64,
    granted_at: Instant,
    /// By the store's clock. Here that is the machine's; a client's clock never takes part.
    ends_at: Instant,
    broken: bool,
    identity: Identity,
}

impl Service {
    fn new() -> Self {
        Self { id: StoreId::random(), table: Mutex::default(), down: AtomicBool::new(false) }
    }

    /// One call: an atomic step on the table.
    ///
    /// A call that certainly did not reach the service is `Unavailable`. A call without an answer would be `Indeterminate`.
    async fn ask<T>(&self, step: impl FnOnce(&mut Table, Instant) -> T) -> Result<T> {
        if self.down.load(Ordering::SeqCst) {
            return Err(Error::new(
                ErrorKind::Unavailable,
                "the toy service is down: try again later",
            ));
        }
        let mut table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(step(&mut table, Instant::now()))
    }
}

impl Table {
    /// The row of a lease that has not ended.
    fn live(&mut self, name: &LockName, now: Instant) -> Option<&mut Row> {
        self.rows.get_mut(name).filter(|row| now < row.ends_at)
    }

    /// The live row if it is this owner's: renew and release start here, so neither touches another's lease.
    fn own(&mut self, name: &LockName, owner: OwnerId, now: Instant) -> Option<&mut Row> {
        self.live(name, now).filter(|row| row.owner == owner)
    }

    /// Idempotent for one owner: a retry after a lost answer finds the same token, and sets the TTL anew.
    fn acquire(&mut self, request: &Request, now: Instant) -> Result<NonZeroU64, Box<HolderInfo>> {
        let (name, owner) = (request.name(), request.owner());
        if let Some(again) = self.prolong(name, owner, request.ttl(), now) {
            return Ok(again);
        }
        match self.live(name, now) {
            None => Ok(self.grant(request, now)),
            Some(row) => Err(Box::new(row.info(name, now))),
        }
    }

    fn grant(&mut self, request: &Request, now: Instant) -> NonZeroU64 {
        let token = NonZeroU64::MIN.saturating_add(self.last_token);
        self.last_token = token.get();
        let row = Row {
            owner: request.owner(),
            token,
            granted_at: now,
            ends_at: now + request.ttl().get(),
            broken: false,
            identity: Identity::clone(request.identity()),
        };
        self.rows.insert(request.name().clone(), row);
        token
    }

    /// Renews only a live, unbroken lease of this owner. The end never moves back, since renewals may arrive in any order.
    fn prolong(
        &mut self,
        name: &LockName,
        owner: OwnerId,
        ttl: Ttl,
        now: Instant,
    ) -> Option<NonZeroU64> {
        let own = self.own(name, owner, now).filter(|row| !row.broken)?;
        own.ends_at = own.ends_at.max(now + ttl.get());
        Some(own.token)
    }

    fn release(&mut self, name: &LockName, owner: OwnerId, now: Instant) -> Option<()> {
        self.own(name, owner, now)?;
        self.rows.remove(name).map(drop)
    }
}

impl Row {
    fn info(&self, name: &LockName, now: Instant) -> HolderInfo {
        // Shows only the first digits of the owner id, which is a secret.
        let mut info = HolderInfo::new(name.clone(), &self.owner);
        info.token = Some(self.token.get());
        info.identity = self.identity.clone();
        info.held_for = Some(now.since(self.granted_at));
        info.ends_in = Some(self.ends_at.since(now));
        info.broken = self.broken;
        info
    }
}

// Step 2: `Backend` acquires.
//
// Write one attempt to get the lock. `poll_until_granted` repeats it after random pauses, until the lock is granted or the
// wait ends.

/// A connection to the service.
#[derive(Clone, Debug)]
struct Toy {
    service: Arc<Service>,
}

impl Toy {
    async fn attempt(&self, request: &Request) -> Result<Acquired<ToyLease>> {
        // Read before the call leaves, so it is never later than the store's start of the TTL.
        let counted_from = Instant::now();
        let answer = self.service.ask(|table, now| table.acquire(request, now)).await?;
        Ok(match answer {
            Ok(token) => Acquired::Granted(self.lease(request, token, counted_from)),
            Err(holder) => Acquired::Refused(Refusal::by(Some(*holder))),
        })
    }

    fn lease(&self, request: &Request, token: NonZeroU64, counted_from: Instant) -> ToyLease {
        ToyLease {
            service: Arc::clone(&self.service),
            name: request.name().clone(),
            owner: request.owner(),
            token,
            ttl: request.ttl(),
            counted_from,
        }
    }
}

impl Backend for Toy {
    type Lease = ToyLease;

    fn kind(&self) -> &'static str {
        "toy"
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<ToyLease>> {
        poll_until_granted(request, Poll::default(), || self.attempt(request)).await
    }

    /// The clean-up after a failed acquire. A store with a queue also removes the waiter here.
    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        held(name, self.service.ask(|table, now| table.release(name, owner, now)).await?)
    }

    /// A renewal by a process that has only the owner id.
    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<ToyLease> {
        let (service, name, counted_from) =
            (Arc::clone(&self.service), name.clone(), Instant::now());
        let prolonged = service.ask(|table, now| table.prolong(&name, owner, ttl, now));
        let token = held(&name, prolonged.await?)?;
        Ok(ToyLease { service, name, owner, token, ttl, counted_from })
    }
}

// Step 3: `Lease` renews and releases.
//
// The token type says whether your locks are fenced or approximate. Choose `FencingToken` only if the store gives each grant
// a greater number than all earlier grants. Otherwise choose `NoToken`, and return `()` from `grant`.
//
// A backend cannot create a token itself. It returns the grant's number, and Cerrojo turns that number into a token.

#[derive(Debug)]
struct ToyLease {
    service: Arc<Service>,
    name: LockName,
    owner: OwnerId,
    token: NonZeroU64,
    ttl: Ttl,
    counted_from: Instant,
}

fn held<T>(name: &LockName, answer: Option<T>) -> Result<T> {
    answer.ok_or_else(|| not_held(name))
}

impl Lease for ToyLease {
    type Token = FencingToken;

    fn owner(&self) -> OwnerId {
        self.owner
    }

    fn grant(&self) -> FencedGrant {
        FencedGrant { number: self.token, store: self.service.id }
    }

    fn counted_from(&self) -> Instant {
        self.counted_from
    }

    fn ttl(&self) -> Ttl {
        self.ttl
    }

    /// A row ends by its own TTL, so the keeper need not release it after the validity has ended.
    fn ends_by_itself(&self) -> bool {
        true
    }

    /// `counted_from` moves only after the store has said yes, to the instant before the call.
    async fn renew(&mut self) -> Result<()> {
        let asked_at = Instant::now();
        let (name, owner, ttl) = (&self.name, self.owner, self.ttl);
        let prolonged = self.service.ask(|table, now| table.prolong(name, owner, ttl, now));
        held(name, prolonged.await?)?;
        self.counted_from = asked_at;
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        let (name, owner) = (&self.name, self.owner);
        held(name, self.service.ask(|table, now| table.release(name, owner, now)).await?)
    }
}

// Step 4: `Inspect` lets an operator see and break locks, and remove ended leases.

impl Inspect for Toy {
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        self.service
            .ask(|table, now| {
                let live = table.rows.iter().filter(|(_, row)| now < row.ends_at);
                let further = live.filter(|(name, _)| after.is_none_or(|after| *name > after));
                further.take(limit).map(|(name, row)| row.info(name, now)).collect()
            })
            .await
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.service.ask(|table, now| table.live(name, now).map(|row| row.info(name, now))).await
    }

    /// A broken lease cannot be renewed. The lock is free when the lease ends, or at once with `Break::Now`.
    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        self.service
            .ask(|table, now| {
                let row = table.live(name, now)?;
                row.broken = true;
                let info = row.info(name, now);
                if when == Break::Now {
                    table.rows.remove(name);
                }
                Some(info)
            })
            .await
    }

    /// Removes the rows whose lease has ended. The counter stays, so that tokens never repeat.
    async fn prune(&self) -> Result<u64> {
        self.service
            .ask(|table, now| {
                let before = table.rows.len();
                table.rows.retain(|_, row| now < row.ends_at);
                u64::try_from(before - table.rows.len()).unwrap_or(u64::MAX)
            })
            .await
    }
}

// Step 5: the conformance suite.
//
// A harness tells the suite how to create an empty store, how to connect to it, and how to simulate an outage.

#[derive(Clone)]
struct ToyHarness;

/// A service that one case has for itself.
struct ToyInstance(Arc<Service>);

impl Harness for ToyHarness {
    type Backend = Toy;
    type Instance = ToyInstance;

    fn name(&self) -> String {
        "toy".to_owned()
    }

    /// Cases that need another capability are left out and listed. The toy has no queue, and lives in one process.
    fn capabilities(&self) -> Capabilities {
        Capabilities::none()
            .with(Capability::Fenced)
            .with(Capability::Sever)
            .with(Capability::NamesHolder)
            .with(Capability::PromisesStand)
    }

    async fn fresh(&self) -> Result<ToyInstance> {
        Ok(ToyInstance(Arc::new(Service::new())))
    }

    async fn open(&self, _url: &str) -> Result<Toy> {
        Err(Error::new(ErrorKind::Invalid, "the toy's store lives inside one process"))
    }
}

impl Instance for ToyInstance {
    type Backend = Toy;

    async fn connect(&self) -> Result<Toy> {
        Ok(Toy { service: Arc::clone(&self.0) })
    }

    fn sever(&self) -> Option<Severed> {
        self.0.down.store(true, Ordering::SeqCst);
        Some(Severed::new(Outage(Arc::clone(&self.0))))
    }
}

/// The service is down until this value is dropped.
struct Outage(Arc<Service>);

impl Drop for Outage {
    fn drop(&mut self) {
        self.0.down.store(false, Ordering::SeqCst);
    }
}

/// Cerrojo's own tests include this file, and run the suite on this harness too.
pub(crate) fn harness() -> impl Harness {
    ToyHarness
}

fn main() -> ExitCode {
    let harness = harness();
    // The suite starts this program again, for the cases that need other processes.
    if let Some(code) = conformance::child_main(&harness) {
        return code;
    }
    eprint!("{}", conformance::left_out(&harness));
    let mut arguments = libtest_mimic::Arguments::from_args();
    // The cases mostly wait, so many can run at once.
    arguments.test_threads = arguments.test_threads.or(Some(32));
    libtest_mimic::run(&arguments, conformance::trials(&harness)).exit_code()
}
