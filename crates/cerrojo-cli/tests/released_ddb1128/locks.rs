//! Shares, several names, leaders, and the lockers whose store is chosen at run time.

use std::{collections::HashSet, ops::ControlFlow, time::Duration};

use cerrojo::{
    AcquireAll, AfterTerm, AnyGuard, AnyLocker, AnyRenewed, ApproximateGuard, BoundTo, Break,
    Claim, Delegated, Error, ErrorKind, FencedGuard, FencedLocker, FencedStore, FencingToken,
    Guards, HolderInfo, Identity, Instant, IntoLockName, IntoTtl, InvalidName, InvalidShare,
    JointSignal, Leaders, LeaseState, LockGuard, LockName, LockRequest, Locker, LostSignal,
    Options, OwnerId, OwnerOrigin, Permits, Renewed, Result, Share, StoreId, Ttl, Wait, WaiterInfo,
    backend::memory::Memory, clock, spi::Request,
};

tests![
    shares_are_values,
    a_typed_locker_shares_names,
    several_names_are_held_together,
    a_locker_of_any_store_does_the_same,
    a_fenced_locker_gives_tokens,
    candidates_lead,
    leases_are_taken_for_others,
];

pub(crate) const LONG: Duration = Duration::from_secs(600);

pub(crate) fn name(text: &str) -> LockName {
    text.parse().unwrap()
}

pub(crate) fn ttl() -> Ttl {
    LONG.into_ttl().unwrap()
}

#[track_caller]
pub(crate) fn kind<T>(result: Result<T>) -> ErrorKind {
    result.err().unwrap().kind()
}

/// A type of the user's, as a name, as a TTL, and as the end of a term.
pub(crate) struct Job;

impl IntoLockName for Job {
    fn into_lock_name(self) -> Result<LockName> {
        "job".into_lock_name()
    }
}

/// A type of the user's, as any name. `memory:` is one store for all tests of this program, so each takes names of its own there.
#[derive(Clone, Copy)]
pub(crate) struct Named(pub(crate) &'static str);

impl IntoLockName for Named {
    fn into_lock_name(self) -> Result<LockName> {
        self.0.into_lock_name()
    }
}

impl IntoTtl for Job {
    fn into_ttl(self) -> Result<Ttl> {
        ttl().into_ttl()
    }
}

impl AfterTerm for Job {
    type Output = &'static str;

    fn into_control_flow(self) -> ControlFlow<&'static str> {
        ControlFlow::Break("done")
    }
}

/// A guard of the user's.
struct Wrapped(FencedGuard);

impl LockGuard for Wrapped {
    fn lost_signal(&self) -> LostSignal {
        self.0.lost_signal()
    }

    fn without_token(self) -> ApproximateGuard {
        self.0.without_token()
    }
}

async fn shares_are_values() {
    let share: Share = Share::permits(2, 3).unwrap();
    let Share::Permits(permits) = share else { panic!("{share:?}") };
    let permits: Permits = permits;
    assert_eq!((permits.taken(), permits.total()), (2_u32, 3_u32));
    for (share, text) in
        [(Share::Exclusive, "exclusive"), (Share::Shared, "shared"), (share, "2/3")]
    {
        assert_eq!((share.to_string().as_str(), text.parse()), (text, Ok(share)));
    }
    assert!(Share::default().is_exclusive() && !Share::Shared.is_exclusive());
    assert!(Share::permits(1, Share::HOLDERS_MAX).is_ok() && Share::HOLDERS_MAX >= 10_000_u32);
    assert_eq!(HashSet::from([(share, permits), (share, permits)]).len(), 1);
    let invalid: InvalidShare = Share::permits(4, 3).unwrap_err();
    let _: &dyn std::error::Error = &invalid;
    assert_eq!(Error::from(invalid.clone()).kind(), ErrorKind::Invalid);

    assert_eq!(cerrojo::parse_duration("10m").unwrap(), LONG);
    assert!(matches!("".parse::<LockName>(), Err(InvalidName::Empty)));
    assert!(matches!(
        "x".repeat(99_999).parse::<LockName>(),
        Err(InvalidName::TooLong { bytes: 99_999 })
    ));
    assert!(matches!("a\n".parse::<LockName>(), Err(InvalidName::Control { code: 10, at: 1 })));
    let waiter = WaiterInfo::new(&OwnerId::random(), Identity::default());
    let WaiterInfo { id, identity, share, .. } = waiter.clone();
    let _: (String, Identity, usize) = (id, identity, WaiterInfo::LISTED_MAX);
    assert!(share == Share::Exclusive && waiter == waiter);
    let then: Duration = clock::suspended();
    let _: Duration = clock::suspended_since(then);
}

async fn a_typed_locker_shares_names() {
    let mut options = Options::default();
    options.guards_stay_in_task = true;
    let _: (Duration, Duration, usize) =
        (options.outage_patience, options.connect_patience, options.waiters_max);
    let _: bool = options.label_lock_name;
    let locks = Locker::new(Memory::new());
    let mut guard: FencedGuard = locks.acquire("a").ttl_of(Job).behind_own_holds().await.unwrap();
    assert_eq!((guard.share(), guard.ttl()), (Share::Exclusive, ttl()));
    let _: bool = guard.signal().sleeps_along();
    drop(guard.signal().lost());
    guard.downgrade().await.unwrap();
    assert_eq!(Claim::from(&guard).share, Share::Shared);
    let second = locks.try_acquire("a").ttl_of(LONG).shared().await.unwrap();
    assert!(second.token() > guard.token());
    assert_eq!(kind(locks.try_acquire("a").share(Share::Exclusive).await), ErrorKind::Contended);

    let holders: Vec<HolderInfo> = locks.holders("a").await.unwrap();
    assert_eq!(holders.iter().map(|it| it.share).collect::<Vec<_>>(), [Share::Shared; 2]);
    assert_eq!(locks.holder_of("a").await.unwrap().unwrap().token, Some(guard.token().get()));
    let waiters: Vec<WaiterInfo> = locks.waiters("a").await.unwrap();
    assert!(waiters.is_empty());
    let renewed: Renewed<FencingToken> =
        locks.renew(&name("a"), guard.owner(), ttl()).await.unwrap();
    assert_eq!((renewed.share(), renewed.ttl()), (Share::Shared, ttl()));
    assert_eq!((renewed.token(), renewed.store_id()), (guard.token(), guard.store_id()));
    assert!(renewed.valid_until() > Instant::now() && renewed.remaining() <= LONG);
    locks.downgrade(&name("a"), guard.owner()).await.unwrap();
    let broken = locks.break_holder(&name("a"), &holders[1].owner, Break::Now).await.unwrap();
    assert_eq!(broken.unwrap().token, Some(second.token().get()));
    Wrapped(guard).without_token().release().await.unwrap();

    assert_eq!(locks.with("w", async |_| 7).await.unwrap(), 7);
    assert_eq!(locks.acquire("w").shared().with(async |_| 7).await.unwrap(), 7);
    let _two = locks.try_acquire("p").ttl_of(LONG).permits(2, 3).await.unwrap();
    assert_eq!(kind(locks.try_acquire("p").permits(2, 3).await), ErrorKind::Contended);
    assert_eq!(kind(locks.try_acquire("p").permits(1, 4).await), ErrorKind::Invalid);
}

async fn several_names_are_held_together() {
    let locks = Locker::new(Memory::new());
    let request: AcquireAll<'_, FencedGuard> = locks.acquire_all(["b", "a"]);
    let request = request.ttl(LONG).wait(LONG).bound_to(BoundTo::Nothing).behind_own_holds();
    let guards: Guards<FencedGuard> = request.shared().await.unwrap();
    assert!(guards.get("a").is_some() && guards.get(Job).is_none());
    assert_eq!((guards.iter().count(), (&guards).into_iter().count()), (2, 2));
    assert!(guards.state() == LeaseState::Held && guards.remaining() <= LONG);
    let signal: JointSignal = guards.signal().clone();
    let until: Option<Instant> = guards.valid_until();
    assert!(
        until.is_some() && signal.valid_until().is_some() && signal.state() == LeaseState::Held
    );
    assert!(signal.valid_until_changes(None).await.is_some());
    assert_eq!(guards.run(async { 7 }).await.unwrap(), 7);
    drop(guards.lost());
    assert_eq!(kind(locks.acquire_all(["a", "c"]).wait(Wait::No).await), ErrorKind::Contended);
    guards.release().await.unwrap();
    drop(signal.lost());
    assert_eq!(signal.state(), LeaseState::Released);
    let _ = [LeaseState::AtRisk, LeaseState::Lost];

    let count =
        locks.acquire_all(["a", "b"]).permits(1, 2).with(async |guards| guards.iter().count());
    assert_eq!(count.await.unwrap(), 2);
    let guards = locks.acquire_all([Job]).share(Share::Exclusive).await.unwrap();
    let _: Vec<FencedGuard> = guards.into_iter().collect();
}

async fn a_locker_of_any_store_does_the_same() {
    assert!(!cerrojo::store_exists("local:/no/such/folder").unwrap());
    let locks: AnyLocker = AnyLocker::connect("memory:").await.unwrap();
    let request: LockRequest<'_, AnyGuard> = locks.acquire(Job);
    let request =
        request.ttl(Job).wait(Wait::Forever).bound_to(BoundTo::Nothing).behind_own_holds();
    let mut guard: AnyGuard = request.share(Share::Exclusive).await.unwrap();
    assert!(matches!(guard, AnyGuard::Fenced(_)) && !matches!(guard, AnyGuard::Approximate(_)));
    assert_eq!((guard.name(), guard.ttl(), guard.state()), (&name("job"), ttl(), LeaseState::Held));
    let _: (Option<Instant>, Duration, u64) =
        (guard.valid_until(), guard.remaining(), guard.renewals());
    let _: [LostSignal; 2] = [guard.signal(), guard.lost_signal()];
    let (owner, token, store): (OwnerId, Option<FencingToken>, Option<StoreId>) =
        (guard.owner(), guard.token(), guard.store_id());
    assert_eq!(guard.as_fenced().map(FencedGuard::token), token);
    assert_eq!(guard.run(async { 7 }).await.unwrap(), 7);
    drop(guard.lost());
    guard.downgrade().await.unwrap();
    assert_eq!(guard.share(), Share::Shared);
    guard.detach().await.unwrap();

    let renewed: AnyRenewed = locks.renew(Job, owner, Job).await.unwrap();
    assert!(
        matches!(renewed, AnyRenewed::Fenced(_)) && !matches!(renewed, AnyRenewed::Approximate(_))
    );
    assert_eq!((renewed.token(), renewed.store_id(), renewed.ttl()), (token, store, ttl()));
    assert!(renewed.share() == Share::Shared && renewed.remaining() <= LONG);
    assert!(renewed.valid_until() > Instant::now());
    locks.downgrade(&name("job"), owner).await.unwrap();
    let reader = locks.try_acquire(Job).ttl(LONG).shared().await.unwrap();
    let holders = locks.holders(Job).await.unwrap();
    assert!(holders.len() == 2 && locks.waiters(Job).await.unwrap().is_empty());
    assert!(
        locks.break_holder(&name("job"), &holders[1].owner, Break::Now).await.unwrap().is_some()
    );
    let _: ApproximateGuard = reader.into_approximate();
    locks.resume(Job, owner, LONG).await.unwrap().release().await.unwrap();
    assert!(locks.holder_of(Job).await.unwrap().is_none());

    let share = locks.acquire("p").permits(1, 2).with(async |guard: &AnyGuard| guard.share());
    assert_eq!(share.await.unwrap(), Share::permits(1, 2).unwrap());
    assert!(locks.with(Job, async |guard: &AnyGuard| guard.token()).await.unwrap().is_some());
    let guards: Guards<AnyGuard> = locks.acquire_all(["a", "b"]).await.unwrap();
    guards.release().await.unwrap();
    let _: FencedGuard = locks.acquire("a").await.unwrap().into_fenced().unwrap();
    let _: FencedLocker = locks.into_fenced().unwrap();
}

async fn a_fenced_locker_gives_tokens() {
    fn of(store: impl FencedStore) -> FencedLocker {
        FencedLocker::with_options(store, Options::default())
    }
    let (connected, job) = (FencedLocker::connect("memory:").await.unwrap(), Named("tokens"));
    for locks in [connected, FencedLocker::new(Memory::new()), of(Memory::new())] {
        let request: LockRequest<'_, FencedGuard> = locks.acquire(job);
        let guard = request.ttl(LONG).await.unwrap();
        assert_eq!(kind(locks.try_acquire(job).await), ErrorKind::Contended);
        assert_eq!(locks.holder(job).await.unwrap().unwrap().token, Some(guard.token().get()));
        let typed: &Locker<_> = &locks;
        assert_eq!(typed.holders(job).await.unwrap().len(), 1);
        let _: FencedLocker = typed.clone().into();
        assert!(AnyLocker::from(locks.clone()).is_fenced());
    }
}

async fn candidates_lead() {
    let locks = Locker::new(Memory::new());
    let mut leaders: Leaders = locks.leaders("a").every(Duration::from_millis(10));
    assert!(leaders.next().await.unwrap().is_none());
    let label = locks.lead("a", "ann", async |_: &FencedGuard| {
        ControlFlow::Break(leaders.next().await.unwrap().unwrap().identity.label)
    });
    assert_eq!(label.await.unwrap().as_deref(), Some("ann"));
    assert_eq!(locks.acquire("a").lead("ann", async |_| Job).await.unwrap(), "done");
    let _ = ().into_control_flow();

    let (locks, chair) = (AnyLocker::connect("memory:").await.unwrap(), Named("chair"));
    assert!(locks.leaders(chair).next().await.unwrap().is_none());
    assert_eq!(locks.lead(chair, "ann", async |_: &AnyGuard| Job).await.unwrap(), "done");
    assert_eq!(locks.acquire(chair).lead("ann", async |_| Job).await.unwrap(), "done");
}

async fn leases_are_taken_for_others() {
    let (name, owner) = (name("delegated"), OwnerId::random());
    let request = || Request::new(name.clone(), ttl()).with_owner(owner).with_share(Share::Shared);
    let locks = Locker::new(Memory::new());
    let lease: Delegated = locks.acquire_for(request(), OwnerOrigin::Named).await.unwrap();
    assert_eq!((lease.owner(), lease.share(), lease.ttl()), (owner, Share::Shared, ttl()));
    let (token, store): (Option<u64>, Option<StoreId>) = (lease.token(), lease.store_id());
    assert!(store.is_some() && lease.valid_until() > Instant::now() && !lease.is_in_session());
    lease.detach().await.unwrap();
    let lease = locks.resume_for(&name, owner, ttl()).await.unwrap();
    assert_eq!(lease.token(), token);
    lease.release().await.unwrap();

    let locks = AnyLocker::connect("memory:").await.unwrap();
    locks.acquire_for(request(), OwnerOrigin::New).await.unwrap().detach().await.unwrap();
    let guard: ApproximateGuard = locks.resume_for(&name, owner, ttl()).await.unwrap().keep();
    guard.release().await.unwrap();
    assert_ne!(OwnerOrigin::New, OwnerOrigin::Named);
}
