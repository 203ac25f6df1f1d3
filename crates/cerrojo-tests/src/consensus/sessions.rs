//! Which locks share a session, and for how long a store grants one.

use std::collections::BTreeSet;

use cerrojo::{Deadline, FencedGuard, Locker, sessions::SESSIONS_MAX};

use super::{
    site::Site,
    store::{Fenced, Store},
    timing::ENDLESS_MS,
};
use crate::{
    test::Outcome,
    time::{LONG, ttl, until},
    waiter::NAME,
};

/// So many locks with these TTLs.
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

/// As a program does before it ends: another client then finds nothing of it.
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

/// Two lockers on one store: what the other one holds stands.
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
