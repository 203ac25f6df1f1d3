//! The order in which waiters get the lock, also when some of them die, stop or give up, and the validity that they get.

use std::time::Duration;

use cerrojo::{Deadline, ErrorKind, Instant, backend::postgres::Postgres};
use cerrojo_testbed::{Direction, Proxy};
pub(crate) use cerrojo_tests::queue::{
    dead::{
        a_head_that_is_cut_off_delays_the_rest_by_two_seconds,
        a_stopped_head_delays_the_rest_by_two_seconds_and_enters_last,
        two_stopped_heads_delay_the_rest_by_four_seconds,
    },
    ends::a_waiter_that_leaves_a_free_lock_passes_it_on,
    order::ten_enter_in_order_and_no_newcomer_overtakes as ten_stores_enter_in_order_and_no_newcomer_overtakes,
    validity::{
        a_direct_grant_is_never_valid_beyond_the_servers_expiry,
        a_grant_handed_over_after_3_ttls_is_never_valid_beyond_the_servers_expiry,
        a_guard_that_was_handed_over_has_the_validity_of_a_fresh_grant,
        a_late_notification_is_never_valid_beyond_the_servers_expiry,
        a_notification_held_for_2_ttls_gives_a_fresh_and_exclusive_guard,
    },
};
use cerrojo_tests::{
    LONG, Outcome, kind_of,
    queue::{
        PROVISIONAL, QueueSite, SLACK,
        dead::{enters_last, hand_over, queued, same},
        ends::cancelled_at_the_hand_over,
    },
    rounds, ttl, until,
    waiter::{NAME, Waiter},
    waiter_process::Child,
};
use tokio::task::JoinSet;

use super::site::{Site, locker, open, release};
use crate::server::{Locks, connect};

pub(crate) async fn processes_enter_in_order_with_rising_tokens(site: Site) -> Outcome {
    let guard = site.locks().await?.acquire(NAME).await?;
    let (mut children, mut token) = (Vec::new(), guard.token().get());
    for before in 1..=6 {
        let mut child = Child::open(&site.url(""))?;
        child.wait_for_lock(30_000)?;
        site.until_waiting(before).await?;
        children.push(child);
    }
    let mut left = cerrojo::Instant::now();
    guard.release().await?;
    for child in &mut children {
        let entered = child.granted()?;
        assert!(entered.at >= left, "two at once");
        assert!(entered.token > token, "{entered:?} after {token}");
        (left, token) = (cerrojo::Instant::now(), entered.token);
        child.release()?;
    }
    site.until_waiting(0).await
}

/// The lock is free though somebody waits: its row was changed by hand, and nobody was told.
pub(crate) async fn a_newcomer_leaves_a_free_lock_to_the_queue(site: Site) -> Outcome {
    site.hold_silently(60_000).await?;
    let (first, newcomer) = (site.locks().await?, site.locks().await?);
    let waiter = Waiter::start(&first, ttl(30_000));
    site.until_waiting(1).await?;
    site.until_at_rest().await?;
    site.free_by_hand().await?;
    let answer = newcomer.try_acquire(NAME).await;
    assert_eq!(kind_of(&answer), Some(ErrorKind::Contended), "{answer:?}");
    // The newcomer's attempt has handed the lock to the waiter.
    Ok(waiter.entered().await?.0.release().await?)
}

// Proves: progress
pub(crate) async fn a_killed_head_delays_the_rest_by_two_seconds(site: Site) -> Outcome {
    let (guard, mut children) = queued(&site, &same(&site, 3)).await?;
    children[0].0.kill()?;
    let delay = hand_over::<Site>(guard, &children[1]).await?;
    assert!(delay < PROVISIONAL + SLACK, "{delay:?}");
    children[1].release()?;
    children[2].granted()?;
    children[2].release()?;
    site.until_waiting(0).await
}

/// The test moves the end of the waiter's place back by 6 s, instead of waiting for that long.
pub(crate) async fn a_head_of_whom_nothing_was_heard_for_long_has_left_the_queue(
    site: Site,
) -> Outcome {
    let (guard, mut children) = queued(&site, &same(&site, 3)).await?;
    children[0].0.freeze()?;
    let older = "UPDATE LOCK_waiter SET alive_until = alive_until - interval '6 s' \
        WHERE place = (SELECT min(place) FROM LOCK_waiter)";
    site.look(older).await?;
    let delay = hand_over::<Site>(guard, &children[1]).await?;
    assert!(delay < PROVISIONAL, "{delay:?}");
    site.until_waiting(1).await?;
    // It comes again, behind the others.
    children[0].0.thaw()?;
    enters_last(&site, &mut children).await
}

// Proves: clean-up
pub(crate) async fn a_waiter_that_gives_up_leaves_nothing(site: Site) -> Outcome {
    let (holder, locks) = (site.locks().await?, site.locks().await?);
    let guard = holder.acquire(NAME).await?;
    let answer = locks.acquire(NAME).wait(Duration::from_millis(300)).await;
    assert_eq!(kind_of(&answer), Some(ErrorKind::Contended), "{answer:?}");
    assert_eq!(site.waiting().await?, 0);
    let waiter = Waiter::start(&locks, ttl(30_000));
    site.until_waiting(1).await?;
    waiter.abort();
    site.until_waiting(0).await?;
    guard.release().await?;
    // The lock is not kept for somebody who has gone.
    Ok(holder.try_acquire(NAME).await?.release().await?)
}

pub(crate) async fn a_leave_that_is_lost_ends_by_itself(site: Site) -> Outcome {
    let proxy = Proxy::start(site.server.port())?;
    let locks = open(&site.url_at(proxy.port(), "")).await?;
    let guard = site.locks().await?.acquire(NAME).await?;
    let waiter = Waiter::start(&locks, ttl(30_000));
    site.until_waiting(1).await?;
    proxy.hold(Direction::ToServer)?;
    waiter.abort();
    let next = site.locks().await?;
    let next = Waiter::start(&next, ttl(30_000));
    site.until_waiting(2).await?;
    let lasting = "SELECT count(*) FROM LOCK_waiter \
        WHERE alive_until > clock_timestamp() + interval '6 s'";
    assert_eq!(site.number(lasting).await?, 0);
    let before = Instant::now();
    guard.release().await?;
    let (guard, delay) = next.entered_after(before).await?;
    assert!(delay < PROVISIONAL + SLACK, "{delay:?}");
    Ok(guard.release().await?)
}

/// Cancels the waiter at many instants around the hand-over.
// Proves: clean-up
pub(crate) async fn a_waiter_cancelled_at_the_hand_over_passes_the_lock_on(site: Site) -> Outcome {
    cancelled_at_the_hand_over(&site, 100, Duration::from_micros(50)).await?;
    assert_eq!((site.waiting().await?, site.owner().await?), (0, None));
    until("no connection", async || Ok(site.connections().await? == 0)).await
}

/// Stores with connections of their own, and how many wait in each at a time.
const STORES: usize = 4;
const TASKS: usize = 16;

/// How many of its waits were granted.
async fn wait_often(locks: Locks) -> Outcome<usize> {
    let mut granted = 0;
    for _ in 0..rounds(16, 160) {
        let answer = locks.acquire(NAME).wait(Duration::from_millis(1)).await;
        match kind_of(&answer) {
            None => {
                granted += 1;
                release(answer?).await?;
            }
            // At the end of its time somebody's transaction may have held the row, and a busy machine may take too long.
            Some(ErrorKind::Contended | ErrorKind::Unavailable | ErrorKind::Indeterminate) => {}
            Some(_) => return Err(answer.map(drop).unwrap_err().into()),
        }
    }
    Ok(granted)
}

/// Whether the store's `Debug` output shows no registered waiter.
fn remembers_nobody(store: &Postgres) -> bool {
    format!("{store:?}").contains("waiting: {}")
}

/// A thousand, or ten thousand in the long form.
// Proves: clean-up
pub(crate) async fn very_many_short_waits_leave_nothing(site: Site) -> Outcome {
    let (mut stores, mut lockers, mut crowd) = (Vec::new(), Vec::new(), JoinSet::new());
    for _ in 0..STORES {
        let store = connect(&site.url("")).await?;
        for _ in 0..TASKS {
            // With a queue of its own, so that all of them meet in the store's.
            let locks = locker(store.clone());
            crowd.spawn(wait_often(locks.clone()));
            lockers.push(locks);
        }
        stores.push(store);
    }
    let mut granted = 0;
    while let Some(done) = crowd.join_next().await {
        granted += done??;
    }
    assert!(granted > 0, "nobody was granted anything");
    for locks in &lockers {
        locks.close(Deadline::after(LONG)).await?;
    }
    assert_eq!((site.waiting().await?, site.owner().await?), (0, None));
    assert!(stores.iter().all(remembers_nobody), "{stores:?}");
    site.locks().await?.try_acquire(NAME).await?.release().await?;
    drop((stores, lockers));
    until("no connection", async || Ok(site.connections().await? == 0)).await
}
