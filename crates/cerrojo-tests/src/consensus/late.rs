//! Requests that arrive when nobody wants them any more.

use std::time::Duration;

use cerrojo::{FencedGuard, Instant, Locker};
use cerrojo_testbed::{Direction, Proxy};

use super::{
    route::Route,
    site::Site,
    store::{Fenced, Store},
    timing::{ENDLESS_MS, SLACK},
};
use crate::{
    checks::kind,
    test::Outcome,
    time::{LONG, millis, ttl},
    waiter::NAME,
};

/// By so much: the lock is taken and given back by another connection meanwhile.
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

/// All of an acquisition, also that it is given up, happens while nothing arrives.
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
