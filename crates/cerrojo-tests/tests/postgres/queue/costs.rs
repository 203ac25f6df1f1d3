//! What locks and waiting cost the server and the waiting process, and how batches lower that cost.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use cerrojo::{
    FencedGuard, Instant, LeaseState,
    backend::postgres::Postgres,
    clock,
    spi::{Backend, Lease, Request},
};
use cerrojo_testbed::{Direction, Proxy};
use cerrojo_tests::{
    LONG, Outcome,
    child::cpu_ticks,
    granted,
    queue::{QueueSite, TICK, queued},
    soon, ttl, until,
    waiter::{NAME, Waiter},
    waiter_process::{Child, job},
};
use tokio::task::JoinSet;

use super::site::{PATIENT, Site, locker, release};
use crate::server::{Locks, connect, until_statistics_are_new};

/// How long waiters are watched.
const WATCHED: Duration = Duration::from_secs(6);
/// A new waiter asks once more soon, once more when it begins to hear, and then after five sixths of the tick at the earliest.
const FIRST_ASKS: u64 = 3;
/// Those at the front, who look after the holder.
const OTHERS_MAX: u64 = 10;

/// Lets so many waiters stand for a while; how often they may have asked in all by then.
async fn watch(start: Instant, waiters: u64) -> Outcome<i64> {
    clock::sleep(WATCHED).await;
    let ticks = Instant::now().since(start).as_secs() / (TICK.as_secs() * 5 / 6);
    Ok(i64::try_from(waiters * (FIRST_ASKS + ticks) + OTHERS_MAX)?)
}

// Proves: bounded-cost
pub(crate) async fn two_hundred_waiters_ask_seldom(site: Site) -> Outcome {
    let holder = site.locks().await?;
    let guard = holder.acquire(NAME).ttl(ttl(3_600_000)).await?;
    let (start, mut waiters) = (Instant::now(), Vec::new());
    for _ in 0..10 {
        let store = connect(&site.url("")).await?;
        waiters.extend((0..20).map(|_| Waiter::start(&locker(store.clone()), ttl(30_000))));
    }
    site.until_waiting(200).await?;
    let asked_max = watch(start, 200).await?;
    assert!(waiters.iter().all(Waiter::is_waiting));
    assert!(site.connections().await? <= 11 * 3);
    waiters.into_iter().for_each(Waiter::abort);
    guard.release().await?;
    drop(holder);
    site.until_counted().await?;
    let asked = site.calls("join").await?;
    assert!((200..=asked_max).contains(&asked), "{asked} of {asked_max}");
    Ok(())
}

/// Holds so many locks.
async fn hold(locks: &Locks, count: usize) -> Outcome<Vec<FencedGuard>> {
    let mut holding = JoinSet::new();
    for number in 0..count {
        let locks = locks.clone();
        let ttl = ttl(3_600_000);
        holding.spawn(async move { locks.acquire(job(number).as_str()).ttl(ttl).await });
    }
    Ok(holding.join_all().await.into_iter().collect::<Result<_, _>>()?)
}

// Proves: bounded-cost
pub(crate) async fn a_thousand_locks_and_a_thousand_waiters_share_three_connections(
    site: Site,
) -> Outcome {
    let store = connect(&site.url(PATIENT)).await?;
    let (holder, waiting) = (locker(store.clone()), locker(store));
    let guards = hold(&holder, 1_000).await?;
    let (start, mut waiters) = (Instant::now(), JoinSet::new());
    for number in 0..1_000 {
        let waiting = waiting.clone();
        waiters.spawn(async move { waiting.acquire(job(number).as_str()).await?.release().await });
        if number == 0 {
            // The first wait starts the listener. Until that hears, waiters poll.
            let hearing = "SELECT count(*) FROM LOCK_waiter WHERE channel <> ''";
            until("a waiter that hears", async || Ok(site.number(hearing).await? == 1)).await?;
        }
    }
    let count = "SELECT count(*) FROM LOCK_waiter";
    until("all in a queue", async || Ok(site.number(count).await? == 1_000)).await?;
    let asked_max = watch(start, 1_000).await?;
    assert_eq!(site.connections().await?, 3);
    assert!(waiters.try_join_next().is_none(), "a waiter ended");
    drop(guards);
    while let Some(waiter) = soon("a waiter", waiters.join_next()).await? {
        waiter??;
    }
    assert_eq!(site.connections().await?, 3);
    drop((holder, waiting));
    site.until_counted().await?;
    let (asked, statements) = (site.calls("join").await?, site.statements("acquire").await?);
    assert!((1_000..=asked_max).contains(&asked), "{asked} of {asked_max}");
    assert!(statements < asked, "{statements} statements for {asked} requests");
    Ok(())
}

// Proves: bounded-cost
pub(crate) async fn a_waiting_process_uses_no_cpu(site: Site) -> Outcome {
    let locks = site.locks().await?;
    let _guards = hold(&locks, 100).await?;
    let mut child = Child::open(&site.url(""))?;
    child.wait_for_many(100)?;
    let hearing = "SELECT count(*) FROM LOCK_waiter WHERE channel <> '' \
        AND wake_at > alive_until - interval '6 s' + interval '2 s'";
    until("all at rest", async || Ok(site.number(hearing).await? == 100)).await?;
    let before = cpu_ticks(child.0.id())?;
    clock::sleep(WATCHED / 2).await;
    let used = cpu_ticks(child.0.id())? - before;
    assert!(used <= 15, "{used} ticks in {WATCHED:?}");
    Ok(())
}

/// Connecting, notifications that are taken, and the clean-up.
const COMMITS_BESIDE: i64 = 100;

/// What has been committed in the database of `apart`, but for our own looks, when nobody is connected there. Seen from another one.
async fn commits(site: &Site, apart: &mut Site) -> Outcome<i64> {
    let (database, looks) = (apart.database.clone(), apart.close_observer());
    let open = "SELECT count(*) FROM pg_stat_activity WHERE datname = ";
    let open = format!("{open}'{database}'");
    until("no connection", async || Ok(site.number(&open).await? == 0)).await?;
    until_statistics_are_new(async |query| site.number(query).await).await?;
    let commits = "SELECT xact_commit FROM pg_stat_database WHERE datname = ";
    let commits = site.number(&format!("{commits}'{database}'")).await?;
    apart.open_observer().await?;
    Ok(commits - looks)
}

/// A column of the statistics of one of its tables.
async fn of_table(site: &Site, column: &str, table: &str) -> Outcome<i64> {
    let name = format!("{}{table}", site.table);
    let from = "FROM pg_stat_user_tables WHERE relname =";
    site.number(&format!("SELECT coalesce({column}, 0) {from} '{name}'")).await
}

/// It uses neither the queue nor notifications.
// Proves: bounded-cost
pub(crate) async fn an_uncontended_cycle_is_two_commits_and_reads_no_queue(site: Site) -> Outcome {
    const SCANS: &str = "seq_scan + coalesce(idx_scan, 0)";
    let mut apart = site.apart().await?;
    let (before, scans) =
        (commits(&site, &mut apart).await?, of_table(&apart, SCANS, "_waiter").await?);
    let locks = apart.locks().await?;
    for number in 0..500 {
        locks.acquire(job(number % 10).as_str()).await?.release().await?;
    }
    // Behind a pooler, the listener of each short job would leave its channel on a pooled session.
    assert_eq!(apart.end_listeners()?, 0, "listeners");
    assert!(apart.connections().await? <= 2);
    drop(locks);
    apart.until_counted().await?;
    let made = commits(&site, &mut apart).await? - before;
    assert!((1_000..1_000 + COMMITS_BESIDE).contains(&made), "{made} commits");
    assert_eq!(of_table(&apart, SCANS, "_waiter").await?, scans, "the queue was read");
    let calls = [("acquire_one", 500), ("give_back_one", 500)];
    let unused = ["acquire", "give_back", "renew", "renew_one", "reserve"]
        .into_iter()
        .chain(QUEUE_FUNCTIONS);
    for (function, expected) in calls.into_iter().chain(unused.map(|name| (name, 0))) {
        assert_eq!(apart.calls(function).await?, expected, "{function}");
    }
    let cold = of_table(&apart, "n_tup_upd - n_tup_hot_upd", "").await?;
    assert!(cold < 100, "{cold} of 1000 updates touched an index");
    Ok(())
}

/// The functions by which the queue is kept.
const QUEUE_FUNCTIONS: [&str; 3] = ["join", "grant_next", "tell"];

// Proves: bounded-cost
pub(crate) async fn a_hand_off_is_one_statement(site: Site) -> Outcome {
    let store = connect(&site.url("")).await?;
    let mut guard = locker(store.clone()).acquire(NAME).await?;
    let lockers: Vec<_> = (0..20).map(|_| locker(store.clone())).collect();
    let (start, mut late) = (Instant::now(), 0);
    // With a TTL for which a hand-over need not be confirmed.
    for waiter in queued(&site, &lockers, 2_000).await? {
        guard.release().await?;
        let waited;
        (guard, waited) = waiter.entered_after(start).await?;
        late += i64::from(waited >= Duration::from_millis(640));
    }
    guard.release().await?;
    drop((store, lockers));
    site.until_counted().await?;
    for function in QUEUE_FUNCTIONS {
        assert!(site.calls(function).await? >= 20, "{function}");
    }
    assert_eq!(site.calls("grant_next").await?, 20);
    // Whoever has waited for about a third of the TTL may renew at once. A release that crosses a renewal is sent again.
    let renewals = site.statements("renew").await?;
    // Its first attempt also calls the function for batches, within the same statement.
    let (one, batch) = (site.calls("give_back_one").await?, site.calls("give_back").await?);
    let crossed = renewals.min(late).min(batch).min(one - 21).max(0);
    assert!(
        one + batch - 2 * crossed < 25,
        "{one} and {batch} calls for 21 releases, {renewals} renewals, {late} late waiters"
    );
    Ok(())
}

/// Cycles of so many tasks, each with a lock of its own.
fn cycles(
    locks: &Locks,
    tasks: usize,
    goes_on: impl Fn(usize) -> bool + Clone + Send + Sync + 'static,
) -> JoinSet<Outcome> {
    let mut cycles = JoinSet::new();
    for number in 0..tasks {
        let (locks, goes_on) = (locks.clone(), goes_on.clone());
        cycles.spawn(async move {
            for round in (0..).take_while(|round| goes_on(*round)) {
                let acquired = locks.acquire(job(number).as_str()).wait(LONG).await;
                let guard = acquired.map_err(|error| format!("round {round}: {error}"))?;
                release(guard).await?;
            }
            Ok(())
        });
    }
    cycles
}

async fn all(mut tasks: JoinSet<Outcome>) -> Outcome {
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(())
}

pub(crate) async fn sixty_four_tasks_make_few_transactions(site: Site) -> Outcome {
    let locks = site.locks().await?;
    all(cycles(&locks, 64, |round| round < 25)).await?;
    drop(locks);
    site.until_counted().await?;
    for function in ["acquire", "give_back"] {
        let (calls, requests) = (site.statements(function).await?, 64 * 25);
        assert!(calls > 0 && calls < requests / 4, "{function}: {calls} for {requests} requests");
    }
    Ok(())
}

pub(crate) async fn sixty_four_readers_of_one_name_make_few_transactions(site: Site) -> Outcome {
    let (locks, mut readers) = (site.locks().await?, JoinSet::new());
    for _ in 0..64 {
        let locks = locks.clone();
        readers.spawn(async move {
            for _ in 0..10 {
                release(locks.acquire(NAME).shared().wait(LONG).await?).await?;
            }
            Ok(())
        });
    }
    all(readers).await?;
    drop(locks);
    site.until_counted().await?;
    let (calls, requests) = (site.calls("sharing").await?, 2 * 64 * 10);
    assert!(calls > 0 && calls < requests / 4, "{calls} calls for {requests} requests");
    Ok(())
}

/// Each is sent before the answer to the one before it has come.
async fn check_order(store: &Postgres) -> Outcome {
    let request = || Request::new(NAME.parse().unwrap(), ttl(30_000));
    let (first, second, third) = (request(), request(), request());
    let (acquired, given_back) =
        tokio::join!(granted(store, &first), store.give_back(first.name(), first.owner()));
    drop(acquired?);
    given_back?;
    let mut lease = granted(store, &second).await?;
    let (renewed, given_back, acquired) = tokio::join!(
        lease.renew(),
        store.give_back(second.name(), second.owner()),
        granted(store, &third)
    );
    renewed?;
    given_back?;
    let mut lease = acquired?;
    let (released, renewed) =
        tokio::join!(store.give_back(third.name(), third.owner()), lease.renew());
    released?;
    assert!(renewed.is_err(), "renewed after its release");
    Ok(())
}

pub(crate) async fn requests_for_one_name_keep_their_order(site: Site) -> Outcome {
    let store = connect(&site.url("")).await?;
    let goes_on = Arc::new(AtomicBool::new(true));
    let others = Arc::clone(&goes_on);
    let others = cycles(&locker(store.clone()), 32, move |_| others.load(Ordering::Relaxed));
    for _ in 0..100 {
        check_order(&store).await?;
    }
    goes_on.store(false, Ordering::Relaxed);
    all(others).await
}

/// A renewal gives up after a sixth of its TTL, and with it the connection on which others had asked too.
pub(crate) async fn a_short_renewal_neither_spoils_its_batch_nor_is_spoilt(site: Site) -> Outcome {
    let proxy = Proxy::start(site.server.port())?;
    let store = connect(&site.url_at(proxy.port(), "")).await?;
    let locks = locker(store);
    let mut short = Vec::new();
    for number in 0..8 {
        let name = format!("short/{number}");
        short.push(locks.acquire(name.as_str()).ttl(ttl(3_000)).await?);
    }
    let goes_on = Arc::new(AtomicBool::new(true));
    let others = Arc::clone(&goes_on);
    let others = cycles(&locks, 32, move |_| others.load(Ordering::Relaxed));
    for _ in 0..3 {
        // Longer than a renewal waits, shorter than a lease lasts.
        proxy.hold(Direction::ToClient)?;
        clock::sleep(Duration::from_millis(1_200)).await;
        proxy.flow(Direction::ToClient)?;
        let before: Vec<_> = short.iter().map(cerrojo::FencedGuard::renewals).collect();
        let renewed =
            || short.iter().zip(&before).all(|(guard, before)| guard.renewals() > *before);
        until("renewals", async || Ok(renewed())).await?;
    }
    goes_on.store(false, Ordering::Relaxed);
    all(others).await?;
    for guard in short {
        assert_ne!(guard.state(), LeaseState::Lost);
        guard.release().await?;
    }
    Ok(())
}
