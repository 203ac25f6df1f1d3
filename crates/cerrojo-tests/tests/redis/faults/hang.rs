//! Servers that answer late or never. Every call ends in time, and the same store works again afterwards.

use std::{sync::Arc, thread, time::Duration};

use cerrojo::{
    ErrorKind, LockName, Share,
    backend::redis::{Redis, TICK},
    clock,
    spi::{Acquired, Backend, Lease, Request},
};
use cerrojo_testbed::Direction;
use cerrojo_tests::{
    LONG, Outcome, bounded, eventually,
    faults::{FAULTS, LIMIT, SilentRoute, break_briefly, together},
    goes_on, kind, millis, runtime, test, ttl, works,
};
use libtest_mimic::Trial;

use super::site::{Locks, Site, connect};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test("a_server_a_little_faster_than_the_limit_serves_all", just_in_time),
        test("a_far_server_is_connected_within_three_round_trips", far_server),
        test("a_renewal_by_owner_id_leaves_a_silent_connection", silent_renewal),
        test("a_renewal_by_owner_id_keeps_a_connection_that_answers_late", late_renewal),
        test("a_waiter_listens_again_when_its_client_gives_up_the_connection", deaf_waiter),
        // Proves: bounded-cost
        test("connections_stay_one_over_many_cycles_and_faults", constant_connections),
        test("waiters_outlive_a_server_that_hangs", hung_waiters),
        test("a_pause_inside_a_script_does_not_look_like_a_renewal", paused_renewals),
        test("a_pause_inside_a_script_leaves_no_key_without_an_expiry", paused_readers),
        test("a_pause_inside_a_script_leaves_no_key_that_outlasts_the_lock", paused_groups),
        Trial::test("a_store_outlives_the_runtime_that_was_dialing", dead_runtime),
    ]
}

async fn locks_of(site: &Site) -> cerrojo::Result<Locks> {
    connect(&site.url(&format!("call_limit_ms={}", LIMIT.as_millis()))).await
}

async fn far_server() -> Outcome {
    let site = Site::start()?;
    site.proxy.delay(Direction::ToClient, millis(1_500))?;
    Ok(Redis::connect(&site.url("call_limit_ms=4400")).await.map(drop)?)
}

/// Sixteen clients repeat `work` with new names, while the server often stands still for 12 ms. Calls pile up during a pause, so the
/// next one often hits a script. Each client has its own connection, because a batch is another script.
#[allow(clippy::disallowed_methods, reason = "the server runs for less than a timer's step")]
async fn with_pauses(site: &Arc<Site>, work: impl AsyncFn(&Redis, LockName) -> Outcome) -> Outcome {
    let url = format!("redis://{}?call_limit_ms=20000", site.server.address());
    let paused = Arc::clone(site);
    let pauses = tokio::task::spawn_blocking(move || {
        (0..400).try_for_each(|round| {
            paused.server.freeze()?;
            thread::sleep(millis(12));
            paused.server.thaw()?;
            thread::sleep(Duration::from_micros(round % 8 * 100));
            std::io::Result::Ok(())
        })
    });
    let client = async |number| -> Outcome {
        let store = Redis::connect(&url).await?;
        for round in (0..u64::MAX).take_while(|_| !pauses.is_finished()) {
            work(&store, format!("job/{number}/{round}").parse()?).await?;
        }
        Ok(())
    };
    futures_util::future::try_join_all((0..16).map(client)).await?;
    Ok(pauses.await??)
}

async fn paused_renewals() -> Outcome {
    with_pauses(&Arc::new(Site::start()?), async |store, name| {
        let Acquired::Granted(mut lease) = store.acquire(&Request::new(name, ttl(120_000))).await?
        else {
            return Err("it is not free".into());
        };
        assert!(lease.is_unchanged().await?, "it looks renewed after its grant");
        lease.renew().await?;
        assert!(lease.is_unchanged().await?, "it looks renewed by another process");
        Ok(lease.abandon().await?)
    })
    .await
}

/// Leaves the keys of many groups of one reader.
async fn readers_with_pauses(ttl_ms: u64) -> Outcome<Arc<Site>> {
    let site = Arc::new(Site::start()?);
    with_pauses(&site, async |store, name| {
        let request = Request::new(name, ttl(ttl_ms)).with_share(Share::Shared);
        match store.acquire(&request).await {
            Err(error) if format!("{error:?}").contains("the server stood still") => {
                assert_eq!(error.kind(), ErrorKind::Indeterminate);
            }
            acquired => assert!(matches!(acquired?, Acquired::Granted(_))),
        }
        Ok(())
    })
    .await?;
    Ok(site)
}

async fn paused_readers() -> Outcome {
    let site = readers_with_pauses(10).await?;
    let lasting = "for _, key in ipairs(redis.call('KEYS', '*')) do \
        if redis.call('PTTL', key) == -1 then return key end end return 'none'";
    assert_eq!(site.server.command(&["EVAL", lasting, "0"])?, "none");
    Ok(())
}

/// The lock's key is read first, so time that passes in the script cannot make it look shorter.
async fn paused_groups() -> Outcome {
    let site = readers_with_pauses(600_000).await?;
    let outlasting = "local found = 'no group' \
        for _, key in ipairs(redis.call('KEYS', '*')) do \
            local lock = string.match(key, '^(.*):shares$') or string.match(key, '^(.*):ends$') \
            if lock and redis.call('PTTL', lock) < redis.call('PTTL', key) then return key end \
            if lock then found = 'none' end \
        end return found";
    assert_eq!(site.server.command(&["EVAL", outlasting, "0"])?, "none");
    Ok(())
}

async fn just_in_time() -> Outcome {
    let site = Site::start()?;
    let locks = connect(&site.url("call_limit_ms=1000")).await?;
    // Loads all scripts first: a NOSCRIPT answer would double the time of a call.
    works(&locks, "a").await?;
    site.proxy.delay(Direction::ToClient, millis(400))?;
    let guard = locks.acquire("a").ttl(ttl(6_000)).await?;
    assert_eq!(kind(locks.try_acquire("a").await), Some(ErrorKind::Contended));
    goes_on(&guard).await?;
    guard.release().await?;
    assert_eq!(site.proxy.counts()?.connections_seen, 1);
    site.proxy.heal()?;
    works(&locks, "a").await
}

/// This is how a lock server renews for a guard, whose TTL may be far below the limit.
async fn silent_renewal() -> Outcome {
    let site = Site::start()?;
    let way = SilentRoute::start(&site.proxy, site.server.port())?;
    let locks = connect(&site.url("call_limit_ms=4500")).await?;
    let guard = locks.acquire("a").ttl(ttl(600_000)).await?;
    way.go_silent()?;
    locks.renew(guard.name(), guard.owner(), ttl(1_000)).await?;
    Ok(guard.release().await?)
}

/// The answer comes after one limit of a guard's renewal, and before the second.
async fn late_renewal() -> Outcome {
    let site = Site::start()?;
    let locks = connect(&site.url("call_limit_ms=4500")).await?;
    let guard = locks.acquire("a").ttl(ttl(600_000)).await?;
    let renew = || locks.renew(guard.name(), guard.owner(), ttl(12_000));
    // The first renewal also sends the script.
    renew().await?;
    site.proxy.delay(Direction::ToClient, millis(2_200))?;
    renew().await?;
    site.proxy.heal()?;
    guard.release().await?;
    assert_eq!(site.proxy.counts()?.connections_seen, 1);
    Ok(())
}

/// A release would pass over a waiter that has no connection.
async fn deaf_waiter() -> Outcome {
    let site = Site::start()?;
    let (holds, waits) = (locks_of(&site).await?, locks_of(&site).await?);
    let holder = holds.acquire("a").ttl(ttl(600_000)).await?;
    let faults = async {
        eventually("it waits", || Ok(site.server.command(&["ZCARD", "cerrojo:{a}:line"])? == "1"))
            .await?;
        // A new waiter looks again soon, and then at each tick. Answers come in order, so a call outlasts each look.
        waits.holder(holder.name()).await?;
        let sent = site.proxy.counts()?.to_server.passed;
        eventually("it looks again", || Ok(site.proxy.counts()?.to_server.passed > sent)).await?;
        waits.holder(holder.name()).await?;
        let before = site.proxy.counts()?.connections_seen;
        site.proxy.hold(Direction::ToClient)?;
        let calls = tokio::join!(waits.holder(holder.name()), waits.holder(holder.name()));
        assert!(calls.0.is_err() && calls.1.is_err(), "{calls:?}");
        site.proxy.heal()?;
        let dials = eventually("it dials", || Ok(site.proxy.counts()?.connections_seen > before));
        clock::within(TICK / 2, dials).await.map_err(|_| "it sleeps until its next tick")??;
        Outcome::Ok(holder.release().await?)
    };
    let waiter = async { Outcome::Ok(waits.acquire("a").wait(LONG).await?) };
    Ok(tokio::try_join!(waiter, faults)?.0.release().await?)
}

const CYCLES: usize = 200;

/// Sixteen tasks at a time, a fault at every tenth cycle.
async fn constant_connections() -> Outcome {
    let site = Site::start()?;
    let locks = locks_of(&site).await?;
    let mut faults = 0;
    for cycle in 0..CYCLES {
        if cycle % 10 == 0 {
            break_briefly(&site.proxy, &locks, faults % FAULTS).await?;
            faults += 1;
        }
        together(&locks, &cycle.to_string()).await;
        site.proxy.await_counts(LONG, |counts| counts.connections_open <= 1)?;
    }
    works(&locks, "a").await?;
    let counts = site.proxy.counts()?;
    assert_eq!(counts.connections_open, 1);
    // A connection that hangs is replaced, and so is one that was made while the next fault began.
    assert!(counts.connections_seen <= 3 * faults + 1, "{counts:?} after {faults} faults");
    drop(locks);
    site.proxy.await_counts(LONG, |counts| counts.connections_open == 0)?;
    Ok(())
}

/// The server hangs for several time limits while ten clients wait. Each gets the lock afterwards.
async fn hung_waiters() -> Outcome {
    let site = Site::start()?;
    let locks = locks_of(&site).await?;
    let holder = locks.acquire("a").ttl(ttl(60_000)).await?;
    let mut waiting = tokio::task::JoinSet::new();
    for _ in 0..10 {
        let locks = locks_of(&site).await?;
        waiting.spawn(async move {
            let guard = locks.acquire("a").ttl(ttl(60_000)).wait(LONG).await?;
            guard.release().await
        });
    }
    eventually("ten waiters", || Ok(site.server.command(&["ZCARD", "cerrojo:{a}:line"])? == "10"))
        .await?;
    site.server.freeze()?;
    clock::sleep(LIMIT * 4).await;
    site.server.thaw()?;
    holder.release().await?;
    while let Some(entered) = waiting.join_next().await {
        entered??;
    }
    Ok(())
}

/// The task that connects belongs to a runtime, and may end with it.
fn dead_runtime() -> Outcome {
    let site = Site::start()?;
    let first = runtime();
    let locks = first.block_on(locks_of(&site))?;
    site.proxy.cut()?;
    site.proxy.hold(Direction::ToClient)?;
    let before = site.proxy.counts()?.connections_seen;
    let asking = locks.clone();
    let asking = first.spawn(async move { asking.acquire("a").wait(LONG).await });
    site.proxy.await_counts(LONG, move |counts| counts.connections_seen > before)?;
    first.shutdown_background();
    drop(asking);
    site.proxy.heal()?;
    runtime().block_on(bounded(works(&locks, "b")))
}
