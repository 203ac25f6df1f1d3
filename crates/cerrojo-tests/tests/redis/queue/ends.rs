//! Waiters that give up.

use std::time::Duration;

use cerrojo::{ErrorKind, Instant, clock};
use cerrojo_testbed::{Direction, Proxy};
use cerrojo_tests::{
    Outcome, kind_of,
    queue::{PROVISIONAL, QueueSite, SLACK, ends::cancelled_at_the_hand_over},
    ttl,
    waiter::{NAME, Waiter},
};

use super::site::{LOCK, QUEUE, Site, WANTS};

pub(crate) use cerrojo_tests::queue::ends::who_leaves_a_free_lock_passes_it_on;

/// How long a waiter keeps its place without a heartbeat, in ms.
const PLACE_MS: i64 = 30_000;

// Proves: clean-up
pub(crate) async fn a_waiter_that_gives_up_leaves_nothing(site: Site) -> Outcome {
    let guard = site.locks().await?.acquire(NAME).await?;
    let locks = site.locks().await?;
    let answer = locks.acquire(NAME).wait(Duration::from_millis(300)).await;
    assert_eq!(kind_of(&answer), Some(ErrorKind::Contended), "{answer:?}");
    assert_eq!(site.number(&["EXISTS", QUEUE, WANTS])?, 0);
    let waiter = Waiter::start(&locks, ttl(30_000));
    site.until_waiting(1).await?;
    waiter.abort();
    site.until_waiting(0).await?;
    assert_eq!(site.number(&["EXISTS", QUEUE, WANTS])?, 0);
    guard.release().await?;
    assert_eq!(site.number(&["DBSIZE"])?, 0);
    Ok(())
}

pub(crate) async fn a_wait_in_vain_names_who_has_the_lock_by_then(site: Site) -> Outcome {
    let locks = site.locks().await?;
    for seconds in [4, 8, 16, 32] {
        site.hold_silently(60_000).await?;
        let locks = locks.clone();
        let wait = Duration::from_secs(seconds);
        let waiting = tokio::spawn(async move { locks.acquire(NAME).wait(wait).await });
        site.until_waiting(1).await?;
        site.until_at_rest().await?;
        site.ask(&["SET", LOCK, "another", "PX", "60000"])?;
        let was_in_time = !waiting.is_finished();
        let refused = waiting.await?.err().ok_or("two hold it")?;
        if was_in_time {
            let holder = refused.holder().ok_or("nobody is named")?;
            assert_eq!(holder.owner, "another");
            return Ok(());
        }
        site.free_by_hand().await?;
    }
    Err("the machine is too slow".into())
}

pub(crate) async fn a_leave_that_is_lost_ends_by_its_lease(site: Site) -> Outcome {
    let proxy = Proxy::start(site.server.port())?;
    let locks = site.locks_that_listen_at(proxy.port()).await?;
    let guard = site.locks().await?.acquire(NAME).await?;
    let waiter = Waiter::start(&locks, ttl(30_000));
    site.until_waiting(1).await?;
    proxy.hold(Direction::ToServer)?;
    waiter.abort();
    let next = Waiter::start(&site.locks().await?, ttl(30_000));
    site.until_waiting(2).await?;
    for key in [QUEUE, WANTS] {
        let pttl = site.number(&["PTTL", key])?;
        assert!((1..=PLACE_MS).contains(&pttl), "{key} ends in {pttl} ms");
    }
    let before = Instant::now();
    guard.release().await?;
    let (_, delay) = next.entered_after(before).await?;
    assert!(delay < PROVISIONAL + SLACK, "{delay:?}");
    Ok(())
}

/// At moments of the first 2 ms.
// Proves: clean-up
pub(crate) async fn a_waiter_cancelled_at_the_hand_over_passes_the_lock_on(site: Site) -> Outcome {
    cancelled_at_the_hand_over(&site, 200, Duration::from_micros(10)).await?;
    clock::sleep(Duration::from_millis(50)).await;
    assert_eq!(site.number(&["EXISTS", LOCK, QUEUE, WANTS])?, 0);
    Ok(())
}
