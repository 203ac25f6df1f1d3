//! Leases whose keeper's runtime ends.

use std::{future::Future, pin::pin, sync::Arc, task::Poll, time::Duration};

use tokio::runtime::{Builder, Runtime};

use super::{
    super::{Acquisition, Shared, Start, shutdown::LIMIT},
    script::name,
};
use crate::{
    Deadline, LeaseState, Locker, Options, OwnerOrigin, Ttl,
    backend::memory::Memory,
    clock::{self, Instant},
    runtime::process::Process,
    spi::{Inspect, Request},
};

fn new_runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// How many locks are held.
fn held(store: &Memory) -> usize {
    new_runtime().block_on(store.list(None, 100)).unwrap().len()
}

/// Ends a runtime with that many leases, half of them of guards that live on. The store may be away by then.
fn end_with(leases: usize, locks: &Locker<Memory>, end: impl FnOnce(Runtime)) {
    let runtime = new_runtime();
    let mut guards = runtime.block_on(async {
        let mut guards = vec![];
        for lease in 0..leases {
            guards.push(locks.acquire(lease.to_string()).await.unwrap());
        }
        guards
    });
    guards.truncate(leases.div_ceil(2));
    end(runtime);
    for guard in guards {
        drop(guard);
        // A real program does more than that at its end.
        new_runtime().block_on(clock::sleep(Duration::from_millis(10)));
    }
}

#[test]
fn a_store_that_is_away_holds_up_the_end_once_for_all_leases() {
    let (store, mut away) = (Memory::new(), None);
    let start = Instant::now();
    end_with(40, &Locker::new(store.clone()), |runtime| {
        away = Some(store.interrupt());
        drop(runtime);
    });
    let took = Instant::now().since(start);
    // Far from 40 times the limit, and from what a busy machine adds.
    assert!(took < LIMIT * 10, "{took:?}");
}

#[test]
fn guards_of_two_runtimes_hold_up_the_end_once_for_each() {
    let (store, runtimes) = (Memory::new(), [new_runtime(), new_runtime()]);
    let locks = Locker::new(store.clone());
    let hold =
        |lease: usize| runtimes[lease % 2].block_on(locks.acquire(lease.to_string()).into_future());
    let guards: Vec<_> = (0..40).map(|lease| hold(lease).unwrap()).collect();
    drop(runtimes);
    let (_away, start) = (store.interrupt(), Instant::now());
    drop(guards);
    // Far from 40 times the limit.
    assert!(Instant::now().since(start) < LIMIT * 20);
}

// Proves: loss-on-time
#[test]
fn a_signal_does_not_say_held_of_a_lease_that_the_end_has_released() {
    for is_guard_first in [true, false] {
        let (store, runtime) = (Memory::new(), new_runtime());
        let guard = runtime.block_on(Locker::new(store.clone()).acquire("job").into_future());
        let signal = guard.as_ref().unwrap().signal();
        if is_guard_first {
            drop((guard, runtime));
        } else {
            drop((runtime, guard));
        }
        assert_eq!((held(&store), signal.state()), (0, LeaseState::Released));
    }
}

// Proves: detached-lease
#[test]
fn the_end_leaves_a_lease_that_another_process_has_taken_over() {
    for is_guard_first in [true, false] {
        let (store, runtime) = (Memory::new(), new_runtime());
        let [locks, others] = [(); 2].map(|()| Locker::new(store.clone()));
        let guard = runtime.block_on(async {
            let request = Request::new(name(), Ttl::default());
            let lease = locks.acquire_for(request, OwnerOrigin::New).await.unwrap();
            let guard = lease.keep_until_taken_over();
            others.renew(guard.name(), guard.owner(), Ttl::default()).await.unwrap();
            guard
        });
        if is_guard_first {
            drop((guard, runtime));
        } else {
            drop((runtime, guard));
        }
        assert_eq!(held(&store), 1);
    }
}

#[test]
fn runtimes_that_end_one_after_another_leave_nothing() {
    let store = Memory::new();
    let locks = Locker::new(store.clone());
    for _ in 0..3 {
        end_with(4, &locks, drop);
        assert_eq!(held(&store), 0);
    }
}

// Proves: owner-only
#[test]
fn a_forked_process_gives_back_nothing_of_its_parent() {
    let (store, runtime) = (Memory::new(), new_runtime());
    let mut shared = Shared::new(Arc::new(store.clone()), Options::default().for_keeper());
    shared.rescue.process = Process::other();
    let (shared, request) = (Arc::new(shared), Request::new(name(), Ttl::default()));
    let acquisition =
        Acquisition { start: Start::Acquire, shared, request, slot: None, series: None };
    let guard = runtime.block_on(acquisition.begin(runtime.handle().clone())).unwrap().unwrap();
    drop(runtime);
    drop(guard);
    assert_eq!(held(&store), 1);
}

/// Begins the work, and goes away without waiting for the answer.
async fn poll_once_and_drop(work: impl Future) {
    let mut work = pin!(work);
    std::future::poll_fn(|context| {
        assert!(work.as_mut().poll(context).is_pending());
        Poll::Ready(())
    })
    .await;
}

#[test]
fn a_resume_that_reached_nobody_leaves_the_lease_detached() {
    let (store, runtime) = (Memory::new(), new_runtime());
    let locks = Locker::new(store.clone());
    runtime.block_on(async {
        let guard = locks.acquire(name()).await.unwrap();
        let owner = guard.owner();
        guard.detach().await.unwrap();
        let away = store.interrupt();
        poll_once_and_drop(locks.resume(&name(), owner, Ttl::default())).await;
        drop(away);
        locks.close(Deadline::after(LIMIT)).await.unwrap();
    });
    drop(runtime);
    assert_eq!(held(&store), 1);
}

#[test]
fn a_detach_that_comes_too_late_leaves_the_lease_standing() {
    let (store, runtime) = (Memory::new(), new_runtime());
    let locks = Locker::new(store.clone());
    let guard = runtime.block_on(locks.acquire(name()).into_future()).unwrap();
    drop(runtime);
    assert!(new_runtime().block_on(guard.detach()).is_err());
    assert_eq!(held(&store), 1);
}

#[test]
fn a_lock_that_is_granted_after_the_end_of_its_runtime_hangs_nobody() {
    let (store, runtime) = (Memory::new(), new_runtime());
    let (locks, handle) = (Locker::new(store.clone()), runtime.handle().clone());
    drop(runtime);
    drop(handle.block_on(locks.acquire(name()).into_future()).unwrap());
    assert_eq!(held(&store), 0);
}
