//! The same without async code.

use std::{thread, time::Duration};

use cerrojo::{
    AnyRenewed, BoundTo, Break, ErrorKind, HolderInfo, JointSignal, Options, Result, Share, Wait,
    WaiterInfo,
    blocking::{
        self, AcquireAll, AnyGuard, AnyLocker, FencedGuard, FencedLocker, Guards, Leaders,
        LockRequest,
    },
    fence::PresentedGrant,
};

use crate::locks::{Job, LONG, kind};

tests![a_thread_takes_shares_and_several_names];

async fn a_thread_takes_shares_and_several_names() {
    thread::spawn(on_a_thread).join().unwrap();
}

fn on_a_thread() {
    let locks: AnyLocker = blocking::connect_with("memory:", Options::default()).unwrap();
    assert!(locks.is_fenced());
    let request: LockRequest<'_, cerrojo::AnyGuard> = locks.request(Job);
    let request = request.ttl(Job).wait(LONG).bound_to(BoundTo::Nothing).behind_own_holds();
    let mut guard: AnyGuard = request.share(Share::Exclusive).acquire().unwrap();
    guard.check().unwrap();
    guard.sleep(Duration::from_millis(1)).unwrap();
    guard.downgrade().unwrap();
    locks.downgrade(Job, guard.owner()).unwrap();
    assert_eq!(locks.request(Job).shared().with(|guard| guard.share()).unwrap(), Share::Shared);
    assert_eq!(
        kind(locks.request(Job).permits(1, 2).wait(Wait::No).acquire()),
        ErrorKind::Contended
    );
    let renewed: AnyRenewed = locks.renew(Job, guard.owner(), LONG).unwrap();
    assert_eq!(renewed.token(), guard.token());
    let (holders, waiters): (Vec<HolderInfo>, Vec<WaiterInfo>) =
        (locks.holders(Job).unwrap(), locks.waiters(Job).unwrap());
    assert_eq!((holders.len(), waiters.len()), (1, 0));
    assert!(locks.break_holder(Job, &holders[0].owner, Break::Now).unwrap().is_some());

    let locks: FencedLocker = locks.into_fenced().unwrap();
    let mut guard: FencedGuard = locks.acquire("fenced").unwrap();
    guard.downgrade().unwrap();
    assert!(PresentedGrant::from(&guard).token.is_reader());
    assert_eq!(PresentedGrant::from(&&guard).store, guard.store_id());
    let request: AcquireAll<'_, cerrojo::FencedGuard> = locks.request_all(["b", "a"]);
    let request = request.ttl(LONG).wait(LONG).bound_to(BoundTo::Nothing).behind_own_holds();
    let guards: Guards<cerrojo::FencedGuard> =
        request.permits(1, 2).share(Share::Exclusive).shared().acquire().unwrap();
    assert_eq!((guards.get("a").unwrap().share(), guards.iter().count()), (Share::Shared, 2));
    let _: JointSignal = guards.signal();
    guards.check().unwrap();
    guards.release().unwrap();
    locks.acquire_all(["a", "b"]).unwrap().release().unwrap();

    assert_eq!(locks.with("w", |guard: &FencedGuard| guard.share()).unwrap(), Share::Exclusive);
    let mut leaders: Leaders = locks.leaders("a");
    let leader: Option<Result<Option<HolderInfo>>> = leaders.next();
    assert!(leader.unwrap().unwrap().is_none());
    assert_eq!(locks.lead("a", "ann", |_: &FencedGuard| Job).unwrap(), "done");
    assert_eq!(locks.request("a").lead("ann", |_| Job).unwrap(), "done");
}
