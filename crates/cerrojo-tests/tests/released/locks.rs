//! The user's side: lockers, guards, signals, options.

use std::time::Duration;

use cerrojo::{
    Acquire, AnyLocker, ApproximateGuard, BoundTo, Break, Claim, Deadline, Drift, Erased,
    ErasedLease, ErrorKind, FencedGuard, FencingToken, Guard, Identity, Initialized, LeaseState,
    Locker, LostSignal, NoToken, Options, Result, Token, Ttl, Wait,
    backend::memory::{Interruption, Memory, MemoryLease},
    connect, init_store, init_store_sql, watched,
};

fn options() -> Options {
    let mut options = Options::default();
    options.drift = Drift::default();
    options.tick = Duration::from_millis(20);
    options.identity = Identity { host: None, pid: None, label: Some("released".to_owned()) };
    options.outage_patience = Duration::from_secs(1);
    options.waiters_max = 10;
    options.label_lock_name = true;
    options
}

async fn hold(locks: &Locker<Memory>) -> Result<FencedGuard> {
    let acquire: Acquire<'_, Memory> = locks.acquire("job").ttl(Ttl::secs(10)?);
    acquire
        .wait(Wait::Until(Deadline::after(Duration::from_secs(5))))
        .bound_to(BoundTo::Nothing)
        .await
}

#[tokio::test]
async fn a_lock_is_held_and_given_back() {
    let locks = Locker::with_options(Memory::new(), options());
    let guard = hold(&locks).await.unwrap();
    assert_eq!(
        (guard.name().as_str(), guard.state(), guard.renewals()),
        ("job", LeaseState::Held, 0)
    );
    assert!(guard.valid_until().is_some() && guard.remaining() > Duration::ZERO);
    assert!(guard.token().get() > 0);
    let Claim { name, owner, token, store, .. } = guard.claim();
    assert_eq!(
        (&name, owner, token, store),
        (guard.name(), guard.owner(), guard.token(), guard.store_id())
    );
    assert_eq!(Claim::from(&guard).owner, owner);
    assert_eq!(guard.run(async { 7 }).await.unwrap(), 7);
    let signal: LostSignal = guard.signal();
    let refused = locks.try_acquire("job").await.unwrap_err();
    assert_eq!((refused.kind(), refused.holder().is_some()), (ErrorKind::Contended, true));
    assert_eq!(locks.acquire("job").wait(Wait::No).await.unwrap_err().kind(), ErrorKind::Contended);
    guard.release().await.unwrap();
    assert_eq!(
        (signal.state(), signal.valid_until(), signal.renewals()),
        (LeaseState::Released, None, 0)
    );
    let next: ApproximateGuard = hold(&locks).await.unwrap().into_approximate();
    drop(next);
    locks.close(Deadline::after(Duration::from_secs(5))).await.unwrap();
}

#[tokio::test]
async fn a_lease_goes_on_elsewhere_and_is_broken() {
    let locks = Locker::new(Memory::new());
    let guard = hold(&locks).await.unwrap();
    let (name, owner) = (guard.name().clone(), guard.owner());
    guard.detach().await.unwrap();
    let guard = locks.resume(&name, owner, Ttl::secs(1).unwrap()).await.unwrap();
    assert_eq!(locks.list(None, 10).await.unwrap().len(), 1);
    assert!(locks.holder(&name).await.unwrap().is_some());
    assert!(locks.break_lock(&name, Break::AtExpiry).await.unwrap().is_some());
    assert!(locks.break_lock(&name, Break::Now).await.unwrap().is_some());
    guard.lost().await;
    assert_eq!(guard.signal().valid_until_changes(None).now_or_never(), None);
    assert_eq!(locks.release(&name, owner).await.unwrap_err().kind(), ErrorKind::Lost);
    locks.prune().await.unwrap();
}

trait NowOrNever: Future + Sized {
    fn now_or_never(self) -> Option<Self::Output> {
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        match std::pin::pin!(self).poll(&mut context) {
            std::task::Poll::Ready(output) => Some(output),
            std::task::Poll::Pending => None,
        }
    }
}

impl<F: Future> NowOrNever for F {}

#[tokio::test]
async fn a_store_is_chosen_by_its_url() {
    let store = connect("memory:", Options::default()).await.unwrap();
    let name = "by-url".parse().unwrap();
    assert!(store.is_fenced());
    assert!(store.holder(&name).await.unwrap().is_none());
    assert!(store.break_lock(&name, Break::Now).await.unwrap().is_none());
    assert_eq!(store.list(Some(&name), 1).await.unwrap().len(), 0);
    store.prune().await.unwrap();
    match &store {
        AnyLocker::Fenced(locks) => {
            let guard: Guard<FencingToken> = locks.acquire(&name).await.unwrap();
            store.release(&name, guard.owner()).await.unwrap();
        }
        AnyLocker::Approximate(locks) => {
            let guard: Guard<NoToken> = locks.acquire(&name).await.unwrap();
            drop(guard);
        }
        _ => {}
    }
    store.close(Deadline::after(Duration::from_secs(5))).await.unwrap();
    assert_eq!(init_store("memory:", &[]).await.unwrap(), Initialized::Nothing);
    assert_eq!(init_store_sql("memory:", &[]).unwrap(), None);
    assert!(init_store_sql("postgres://h/app", &["role"]).unwrap().is_some());
}

#[tokio::test]
async fn the_memory_store_can_be_interrupted() {
    fn erased<T: Token>(_: &Erased<T>, _: Option<ErasedLease<T>>, _: Option<MemoryLease>) {}
    let memory = Memory::new();
    erased(&Erased::new(memory.clone()), None, None);
    let interruption: Interruption = memory.interrupt();
    drop(interruption);
    drop(Memory::default().interrupt());
}

#[test]
fn metrics_keep_their_names() {
    let names = [
        watched::ACQUISITIONS,
        watched::WAIT,
        watched::HOLD,
        watched::WAITERS,
        watched::RENEWALS_FAILED,
        watched::AT_RISK,
        watched::LOST,
    ];
    let expected = [
        "cerrojo_acquisitions_total",
        "cerrojo_wait_seconds",
        "cerrojo_hold_seconds",
        "cerrojo_waiters",
        "cerrojo_renewals_failed_total",
        "cerrojo_at_risk_total",
        "cerrojo_lost_total",
    ];
    assert_eq!(names, expected);
}
