//! Faults of one client's network: late requests, lost replies, a cut during a release, and silent connections.

use std::time::Duration;

use cerrojo::{ErrorKind, FencedGuard, Instant, LeaseState, Locker, clock};
use cerrojo_testbed::{Direction, Proxy};

use super::{
    site::{ENDLESS_MS, Route, SLACK, Site, in_time},
    store::{Fenced, Store},
};
use crate::{
    checks::{goes_on, kind},
    faults,
    test::Outcome,
    time::{LONG, millis, ttl},
    waiter::{NAME, Waiter},
};

/// The delay of a request. Meanwhile the client acquires and releases over another connection.
const LATE: Duration = Duration::from_secs(6);

// Proves: unknown-outcome
pub async fn a_request_that_arrives_after_the_release_blocks_nobody<S: Store>(
    site: Site<S>,
) -> Outcome {
    let server = site.ports()[0];
    let slow = Proxy::start(server)?;
    let front = Proxy::start(slow.port())?;
    let locks = S::open(&site.url_at(&[front.port()], "")).await?;
    let _beside = locks.acquire("beside").ttl(ttl(ENDLESS_MS)).await?;
    // The end of the connection comes later yet, so the request is carried out.
    slow.delay(Direction::ToServer, LATE)?;
    let sent = slow.counts()?.to_server.arrived;
    let acquiring = tokio::spawn(acquired(locks.clone()));
    let late = slow.await_counts(LONG, move |counts| counts.to_server.arrived > sent)?;
    front.lead_to(server)?;
    acquiring.await??.release().await?;
    assert_eq!(site.queue(NAME)?.len(), 0);
    let arrived = late.to_server.arrived;
    slow.await_counts(LONG, move |counts| counts.to_server.passed >= arrived)?;
    passes_on(&site).await
}

async fn acquired(locks: Locker<impl Fenced>) -> cerrojo::Result<FencedGuard> {
    locks.acquire(NAME).ttl(ttl(ENDLESS_MS)).wait(LONG).await
}

/// The acquisition starts and is given up while the network delivers nothing.
// Proves: unknown-outcome
pub async fn an_acquisition_that_arrives_after_it_was_given_up_blocks_nobody<S: Store>(
    site: Site<S>,
) -> Outcome {
    let route = Route::start(&site)?;
    let locks = S::open(&route.url(&site)).await?;
    locks.acquire("before").ttl(ttl(ENDLESS_MS)).await?.release().await?;
    for wait in [millis(0), millis(1_000)] {
        route.hold()?;
        let given_up = locks.acquire(NAME).ttl(ttl(ENDLESS_MS)).wait(wait).await;
        assert!(kind(given_up).is_some(), "granted by nobody");
        route.heal()?;
        passes_on(&site).await?;
    }
    Ok(())
}

/// Others get the lock long before any session has ended, and nothing remains.
async fn passes_on<S: Store>(site: &Site<S>) -> Outcome {
    let (start, locks) = (Instant::now(), site.locks().await?);
    for _ in 0..20 {
        locks.acquire(NAME).ttl(ttl(ENDLESS_MS)).wait(LONG).await?.release().await?;
    }
    let took = Instant::now().since(start);
    assert!(took < SLACK, "{took:?}");
    site.until_queued(0).await
}

/// Requests that were under way when the caller gave up arrive late, and leave nothing.
// Proves: unknown-outcome
pub async fn a_lost_request_never_comes_back<S: Store>(site: Site<S>) -> Outcome {
    let proxy = Proxy::start(site.ports()[0])?;
    let locks = S::open(&site.url_at(&[proxy.port()], "call_limit_ms=200")).await?;
    let others = site.locks().await?;
    let _beside = locks.acquire("other").ttl(ttl(60_000)).wait(LONG).await?;
    for _ in 0..5 {
        proxy.hold(Direction::ToServer)?;
        let answer = locks.acquire(NAME).ttl(ttl(60_000)).wait(millis(300)).await;
        assert!(answer.is_err(), "granted while nothing arrives");
        proxy.heal()?;
        // Long before the TTL ends.
        others.acquire(NAME).wait(millis(10_000)).await?.release().await?;
    }
    Ok(())
}

/// Each round cuts the connections this many bytes later than the round before.
const STEP: u64 = 17;

/// Cuts requests and replies at many points, from within the first message to beyond the last.
pub async fn a_lost_reply_leaves_one_entry_and_later_none<S: Store>(
    site: Site<S>,
    rounds: u64,
) -> Outcome {
    let route = Route::start(&site)?;
    let (locks, others) = (S::open(&route.url(&site)).await?, site.locks().await?);
    for round in 0..rounds {
        for direction in [Direction::ToClient, Direction::ToServer] {
            route.each(|proxy| proxy.cut_after(direction, round * STEP))?;
            let guard = locks.acquire(NAME).ttl(ttl(ENDLESS_MS)).wait(LONG).await?;
            route.heal()?;
            assert_eq!(site.queue(NAME)?.len(), 1, "after {round} times {STEP} bytes");
            assert_eq!(kind(others.try_acquire(NAME).await), Some(ErrorKind::Contended));
            route.each(|proxy| proxy.cut_after(direction, round * STEP))?;
            let released = kind(guard.release().await);
            assert!(matches!(released, None | Some(ErrorKind::Indeterminate)), "{released:?}");
            route.heal()?;
            site.until_queued(0).await?;
        }
    }
    Ok(())
}

/// The longest pause before a release with an unknown outcome is retried.
const ASKED_AGAIN: Duration = Duration::from_secs(6);

type Cut = fn(&Route) -> Outcome;

/// The lock is free within 6 s after the store is reachable again, whatever the TTL.
// Proves: clean-up
pub async fn a_release_while_cut_off_frees_soon_after_the_cut_has_healed<S: Store>(
    site: Site<S>,
) -> Outcome {
    for cut in [Route::hold as Cut, Route::refuse] {
        for is_dropped in [false, true] {
            in_time(ASKED_AGAIN, async || released(&site, cut, is_dropped).await).await?;
        }
    }
    Ok(())
}

/// Returns the time from the end of the cut to the next grant.
async fn released<S: Store>(site: &Site<S>, cut: Cut, is_dropped: bool) -> Outcome<Duration> {
    let route = Route::start(site)?;
    let locks = S::open(&route.url(site)).await?;
    let guard = locks.acquire(NAME).ttl(ttl(ENDLESS_MS)).await?;
    let waiter = Waiter::start(&site.locks().await?, ttl(ENDLESS_MS));
    site.until_queued(2).await?;
    cut(&route)?;
    if is_dropped {
        drop(guard);
        clock::sleep(millis(500)).await;
    } else {
        assert_eq!(kind(guard.release().await), Some(ErrorKind::Indeterminate));
    }
    assert!(waiter.is_waiting(), "two at once");
    route.heal()?;
    let (guard, delay) = waiter.entered_after(Instant::now()).await?;
    guard.release().await?;
    site.until_queued(0).await?;
    Ok(delay)
}

/// The longest interval between a waiter's polls.
const LOOKS: Duration = Duration::from_secs(25);

// Proves: short-outage
pub async fn holders_and_waiters_whose_connection_went_silent_go_on_by_another<S: Store>(
    site: Site<S>,
) -> Outcome {
    let server = site.ports()[0];
    let front = Proxy::start(server)?;
    let route = faults::SilentRoute::start(&front, server)?;
    let locks = S::open(&site.url_at(&[front.port()], "")).await?;
    let held = locks.acquire("held").ttl(ttl(9_000)).await?;
    let other = site.locks().await?.acquire(NAME).await?;
    let waiter = Waiter::start(&locks, ttl(9_000));
    site.until_queued(2).await?;
    route.go_silent()?;
    other.release().await?;
    let (guard, delay) = waiter.entered_after(Instant::now()).await?;
    assert!(delay < LOOKS + SLACK, "entered after {delay:?}");
    guard.release().await?;
    goes_on(&held).await?;
    assert_eq!(held.state(), LeaseState::Held);
    Ok(held.release().await?)
}
