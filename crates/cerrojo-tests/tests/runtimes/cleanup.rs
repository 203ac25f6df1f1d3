//! The clean-up after a dropped guard, a dropped acquisition, a deadline or the end of a runtime must block nobody.

use std::time::Duration;

use cerrojo::{AnyGuard, ErrorKind, Result, Share, Wait};
use cerrojo_testbed::Direction;
use cerrojo_tests::{Outcome, kind, millis, runtime, ttl};
use futures_util::{FutureExt, future::try_join_all};
use libtest_mimic::Trial;
use tokio::runtime::Runtime;

use crate::site::{ENDLESS_MS, behind_proxy, connect, holder, on, one_thread};

pub(crate) fn tests() -> Vec<Trial> {
    let stores = &["local", "postgres", "mysql", "redis", "kubernetes"];
    // Proves: clean-up
    let name = "a_request_that_does_not_wait_is_not_refused_by_a_guard_that_was_dropped";
    let mut tests = on(name, stores, asks_again);
    // Proves: clean-up
    let name = "a_short_wait_is_not_refused_by_an_acquisition_that_was_dropped";
    tests.extend(on(name, stores, gives_up_and_asks_again));
    // Proves: clean-up
    let name = "a_writer_that_was_refused_keeps_no_reader_out";
    tests.extend(on(
        name,
        &["local", "postgres", "mysql", "redis", "redlock", "etcd", "zookeeper", "kubernetes"],
        refused_writer,
    ));
    // Proves: clean-up
    let name = "the_end_of_a_runtime_releases_all_its_locks_together";
    tests.extend(on(name, &["postgres", "redis"], |url| all_are_released(url, 300)));
    // Each release there is a read and a write. A busy server makes only some dozens in 2 s.
    tests.extend(on(name, &["kubernetes", "mysql"], |url| all_are_released(url, 5)));
    // Proves: clean-up
    let name = "the_end_of_a_runtime_does_not_wait_for_its_unfinished_calls";
    tests.extend(on(name, &["mysql", "redis"], calls_are_under_way));
    tests
}

fn asks_again(url: &str) -> Outcome {
    runtime().block_on(async {
        let locks = connect(url).await?;
        for round in 0..60 {
            let share = [Share::Exclusive, Share::Shared][round % 2];
            let guard = locks.acquire("job").share(share).await?;
            match round % 3 {
                0 => drop(guard.release().now_or_never()),
                _ => drop(guard),
            }
            let wait = if round % 5 == 0 { Duration::ZERO.into() } else { Wait::No };
            locks.acquire("job").wait(wait).await?.release().await?;
        }
        Ok(())
    })
}

fn gives_up_and_asks_again(url: &str) -> Outcome {
    runtime().block_on(async {
        let locks = connect(url).await?;
        for round in 0..60 {
            drop(locks.acquire("job").into_future().now_or_never());
            let wait = match round % 3 {
                0 => Wait::No,
                1 => Duration::ZERO.into(),
                _ => Duration::from_micros(round * 10).into(),
            };
            locks.acquire("job").wait(wait).await?.release().await?;
        }
        Ok(())
    })
}

/// A wait that ends by its deadline must leave no work to a background task.
fn refused_writer(url: &str) -> Outcome {
    runtime().block_on(async {
        let (readers, writer) = (connect(url).await?, connect(url).await?);
        let first = readers.acquire("job").share(Share::Shared).await?;
        for _ in 0..100 {
            let waited = writer.acquire("job").wait(millis(20)).await;
            assert_eq!(kind(waited), Some(ErrorKind::Contended));
            readers.try_acquire("job").share(Share::Shared).await?.release().await?;
        }
        Ok(first.release().await?)
    })
}

/// The store is far away, so one release after another would take too long.
fn all_are_released(url: &str, count: usize) -> Outcome {
    let (proxy, by_proxy) = behind_proxy(url)?;
    proxy.delay(Direction::ToServer, millis(15))?;
    let observer = runtime();
    let others = observer.block_on(connect(url))?;
    for (place, end) in [("main", in_main as End), ("tasks", in_tasks), ("outside", outside)] {
        let runtime = runtime();
        let guards = runtime.block_on(acquire(&by_proxy, place, count))?;
        end(runtime, guards);
        // The program would be gone now.
        proxy.hold(Direction::ToServer)?;
        let left = observer.block_on(others.list(None, count))?.len();
        assert_eq!(left, 0, "locks are left of guards in: {place}");
        proxy.flow(Direction::ToServer)?;
        proxy.delay(Direction::ToServer, millis(15))?;
    }
    Ok(())
}

/// A runtime drops its tasks one by one. So while one lock is released, the calls of other tasks still exist, but stand still.
fn calls_are_under_way(url: &str) -> Outcome {
    let runtime = one_thread();
    let locks = runtime.block_on(connect(url))?;
    let guard = runtime.block_on(locks.acquire("job").ttl(ttl(ENDLESS_MS)).into_future())?;
    let look = async |number: u32| locks.holder(&format!("other/{number}").parse()?).await;
    let mut calls = Vec::from_iter((0..40).map(look).map(Box::pin));
    runtime.block_on(async { calls.iter_mut().for_each(|call| drop(call.now_or_never())) });
    drop((guard, runtime));
    assert_eq!(holder(url, "job")?, None, "the lock is left");
    Ok(())
}

async fn acquire(url: &str, prefix: &str, count: usize) -> Result<Vec<AnyGuard>> {
    let locks = connect(url).await?;
    let one = |number| locks.acquire(format!("{prefix}/{number}")).ttl(ttl(ENDLESS_MS));
    try_join_all((0..count).map(|number| one(number).into_future())).await
}

type End = fn(Runtime, Vec<AnyGuard>);

fn in_main(runtime: Runtime, guards: Vec<AnyGuard>) {
    drop((guards, runtime));
}

#[allow(clippy::needless_pass_by_value, reason = "it ends the runtime")]
fn in_tasks(runtime: Runtime, guards: Vec<AnyGuard>) {
    for guard in guards {
        runtime.spawn(async move { guard.lost().await });
    }
}

fn outside(runtime: Runtime, guards: Vec<AnyGuard>) {
    drop((runtime, guards));
}
