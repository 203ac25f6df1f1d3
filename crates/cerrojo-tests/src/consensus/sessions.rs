//! What locks and waiters cost in sessions, connections and CPU time, and when sessions end.

use std::{collections::BTreeSet, time::Duration};

use cerrojo::{Deadline, FencedGuard, Locker, clock, sessions::SESSIONS_MAX};
use tokio::task::JoinSet;

use super::{
    site::{ENDLESS_MS, Route, Site},
    store::{Fenced, Store},
};
use crate::{
    child::cpu_ticks,
    test::Outcome,
    time::{LONG, soon, ttl, until},
    waiter::NAME,
    waiter_process::{Child, job},
};

/// Acquires one lock for each of these TTLs.
async fn held(locks: &Locker<impl Fenced>, ttls_ms: &[u64]) -> Outcome<Vec<FencedGuard>> {
    let mut held = Vec::new();
    for (number, ttl_ms) in ttls_ms.iter().enumerate() {
        held.push(locks.acquire(format!("{number}").as_str()).ttl(ttl(*ttl_ms)).await?);
    }
    Ok(held)
}

fn sessions<S: Store>(site: &Site<S>) -> Outcome<BTreeSet<u64>> {
    Ok(site.entries()?.iter().map(|entry| entry.session).collect())
}

// Proves: bounded-cost
pub async fn locks_share_a_session_for_each_ttl_unless_each_is_to_have_its_own<S: Store>(
    site: Site<S>,
) -> Outcome {
    let ttls = [10_000, 20_000, 10_000, 20_000, 10_000, 10_000];
    let shared = held(&site.locks().await?, &ttls).await?;
    assert_eq!(sessions(&site)?.len(), 2);
    for guard in shared {
        guard.release().await?;
    }
    let _own = held(&S::open(&site.url("sessions=per-lock")).await?, &ttls).await?;
    assert_eq!(sessions(&site)?.len(), ttls.len());
    Ok(())
}

// Proves: bounded-cost
pub async fn at_most_sixteen_sessions_serve_any_number_of_ttls<S: Store>(site: Site<S>) -> Outcome {
    let ttls: Vec<u64> = (0..40).map(|number| 10_000 + number * 1_000).collect();
    let held = held(&site.locks().await?, &ttls).await?;
    assert_eq!(sessions(&site)?.len(), SESSIONS_MAX);
    for guard in held {
        guard.release().await?;
    }
    Ok(())
}

/// The guard is valid for as long as the store has granted, and not only for what was asked for.
// Proves: bounded-cost
pub async fn a_ttl_below_the_shortest_is_rounded_up_and_told<S: Store>(site: Site<S>) -> Outcome {
    let guard = site.locks().await?.acquire(NAME).ttl(ttl(100)).await?;
    let remaining = guard.remaining();
    assert!(remaining > S::SHORTEST / 3 && remaining <= S::SHORTEST, "{remaining:?}");
    Ok(guard.release().await?)
}

/// A program that closes its locker leaves no session behind.
// Proves: clean-up
pub async fn a_locker_that_is_closed_has_ended_its_sessions<S: Store>(site: Site<S>) -> Outcome {
    let before = site.sessions()?;
    for _ in 0..3 {
        let locks = site.locks().await?;
        locks.acquire(NAME).ttl(ttl(ENDLESS_MS)).await?.release().await?;
        assert!(site.sessions()? > before);
        locks.close(Deadline::after(LONG)).await?;
        assert_eq!(site.sessions()?, before);
    }
    Ok(())
}

/// Two lockers share one store, and the locks of the open one stay held.
// Proves: clean-up
pub async fn a_locker_that_is_closed_ends_no_session_of_another_one<S: Store>(
    site: Site<S>,
) -> Outcome {
    let store = S::connect(&site.url("")).await?;
    let (one, other) = (Locker::new(store.clone()), Locker::new(store));
    let held = other.acquire(NAME).ttl(ttl(ENDLESS_MS)).await?;
    one.acquire("b").ttl(ttl(ENDLESS_MS)).await?.release().await?;
    one.close(Deadline::after(LONG)).await?;
    other.acquire("b").ttl(ttl(ENDLESS_MS)).await?.release().await?;
    assert_eq!(site.queue(NAME)?.len(), 1);
    Ok(held.release().await?)
}

/// A locker that has gone leaves nothing, long before any TTL.
// Proves: bounded-cost
pub async fn a_locker_that_is_dropped_ends_its_sessions<S: Store>(site: Site<S>) -> Outcome {
    let locks = site.locks().await?;
    let before = site.sessions()?;
    for ttl_ms in [20_000, ENDLESS_MS] {
        locks.acquire(NAME).ttl(ttl(ttl_ms)).await?.release().await?;
    }
    assert!(site.sessions()? > before);
    drop(locks);
    until("no session", async || Ok(site.sessions()? <= before)).await
}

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
            // With this many releases at once, one may time out.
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
