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

use crate::locks::{Job, LONG, Named, kind};

tests![a_thread_takes_shares_and_several_names];

async fn a_thread_takes_shares_and_several_names() {
    thread::spawn(on_a_thread).join().unwrap();
}

fn on_a_thread() {
    let locks: AnyLocker = blocking::connect_with("memory:", Options::default()).unwrap();
    assert!(locks.is_fenced());
    let job = Named("thread");
    let request: LockRequest<'_, cerrojo::AnyGuard> = locks.request(job);
    let request = request.ttl(Job).wait(LONG).bound_to(BoundTo::Nothing).behind_own_holds();
    let mut guard: AnyGuard = request.share(Share::Exclusive).acquire().unwrap();
    guard.check().unwrap();
    guard.sleep(Duration::from_millis(1)).unwrap();
    guard.downgrade().unwrap();
    locks.downgrade(job, guard.owner()).unwrap();
    assert_eq!(locks.request(job).shared().with(|guard| guard.share()).unwrap(), Share::Shared);
    assert_eq!(
        kind(locks.request(job).permits(1, 2).wait(Wait::No).acquire()),
        ErrorKind::Contended
    );
    let renewed: AnyRenewed = locks.renew(job, guard.owner(), LONG).unwrap();
    assert_eq!(renewed.token(), guard.token());
    let (holders, waiters): (Vec<HolderInfo>, Vec<WaiterInfo>) =
        (locks.holders(job).unwrap(), locks.waiters(job).unwrap());
    assert_eq!((holders.len(), waiters.len()), (1, 0));
    assert!(locks.break_holder(job, &holders[0].owner, Break::Now).unwrap().is_some());

    let locks: FencedLocker = locks.into_fenced().unwrap();
    let mut guard: FencedGuard = locks.acquire("fenced").unwrap();
    guard.downgrade().unwrap();
    assert!(PresentedGrant::from(&guard).token.is_reader());
    assert_eq!(PresentedGrant::from(&&guard).store, guard.store_id());
    let request: AcquireAll<'_, cerrojo::FencedGuard> = locks.request_all(["y", "x"]);
    let request = request.ttl(LONG).wait(LONG).bound_to(BoundTo::Nothing).behind_own_holds();
    let guards: Guards<cerrojo::FencedGuard> =
        request.permits(1, 2).share(Share::Exclusive).shared().acquire().unwrap();
    assert_eq!((guards.get("x").unwrap().share(), guards.iter().count()), (Share::Shared, 2));
    let _: JointSignal = guards.signal();
    guards.check().unwrap();
    guards.release().unwrap();
    locks.acquire_all(["x", "y"]).unwrap().release().unwrap();

    assert_eq!(locks.with("w", |guard: &FencedGuard| guard.share()).unwrap(), Share::Exclusive);
    let mut leaders: Leaders = locks.leaders("x");
    let leader: Option<Result<Option<HolderInfo>>> = leaders.next();
    assert!(leader.unwrap().unwrap().is_none());
    assert_eq!(locks.lead("x", "ann", |_: &FencedGuard| Job).unwrap(), "done");
    assert_eq!(locks.request("x").lead("ann", |_| Job).unwrap(), "done");
}
