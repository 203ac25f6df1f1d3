//! Waiters: their order, the validity of a hand-over, lost notifications, waiters that die or give up, and the cost of waiting.

use std::time::Duration;

use cerrojo::{ErrorKind, Instant, NoToken, backend::redis::TICK, clock};
use cerrojo_testbed::{Direction, Proxy};
pub(crate) use cerrojo_tests::queue::{
    dead::{
        a_head_that_is_cut_off_delays_the_rest_by_two_seconds,
        a_stopped_head_delays_the_rest_by_two_seconds_and_enters_last,
        two_stopped_heads_delay_the_rest_by_four_seconds,
    },
    ends::a_waiter_that_leaves_a_free_lock_passes_it_on,
    notifications::{
        a_lost_notification_is_noticed_by_the_next_waiter_and_by_polling as a_lost_push_is_noticed_by_the_next_waiter_and_by_the_tick,
        holders_that_crash_one_after_another_cost_one_ttl_each,
        the_next_enters_right_after_the_ttl_of_a_silent_holder,
        what_is_freed_by_hand_is_noticed_by_the_tick as a_key_deleted_by_hand_is_noticed_by_the_tick,
    },
    order::ten_enter_in_order_and_no_newcomer_overtakes as ten_connections_enter_in_order_and_no_newcomer_overtakes,
    validity::{
        a_direct_grant_is_never_valid_beyond_the_servers_expiry,
        a_grant_handed_over_after_3_ttls_is_never_valid_beyond_the_servers_expiry,
        a_guard_that_was_handed_over_has_the_validity_of_a_fresh_grant,
        a_late_notification_is_never_valid_beyond_the_servers_expiry as a_late_push_is_never_valid_beyond_the_servers_expiry,
        a_notification_held_for_2_ttls_gives_a_fresh_and_exclusive_guard as a_push_held_for_2_ttls_gives_a_fresh_and_exclusive_guard,
    },
};
use cerrojo_tests::{
    Outcome, eventually, kind_of,
    queue::{
        PROVISIONAL, QueueSite, SLACK,
        dead::{self, hand_over, same},
        ends::cancelled_at_the_hand_over,
        queued,
    },
    soon, ttl,
    waiter::{NAME, Waiter, all_enter},
};
use tokio::task::JoinSet;

use super::site::{LOCK, QUEUE, Site, WANTS};

/// A lock that is free though somebody waits: its holder's key was deleted by hand.
async fn free_but_waited_for(site: &Site) -> Outcome<Waiter<NoToken>> {
    site.hold_silently(60_000).await?;
    let waiter = Waiter::start(&site.locks().await?, ttl(30_000));
    site.until_waiting(1).await?;
    site.until_at_rest().await?;
    site.free_by_hand().await?;
    assert!(waiter.is_waiting());
    Ok(waiter)
}

pub(crate) async fn a_newcomer_overtakes_only_if_it_may(site: Site) -> Outcome {
    let waiter = free_but_waited_for(&site).await?;
    let answer = site.locks().await?.try_acquire(NAME).await;
    assert_eq!(kind_of(&answer), Some(ErrorKind::Contended), "{answer:?}");
    // The newcomer's try has handed the lock to the waiter.
    waiter.entered().await?.0.release().await?;

    let waiter = free_but_waited_for(&site).await?;
    let guard = site.locks_with("overtake=yes").await?.try_acquire(NAME).await?;
    clock::sleep(Duration::from_millis(200)).await;
    assert!(waiter.is_waiting(), "two at once");
    guard.release().await?;
    Ok(waiter.entered().await?.0.release().await?)
}

pub(crate) async fn after_an_overtaker_crashed_the_queue_goes_on_at_its_ttl(site: Site) -> Outcome {
    let waiter = free_but_waited_for(&site).await?;
    let overtaker = site.locks_with("overtake=yes").await?;
    let guard = overtaker.try_acquire(NAME).ttl(ttl(500)).await?;
    let start = Instant::now();
    guard.detach().await?;
    let (_, waited) = waiter.entered_after(start).await?;
    assert!(waited < Duration::from_secs(3), "entered {waited:?} later");
    Ok(())
}

/// The first ones leave, and with them all who knew when the holder's TTL ends.
pub(crate) async fn a_waiter_that_moves_up_watches_for_the_end_of_the_lease(site: Site) -> Outcome {
    let lockers = site.lockers(6).await?;
    site.hold_silently(600_000).await?;
    let mut waiters = queued(&site, &lockers, 30_000).await?;
    let last = waiters.pop().ok_or("nobody waits")?;
    let owner = site.ask(&["ZRANGE", QUEUE, "-1", "-1"])?.to_string();
    // A waiter's record begins with the end of its place, and the time of its next request.
    let put_off = "local want = string.gsub(redis.call('HGET', KEYS[1], ARGV[1]), ' ', ' 1', 1) \
        return redis.call('HSET', KEYS[1], ARGV[1], want)";
    site.ask(&["EVAL", put_off, "1", WANTS, &owner])?;
    waiters.into_iter().for_each(Waiter::abort);
    site.until_waiting(1).await?;
    let want = site.ask(&["HGET", WANTS, &owner])?.to_string();
    let times: Vec<u64> = want.split(' ').take(2).map_while(|ms| ms.parse().ok()).collect();
    assert!(times[1] < times[0] + 600_000, "{want}");
    last.abort();
    Ok(())
}

// Proves: progress
pub(crate) async fn waiters_that_are_cut_all_enter(site: Site) -> Outcome {
    let proxy = Proxy::start(site.server.port())?;
    let mut cut = Vec::new();
    for _ in 0..10 {
        cut.push(site.locks_that_listen_at(proxy.port()).await?);
    }
    let guard = site.locks().await?.acquire(NAME).await?;
    let waiters = queued(&site, &cut, 30_000).await?;
    site.until_at_rest().await?;
    proxy.cut()?;
    proxy.await_counts(SLACK * 3, |counts| counts.connections_seen == 20)?;
    guard.release().await?;
    all_enter(waiters).await
}

// Proves: progress
pub(crate) async fn waiters_of_a_server_restarted_empty_all_enter(site: Site) -> Outcome {
    // The first waiters poll when the lease would end. Two thirds of the TTL must be long enough to count as rest.
    let guard = site.locks().await?.acquire(NAME).ttl(ttl(9_000)).await?;
    let waiters = queued(&site, &site.lockers(10).await?, 30_000).await?;
    site.until_at_rest().await?;
    site.server.restart_empty()?;
    all_enter(waiters).await?;
    soon("the end of what the server forgot", guard.lost()).await
}

// Proves: progress
pub(crate) async fn a_killed_head_delays_nobody(site: Site) -> Outcome {
    let (guard, mut children) = dead::queued(&site, &same(&site, 3)).await?;
    children[0].0.kill()?;
    eventually("the server notices", || {
        Ok(site.ask(&["PUBSUB", "CHANNELS"])?.to_string().split(' ').count() == 3)
    })
    .await?;
    let delay = hand_over::<Site>(guard, &children[1]).await?;
    assert!(delay < PROVISIONAL, "{delay:?}");
    children[1].release()?;
    children[2].granted()?;
    Ok(())
}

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

/// The waiter is cancelled at several moments within 2 ms of the release.
// Proves: clean-up
pub(crate) async fn a_waiter_cancelled_at_the_hand_over_passes_the_lock_on(site: Site) -> Outcome {
    cancelled_at_the_hand_over(&site, 200, Duration::from_micros(10)).await?;
    clock::sleep(Duration::from_millis(50)).await;
    assert_eq!(site.number(&["EXISTS", LOCK, QUEUE, WANTS])?, 0);
    Ok(())
}

/// For how long requests are counted.
const COUNTED: Duration = Duration::from_secs(5);
/// The shortest pause between two requests of a waiter.
const BETWEEN: Duration = Duration::from_secs(TICK.as_secs() * 5 / 6);
/// An allowance for the first waiters, which watch for the end of the lease, and for the holder's renewals.
const OTHERS_MAX: i64 = 10;

struct Counts {
    scripts: i64,
    connections: String,
}

fn counts(site: &Site) -> Outcome<Counts> {
    let calls = site.server.info("cmdstat_evalsha")?;
    let calls = calls.split_once("calls=").and_then(|(_, rest)| rest.split_once(','));
    let scripts = calls.ok_or("no count")?.0.parse()?;
    Ok(Counts { scripts, connections: site.server.info("connected_clients")? })
}

/// Checks that the queued waiters send no more requests than allowed.
async fn check_request_rate(site: &Site, waiters: i64) -> Outcome {
    // A new waiter asks once more soon.
    clock::sleep(Duration::from_secs(3)).await;
    let (start, before) = (Instant::now(), counts(site)?);
    clock::sleep(COUNTED).await;
    let after = counts(site)?;
    let each_max = 1 + Instant::now().since(start).as_secs() / BETWEEN.as_secs();
    let asked = after.scripts - before.scripts;
    let max = waiters * i64::try_from(each_max)? + OTHERS_MAX;
    assert!(asked <= max, "{asked} calls of {waiters} waiters");
    assert_eq!(before.connections, after.connections);
    Ok(())
}

// Proves: bounded-cost
pub(crate) async fn two_hundred_waiters_ask_seldom(site: Site) -> Outcome {
    let guard = site.locks().await?.acquire(NAME).await?;
    let lockers = site.lockers(200).await?;
    let start = |locks| Waiter::start(locks, ttl(30_000));
    let waiters: Vec<_> = lockers.iter().map(start).collect();
    site.until_waiting(200).await?;
    check_request_rate(&site, 200).await?;
    assert!(waiters.iter().all(Waiter::is_waiting));
    Ok(guard.release().await?)
}

// Proves: bounded-cost
pub(crate) async fn a_thousand_waited_names_cost_no_connections(site: Site) -> Outcome {
    let (holder, waiting) = (site.locks().await?, site.locks().await?);
    let mut guards = Vec::new();
    let mut waiters = JoinSet::new();
    let connections = site.server.info("connected_clients")?;
    for number in 0..1_000 {
        let (name, waiting) = (format!("job/{number}"), waiting.clone());
        guards.push(holder.acquire(name.as_str()).ttl(ttl(3_600_000)).await?);
        waiters.spawn(async move { waiting.acquire(name.as_str()).await.map(drop) });
    }
    eventually("all in a queue", || Ok(site.number(&["DBSIZE"])? == 3_000)).await?;
    check_request_rate(&site, 1_000).await?;
    assert_eq!(connections, site.server.info("connected_clients")?);
    assert!(waiters.try_join_next().is_none(), "a waiter ended");
    drop(guards);
    while let Some(waiter) = waiters.join_next().await {
        waiter??;
    }
    Ok(())
}
