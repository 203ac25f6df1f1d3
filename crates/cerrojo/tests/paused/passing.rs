//! The rules by which a locker passes a lease from task to task. The conformance suite has the stores' side.

use std::{pin::Pin, task::Poll, time::Duration};

use cerrojo::{
    Break, Deadline, ErrorKind, FencedGuard, FencedLocker, LeaseState, PassingGuard, Result,
    backend::memory::Memory, clock, fence::Fence,
};
use futures_util::future::{BoxFuture, poll_fn};

type Guard = PassingGuard<FencedGuard>;
type Waiting<'a, G = Guard> = BoxFuture<'a, Result<G>>;

const SECOND: Duration = Duration::from_secs(1);

/// Polls the request once, so that it has its place in the locker's queue.
async fn begin<'a, G>(request: impl IntoFuture<IntoFuture = Waiting<'a, G>>) -> Waiting<'a, G> {
    // A task that has used up its budget would yield before it queues.
    tokio::task::yield_now().await;
    let mut waiting = request.into_future();
    assert!(
        poll_fn(|context| Poll::Ready(Pin::new(&mut waiting).poll(context).is_pending())).await
    );
    waiting
}

fn paused_runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

async fn passing(locks: &FencedLocker) -> Waiting<'_> {
    begin(locks.acquire("job").passing()).await
}

/// The first guard of a series, and the tasks that waited behind it when it asked the store.
async fn series(locks: &FencedLocker, successors: usize) -> Result<(Guard, Vec<Waiting<'_>>)> {
    let before = locks.acquire("job").await?;
    let (first, mut others) = (passing(locks).await, Vec::new());
    for _ in 0..successors {
        others.push(passing(locks).await);
    }
    before.release().await?;
    Ok((first.await?, others))
}

/// The token that the store shows. It is the first of a series.
async fn granted(locks: &FencedLocker) -> Result<Option<u64>> {
    Ok(locks.holder("job").await?.and_then(|holder| holder.token))
}

async fn was_passed(locks: &FencedLocker, guard: &Guard) -> Result<bool> {
    Ok(granted(locks).await? != Some(guard.token().get()))
}

// Proves: passing
#[tokio::test(start_paused = true)]
async fn a_lease_is_passed_without_the_store_and_with_a_new_token_and_signal() -> Result<()> {
    let store = Memory::new();
    let locks = FencedLocker::new(store.clone());
    let (mut guard, others) = series(&locks, 3).await?;
    let (first, away) = (guard.token().get(), store.interrupt());
    for (task, waiting) in others.into_iter().enumerate() {
        let (token, signal, mut fence) = (guard.token(), guard.signal(), Fence::default());
        match task {
            0 => drop(guard),
            _ => guard.release().await?,
        }
        assert_eq!(signal.state(), LeaseState::Released);
        guard = waiting.await?;
        assert_eq!(guard.state(), LeaseState::Held);
        assert!(fence.admit(&guard).is_ok() && fence.admit(token).is_err());
    }
    drop(away);
    assert_eq!(granted(&locks).await?, Some(first));
    let last = guard.token();
    guard.release().await?;
    assert!(FencedLocker::new(store).try_acquire("job").await?.token() > last);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_passed_lease_is_renewed_and_lost_as_any_other() -> Result<()> {
    let locks = FencedLocker::new(Memory::new());
    let (first, mut others) = series(&locks, 1).await?;
    let signal = first.signal();
    first.release().await?;
    let second = others.remove(0).await?;
    second.run(clock::sleep(SECOND * 100)).await?;
    assert!(was_passed(&locks, &second).await?);
    locks.break_lock(&"job".parse()?, Break::Now).await?;
    second.lost().await;
    assert_eq!(signal.state(), LeaseState::Released);
    assert_eq!(second.release().await.unwrap_err().kind(), ErrorKind::Lost);
    Ok(())
}

// Proves: passing
#[tokio::test(start_paused = true)]
async fn a_task_that_came_after_the_request_stays_behind_the_stores_waiters() -> Result<()> {
    let store = Memory::new();
    let (locks, other) = (FencedLocker::new(store.clone()), FencedLocker::new(store));
    let (first, mut others) = series(&locks, 1).await?;
    let theirs = begin(other.acquire("job")).await;
    let later = passing(&locks).await;
    first.release().await?;
    others.remove(0).await?.release().await?;
    let theirs = clock::within(SECOND, theirs).await.unwrap()?;
    let token = theirs.token();
    theirs.release().await?;
    assert!(later.await?.token() > token);
    Ok(())
}

// Proves: passing
#[tokio::test(start_paused = true)]
async fn a_series_has_at_most_64_holders() -> Result<()> {
    let locks = FencedLocker::new(Memory::new());
    let (mut guard, others) = series(&locks, 70).await?;
    let mut asked_the_store = Vec::new();
    for (task, waiting) in (1..).zip(others) {
        guard.release().await?;
        guard = waiting.await?;
        asked_the_store.extend((!was_passed(&locks, &guard).await?).then_some(task));
    }
    assert_eq!(asked_the_store, [64]);
    Ok(())
}

// Proves: passing
#[tokio::test(start_paused = true)]
async fn a_series_ends_2_ms_after_its_grant_and_then_a_break_is_noticed() -> Result<()> {
    let locks = FencedLocker::new(Memory::new());
    let (first, mut others) = series(&locks, 2).await?;
    tokio::time::advance(Duration::from_millis(1)).await;
    first.release().await?;
    let second = others.remove(0).await?;
    assert!(was_passed(&locks, &second).await?);
    locks.break_lock(&"job".parse()?, Break::Now).await?;
    tokio::time::advance(Duration::from_millis(1)).await;
    assert_eq!(second.release().await.unwrap_err().kind(), ErrorKind::Lost);
    assert!(!was_passed(&locks, &others.remove(0).await?).await?);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_task_with_other_terms_asks_the_store_and_is_not_overtaken() -> Result<()> {
    let locks = FencedLocker::new(Memory::new());
    for terms in 0..4 {
        let before = locks.acquire("job").await?;
        let first = passing(&locks).await;
        let request = locks.acquire("job").behind_own_holds();
        let odd = begin(Box::pin(async {
            let (token, guard): (_, Box<dyn Send>) = match terms {
                0 => request.await.map(|guard| (guard.token(), Box::new(guard) as _))?,
                _ => {
                    let request = match terms {
                        1 => request.passing().ttl(SECOND),
                        2 => request.passing().shared(),
                        _ => request.passing().bound_to(cerrojo::BoundTo::Nothing),
                    };
                    request.await.map(|guard| (guard.token(), Box::new(guard) as _))?
                }
            };
            assert_eq!(granted(&locks).await?, Some(token.get()));
            drop(guard);
            Ok(token)
        }) as Waiting<'_, _>)
        .await;
        let last = passing(&locks).await;
        before.release().await?;
        first.await?.release().await?;
        let (token, last) = (odd.await?, last.await?);
        assert!(last.token() > token && !was_passed(&locks, &last).await?);
        last.release().await?;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_successor_that_is_dropped_before_or_after_the_pass_is_skipped() -> Result<()> {
    let locks = FencedLocker::new(Memory::new());
    let (first, mut others) = series(&locks, 4).await?;
    drop(others.remove(0));
    first.release().await?;
    drop(others.remove(0));
    let fourth = others.remove(0).await?;
    assert!(was_passed(&locks, &fourth).await?);
    fourth.release().await?;
    drop(others);
    assert_eq!(locks.try_acquire("job").await?.state(), LeaseState::Held);
    Ok(())
}

/// The successor's future is kept, but not polled.
#[tokio::test(start_paused = true)]
async fn a_successor_past_its_deadline_gives_back_what_it_was_handed() -> Result<()> {
    for turn_length in [Duration::ZERO, SECOND / 10] {
        let store = Memory::new();
        let locks = FencedLocker::new(store.clone());
        let before = locks.acquire("job").await?;
        let first = passing(&locks).await;
        let _parked = begin(locks.acquire("job").wait(SECOND).passing()).await;
        before.release().await?;
        first.await?.run(tokio::time::advance(turn_length)).await?;
        clock::sleep(SECOND * 2).await;
        assert_eq!(FencedLocker::new(store).try_acquire("job").await?.state(), LeaseState::Held);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_is_lost_is_not_passed() -> Result<()> {
    let store = Memory::new();
    let locks = FencedLocker::new(store.clone());
    let (first, mut others) = series(&locks, 1).await?;
    let away = store.interrupt();
    first.lost().await;
    drop((away, first));
    assert!(!was_passed(&locks, &others.remove(0).await?).await?);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn closing_the_locker_ends_a_series_and_frees_the_lock() -> Result<()> {
    let store = Memory::new();
    let locks = FencedLocker::new(store.clone());
    let (first, others) = series(&locks, 3).await?;
    let rest = async {
        drop(first);
        futures_util::future::join_all(others).await
    };
    let (closed, rest) = tokio::join!(biased; locks.close(Deadline::after(SECOND)), rest);
    closed?;
    assert!(rest.into_iter().all(|answer| answer.unwrap_err().kind() == ErrorKind::Unavailable));
    assert_eq!(granted(&FencedLocker::new(store)).await?, None);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_closed_locker_acquires_nothing_for_a_request_that_is_not_polled() -> Result<()> {
    let store = Memory::new();
    let locks = FencedLocker::new(store.clone());
    let (first, _parked) = series(&locks, 1).await?;
    let (closed, released) =
        tokio::join!(biased; locks.close(Deadline::after(SECOND)), first.release());
    closed.and(released)?;
    assert_eq!(granted(&FencedLocker::new(store)).await?, None);
    Ok(())
}

// Proves: unknown-outcome
#[cfg(feature = "conformance")]
#[tokio::test(start_paused = true)]
async fn the_clean_up_after_a_swap_without_an_answer_is_retried() -> Result<()> {
    use cerrojo::conformance::{Call, Fault, Faulty};

    let (store, faults) = Faulty::new(Memory::new());
    let locks = FencedLocker::new(store);
    let first = locks.acquire("job").passing().await?;
    let second = begin(locks.acquire("job").wait(SECOND).passing()).await;
    faults.plan(Call::Release, Fault::LosesReply, 1);
    faults.keep(Call::Acquire, Fault::Fails);
    faults.plan(Call::GiveBack, Fault::Fails, 1);
    assert_eq!(first.release().await.unwrap_err().kind(), ErrorKind::Indeterminate);
    assert_eq!(second.await.unwrap_err().kind(), ErrorKind::Unavailable);
    clock::sleep(SECOND).await;
    assert_eq!(faults.count(Call::GiveBack), 2);
    Ok(())
}

/// The successor's own clean-up may reach the store before the swap does.
// Proves: clean-up
#[cfg(feature = "conformance")]
#[test]
fn a_swap_that_outlasts_its_runtime_is_followed_by_a_clean_up() -> Result<()> {
    use cerrojo::conformance::{Call, Fault, Faulty};
    use futures_util::FutureExt;

    let (store, faults) = Faulty::new(Memory::new());
    let (locks, runtime) = (FencedLocker::new(store), paused_runtime());
    let first = runtime.block_on(locks.acquire("job").passing().into_future())?;
    let second = runtime.block_on(passing(&locks));
    faults.plan(Call::Release, Fault::Hangs, 1);
    let mut releasing = Box::pin(first.release());
    runtime.block_on(async { assert!((&mut releasing).now_or_never().is_none()) });
    drop((runtime, second, releasing));
    assert_eq!(faults.count(Call::GiveBack), 3, "two by the successor, and one after the swap");
    Ok(())
}

// Proves: self-wait
#[tokio::test(start_paused = true)]
async fn work_under_a_passed_lease_does_not_wait_for_itself() -> Result<()> {
    let locks = FencedLocker::new(Memory::new());
    let (first, mut others) = series(&locks, 1).await?;
    first.release().await?;
    let second = others.remove(0).await?;
    let refused = second.run(locks.acquire("job").passing().into_future()).await?.unwrap_err();
    assert!(refused.to_string().contains("would wait for itself"), "{refused}");
    Ok(())
}

/// The lease is renewed on the runtime of its first task, which may end.
#[test]
fn a_task_on_another_runtime_asks_the_store() -> Result<()> {
    let (ours, theirs) = (paused_runtime(), paused_runtime());
    let locks = FencedLocker::new(Memory::new());
    let before = ours.block_on(locks.acquire("job").into_future())?;
    let (first, second) = (ours.block_on(passing(&locks)), theirs.block_on(passing(&locks)));
    ours.block_on(async {
        before.release().await?;
        first.await?.release().await
    })?;
    drop(ours);
    theirs.block_on(async {
        let second = second.await?;
        assert!(!was_passed(&locks, &second).await?);
        second.run(clock::sleep(SECOND * 100)).await
    })
}
