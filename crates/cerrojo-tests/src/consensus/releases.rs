//! Locks that are given back while the store cannot be reached.

use std::time::Duration;

use cerrojo::{ErrorKind, Instant, clock};

use super::{
    route::Route,
    site::Site,
    store::Store,
    timing::{ENDLESS_MS, in_time},
};
use crate::{
    checks::kind,
    test::Outcome,
    time::{millis, ttl},
    waiter::{NAME, Waiter},
};

/// A release that is unknown is asked again after pauses of at most so long.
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

/// How much later than the cut has healed the next one enters.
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
