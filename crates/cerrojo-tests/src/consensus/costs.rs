//! The cost of locks and of waiting.

use std::time::Duration;

use cerrojo::{FencedGuard, Locker, clock};
use tokio::task::JoinSet;

use super::{
    route::Route,
    site::Site,
    store::{Fenced, Store},
    timing::ENDLESS_MS,
};
use crate::{
    child::cpu_ticks,
    test::Outcome,
    time::{soon, ttl, until},
    waiter_process::{Child, job},
};

const MANY: usize = 1_000;
/// How long waiters are watched.
const WATCHED: Duration = Duration::from_secs(3);

async fn hold(locks: &Locker<impl Fenced>, count: usize) -> Outcome<Vec<FencedGuard>> {
    let mut holding = JoinSet::new();
    for number in 0..count {
        let locks = locks.clone();
        holding
            .spawn(async move { locks.acquire(job(number).as_str()).ttl(ttl(ENDLESS_MS)).await });
    }
    Ok(holding.join_all().await.into_iter().collect::<Result<_, _>>()?)
}

// Proves: bounded-cost
pub async fn a_thousand_locks_and_a_thousand_waiters_share_few_connections<S: Store>(
    site: Site<S>,
) -> Outcome {
    let route = Route::start(&site)?;
    let store = S::connect(&route.url(&site)).await?;
    // Two queues within this process, so that all waiters queue in the store.
    let (holder, waiting) = (Locker::new(store.clone()), Locker::new(store));
    let guards = hold(&holder, MANY).await?;
    let mut waiters = JoinSet::new();
    for number in 0..MANY {
        let waiting = waiting.clone();
        waiters.spawn(async move {
            let guard = waiting.acquire(job(number).as_str()).ttl(ttl(ENDLESS_MS)).await?;
            // So many at once may take longer than a call.
            drop(guard.release().await);
            Ok::<_, cerrojo::Error>(())
        });
    }
    until("all in a queue", async || Ok(site.entries()?.len() == 2 * MANY)).await?;
    until("all watch one other", async || Ok(site.watches()? >= MANY)).await?;
    clock::sleep(WATCHED).await;
    let (open, watches) = (route.open()?, site.watches()?);
    assert!(open <= S::CONNECTIONS_MAX, "{open} connections");
    // Each also watches its own entry, for a removal.
    assert!(watches <= 2 * MANY + 10, "{watches} watches");
    assert!(waiters.try_join_next().is_none(), "a waiter ended");
    drop(guards);
    while let Some(waiter) = soon("a waiter", waiters.join_next()).await? {
        waiter??;
    }
    let open = route.open()?;
    assert!(open <= S::CONNECTIONS_MAX, "{open} connections in the end");
    until("no entry", async || Ok(site.entries()?.is_empty())).await?;
    until("no watch", async || Ok(site.watches()? <= 10)).await
}

// Proves: bounded-cost
pub async fn a_waiting_process_uses_no_cpu<S: Store>(site: Site<S>) -> Outcome {
    const SOME: usize = 100;
    let _guards = hold(&site.locks().await?, SOME).await?;
    let mut child = Child::open(&site.url(""))?;
    child.wait_for_many(SOME)?;
    until("all in a queue", async || Ok(site.entries()?.len() == 2 * SOME)).await?;
    // After a second of waiting, each also watches its own entry.
    clock::sleep(Duration::from_secs(1)).await;
    until("all watch", async || Ok(site.watches()? >= 2 * SOME)).await?;
    let before = cpu_ticks(child.0.id())?;
    clock::sleep(WATCHED).await;
    let used = cpu_ticks(child.0.id())? - before;
    assert!(used <= 15, "{used} ticks in {WATCHED:?}");
    Ok(())
}
