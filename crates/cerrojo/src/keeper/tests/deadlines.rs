//! A waiter behind other tasks of its locker, whose future is kept but not polled any more.

use futures_util::FutureExt;
use tokio::runtime::Builder;

use super::script::{millis, name, secs};
use crate::{ErrorKind, Locker, backend::memory::Memory, clock};

// Proves: progress
#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_not_polled_delays_nobody_after_its_deadline() {
    // Its turn comes before the deadline, or after it.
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
fn a_waiter_on_an_idle_runtime_gets_no_turn_after_its_deadline() {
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
