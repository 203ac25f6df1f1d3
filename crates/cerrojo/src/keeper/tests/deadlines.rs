//! A deadline that passes behind other tasks of the same locker.

use futures_util::FutureExt;
use tokio::runtime::Builder;

use super::script::{
    Call, Fails, Hangs, Script, Scripted, TIMER, Works, WorksAfter, millis, name, secs,
};
use crate::{ErrorKind, Locker, backend::memory::Memory, clock, spi::CALL_LIMIT};

// Proves: progress
#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_not_polled_delays_nobody_after_its_deadline() {
    // Its slot comes before the deadline, or after it.
    for held_for in [millis(100), millis(500)] {
        let locks = Locker::new(Memory::new());
        let guard = locks.acquire(name()).await.unwrap();
        let mut parked = locks.acquire(name()).wait(millis(300)).into_future();
        assert!((&mut parked).now_or_never().is_none());
        clock::sleep(held_for).await;
        guard.release().await.unwrap();
        let next = locks.acquire(name()).wait(secs(60)).await.unwrap();
        assert_eq!(parked.await.unwrap_err().kind(), ErrorKind::Contended);
        next.release().await.unwrap();
    }
}

#[test]
fn a_waiter_on_an_idle_runtime_gets_no_slot_after_its_deadline() {
    let [idle, busy] =
        [(); 2].map(|()| Builder::new_current_thread().enable_all().build().unwrap());
    let locks = Locker::new(Memory::new());
    let guard = busy.block_on(locks.acquire(name()).into_future()).unwrap();
    let mut parked = locks.acquire(name()).wait(millis(50)).into_future();
    idle.block_on(async { drop((&mut parked).now_or_never()) });
    busy.block_on(async {
        clock::sleep(millis(50)).await;
        guard.release().await.unwrap();
        locks.acquire(name()).wait(secs(5)).await.unwrap().release().await.unwrap();
    });
}

// Proves: progress
#[tokio::test(start_paused = true)]
async fn a_free_lock_is_granted_although_a_dropped_acquisition_outlasts_the_deadline() {
    for wait in [millis(0), millis(10)] {
        let script = Script::new();
        script.plan(Call::Acquire, [Fails(ErrorKind::Indeterminate), Works]);
        script.plan(Call::GiveBack, [WorksAfter(millis(100))]);
        let locks = Locker::new(Scripted(script.clone()));
        assert!(locks.acquire(name()).into_future().now_or_never().is_none());
        locks.acquire(name()).wait(wait).await.unwrap().release().await.unwrap();
        let given_back = script.times_of(Call::GiveBack)[0] + millis(100);
        assert!(script.times_of(Call::Acquire)[1] >= given_back);
    }
}

// Proves: time-limits
#[tokio::test(start_paused = true)]
async fn a_late_grant_and_its_hung_release_delay_a_wait_by_one_time_limit() {
    for wait in [millis(0), millis(10)] {
        let script = Script::handing_over();
        script.plan(Call::Renew, [WorksAfter(secs(2)), Works]).plan(Call::Release, [Hangs]);
        let (locks, start) = (Locker::new(Scripted(script.clone())), clock::Instant::now());
        assert!(locks.acquire(name()).into_future().now_or_never().is_none());
        drop(locks.acquire(name()).wait(wait).await.unwrap());
        assert!(script.times_of(Call::Acquire)[1] <= start + wait + CALL_LIMIT + TIMER);
    }
}
