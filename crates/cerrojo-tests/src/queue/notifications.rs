//! Changes without a notification: a lost message, a lock that was freed by hand, a holder that is silent.

use std::time::Duration;

use cerrojo::{Instant, Locker};
use cerrojo_testbed::{Direction, Proxy};

use super::site::{PROVISIONAL, QueueSite, SLACK, TICK, queued};
use crate::{
    test::Outcome,
    time::until,
    waiter::{NAME, Waiter, all_enter},
};

// Proves: progress
pub async fn a_lost_notification_is_noticed_by_the_next_waiter_and_by_polling<S: QueueSite>(
    site: S,
) -> Outcome {
    let proxy = Proxy::start(site.port())?;
    let lockers = [site.locks_that_listen_at(proxy.port()).await?, site.locks().await?];
    until("a lost hand-over", async || lose_a_hand_over(&site, &proxy, &lockers).await).await
}

/// Returns false if the attempt proves nothing, because the first waiter polled during its hand-over and so got the
/// lock.
async fn lose_a_hand_over<S: QueueSite>(
    site: &S,
    proxy: &Proxy,
    lockers: &[Locker<S::Backend>],
) -> Outcome<bool> {
    let guard = site.locks().await?.acquire(NAME).await?;
    let mut waiters = queued(site, lockers, 30_000).await?;
    site.until_at_rest().await?;
    let arrived = proxy.counts()?.to_client.arrived;
    proxy.swallow(Direction::ToClient)?;
    let start = Instant::now();
    guard.release().await?;
    proxy.await_counts(SLACK, move |counts| counts.to_client.arrived > arrived)?;
    proxy.flow(Direction::ToClient)?;
    until("a waiter enters", async || Ok(!waiters.iter().all(Waiter::is_waiting))).await?;
    if waiters[1].is_waiting() {
        return all_enter(waiters).await.map(|()| false);
    }
    let (guard, delay) = waiters.remove(1).entered_after(start).await?;
    assert!(delay < PROVISIONAL + SLACK, "{delay:?}");
    guard.release().await?;
    let (guard, delay) = waiters.remove(0).entered_after(start).await?;
    assert!(delay < TICK + SLACK, "{delay:?}");
    guard.release().await?;
    Ok(true)
}

// Proves: progress
pub async fn what_is_freed_by_hand_is_noticed_by_the_tick<S: QueueSite>(site: S) -> Outcome {
    site.hold_silently(60_000).await?;
    let waiter = queued(&site, &site.lockers(1).await?, 30_000).await?.remove(0);
    site.until_at_rest().await?;
    site.free_by_hand().await?;
    let (guard, delay) = waiter.entered_after(Instant::now()).await?;
    assert!(delay < TICK + SLACK, "{delay:?}");
    Ok(guard.release().await?)
}

// Proves: progress
pub async fn the_next_enters_right_after_the_ttl_of_a_silent_holder<S: QueueSite>(
    site: S,
) -> Outcome {
    let lockers = site.lockers(2).await?;
    let start = Instant::now();
    site.hold_silently(4_000).await?;
    let mut waiters = queued(&site, &lockers, 30_000).await?;
    let (guard, after) = waiters.remove(0).entered_after(start).await?;
    assert!(after >= Duration::from_secs(4), "entered after {after:?}");
    assert!(after < Duration::from_secs(4) + SLACK, "entered after {after:?}");
    guard.release().await?;
    Ok(waiters.remove(0).entered().await?.0.release().await?)
}

/// The bound also holds for waiters far back in the queue, which were told to ask again much later.
pub async fn holders_that_crash_one_after_another_cost_one_ttl_each<S: QueueSite>(
    site: S,
) -> Outcome {
    let lockers = site.lockers(7).await?;
    let start = Instant::now();
    site.hold_silently(6_000).await?;
    let mut entries = vec![start + Duration::from_secs(6)];
    for waiter in queued(&site, &lockers, 2_000).await? {
        let (guard, entered) = waiter.entered().await?;
        entries.push(entered);
        guard.detach().await?;
    }
    let each = entries.windows(2).map(|two| two[1].since(two[0]));
    assert!(each.max() < Some(Duration::from_secs(2) + SLACK), "entered at {entries:?}");
    Ok(())
}
