//! Connections on which nothing is heard any more, while new ones work.

use std::time::Duration;

use cerrojo::{Instant, LeaseState};
use cerrojo_testbed::Proxy;

use super::{site::Site, store::Store, timing::SLACK};
use crate::{
    checks::goes_on,
    faults,
    test::Outcome,
    time::ttl,
    waiter::{NAME, Waiter},
};

/// After so long a waiter looks by itself.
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
