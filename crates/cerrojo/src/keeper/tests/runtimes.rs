//! The caller's task does the work: what it does besides, and where it runs, harms nobody else.

use std::{
    sync::{Arc, mpsc},
    task::{Context, Waker},
};

use futures_util::FutureExt;
use tokio::{
    runtime::{Builder, Handle, Runtime},
    sync::Notify,
};

use super::script::{millis, name, secs};
use crate::{Deadline, ErrorKind, Locker, Ttl, backend::memory::Memory, clock};

fn paused_runtime() -> Runtime {
    Builder::new_current_thread().enable_all().start_paused(true).build().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_enters_while_the_task_that_released_blocks_its_worker() {
    let store = Memory::new();
    let locks = Locker::new(store.clone());
    for others in [locks.clone(), Locker::new(store)] {
        let guard = locks.acquire(name()).await.unwrap();
        let (waits, (enters, entered)) = (Arc::new(Notify::new()), mpsc::channel());
        let is_waiting = Arc::clone(&waits);
        let next = tokio::spawn(async move {
            let waiting = others.acquire(name()).into_future();
            let (guard, ()) = tokio::join!(waiting, async { waits.notify_one() });
            enters.send(guard.unwrap().release().await).unwrap();
        });
        is_waiting.notified().await;
        let first = tokio::spawn(async move {
            guard.release().await.unwrap();
            entered.recv_timeout(secs(20)).unwrap().unwrap();
        });
        tokio::try_join!(first, next).unwrap();
    }
}

#[tokio::test]
async fn a_store_that_answers_at_once_lets_other_tasks_run() {
    let locks = Locker::new(Memory::new());
    let _held = locks.acquire(name()).await.unwrap();
    let other = tokio::spawn(async {});
    for _ in 0..1_000 {
        locks.try_acquire(name()).await.unwrap_err();
    }
    assert!(other.is_finished());
}

#[test]
fn a_waiter_whose_runtime_ends_leaves_the_queue() {
    let (store, lives, ends) = (Memory::new(), paused_runtime(), paused_runtime());
    let (locks, others) = (Locker::new(store.clone()), Locker::new(store));
    let guard = lives.block_on(locks.acquire(name()).into_future()).unwrap();
    let mut waiting = others.acquire(name()).into_future();
    ends.block_on(async { assert!((&mut waiting).now_or_never().is_none()) });
    drop(ends);
    lives.block_on(async {
        guard.release().await.unwrap();
        locks.try_acquire(name()).await.unwrap().release().await.unwrap();
        assert_eq!(waiting.await.unwrap_err().kind(), ErrorKind::Indeterminate);
    });
}

#[test]
fn an_acquisition_that_is_polled_outside_its_runtime_is_kept() {
    let (store, runtime) = (Memory::new(), paused_runtime());
    let (locks, away) = (Locker::new(store.clone()), store.interrupt());
    let mut asking = locks.acquire(name()).into_future();
    runtime.block_on(async { assert!((&mut asking).now_or_never().is_none()) });
    drop(away);
    assert!(asking.poll_unpin(&mut Context::from_waker(Waker::noop())).is_pending());
    runtime.block_on(async {
        let guard = asking.await.unwrap();
        clock::sleep(secs(60)).await;
        guard.release().await.unwrap();
    });
}

#[tokio::test(start_paused = true)]
async fn the_keeper_ends_soon_after_its_last_lease() {
    let locks = Locker::new(Memory::new());
    let guard = locks.acquire(name()).ttl(Ttl::secs(3_600).unwrap()).await.unwrap();
    clock::sleep(millis(1)).await;
    guard.release().await.unwrap();
    clock::sleep(secs(3)).await;
    assert_eq!(Handle::current().metrics().num_alive_tasks(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_closed_locker_says_so_also_of_a_lock_that_it_holds() {
    let locks = Locker::new(Memory::new());
    let _held = locks.acquire(name()).await.unwrap();
    locks.close(Deadline::after(millis(1))).await.unwrap_err();
    let error = locks.acquire(name()).wait(millis(0)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
}
