//! Servers that go away, hang or run out of disk space: every call ends in time, and the same client works again afterwards.

use cerrojo::{AnyLocker, ErrorKind, LeaseState, Options, backend::postgres::Postgres};
use cerrojo_testbed::{Direction, Disk, PostgresServer};
use cerrojo_tests::{
    LONG, Outcome, check_error,
    faults::{self, FAULTS, LIMIT, together},
    goes_on, kind, millis, test, ttl, until, works,
};
use libtest_mimic::Trial;

use super::site::{Site, connect, waiter};
use crate::server::{Locks, OnServer, ROLE, Shared};

pub(crate) fn tests(shared: &Shared) -> Vec<Trial> {
    vec![
        // Proves: short-outage
        test("a_server_killed_and_back_within_the_ttl_loses_nothing", killed_briefly),
        // Proves: short-outage
        test("a_server_restarted_in_order_loses_neither_holder_nor_waiters", restarted),
        shared.test("connections_ended_by_the_server_are_made_anew", ended_by_server),
        test("who_connects_with_patience_waits_for_a_server_that_starts", starts),
        shared.test("who_connects_with_patience_waits_for_a_free_connection", full),
        shared.test("a_server_a_little_faster_than_the_limit_serves_all", just_in_time),
        // Proves: bounded-cost
        shared.test("connections_stay_three_over_many_cycles_and_faults", constant_connections),
    ]
}

async fn killed_briefly() -> Outcome {
    let site = Site::alone().await?;
    let (locks, others) = (site.locks().await?, site.locks().await?);
    let guard = locks.acquire("a").ttl(ttl(30_000)).await?;
    let waiting = waiter(others, "a", 30_000);
    site.until_waiting("a", 1).await?;
    site.server.kill()?;
    site.server.restart()?;
    assert_eq!(kind(locks.acquire("a").wait(millis(2_000)).await), Some(ErrorKind::Contended));
    // The first request may use a dead connection. Its outcome is then unknown, and it is retried.
    drop(guard.release().await);
    Ok(waiting.await??.release().await?)
}

async fn restarted() -> Outcome {
    let site = Site::alone().await?;
    let (locks, others) = (site.locks().await?, site.locks().await?);
    let guard = locks.acquire("a").ttl(ttl(12_000)).await?;
    let waiting = waiter(others, "a", 12_000);
    site.until_waiting("a", 1).await?;
    site.server.restart()?;
    goes_on(&guard).await?;
    assert!(!waiting.is_finished());
    guard.release().await?;
    Ok(waiting.await??.release().await?)
}

async fn ended_by_server(site: Site) -> Outcome {
    let (locks, others) = (site.locks().await?, site.locks().await?);
    let guard = locks.acquire("a").ttl(ttl(6_000)).await?;
    let waiting = waiter(others, "a", 6_000);
    site.until_waiting("a", 1).await?;
    for _ in 0..3 {
        assert!(site.cut_by_server()? > 0);
        goes_on(&guard).await?;
    }
    guard.release().await?;
    let next = waiting.await??;
    goes_on(&next).await?;
    next.release().await?;
    until("six connections at most", async || Ok(site.connections().await? <= 6)).await
}

/// Connects like a job that is started together with its server.
async fn starts() -> Outcome {
    let site = Site::alone().await?;
    let url = site.url_of(ROLE, &site.server.address(), "");
    site.server.kill()?;
    assert_eq!(kind(Postgres::connect(&url).await), Some(ErrorKind::Unavailable));
    let connecting = connect_patiently(url);
    site.server.restart()?;
    connecting.await?
}

async fn full(site: Site) -> Outcome {
    let role = &site.table;
    site.server.create_role(role, "CONNECTION LIMIT 0")?;
    let url = site.url_of(role, &site.server.address(), "");
    site.server.superuser_sql(&Postgres::builder(&url).grant_to(role).init_sql()?)?;
    let error = Postgres::connect(&url).await.unwrap_err();
    check_error(&error, &[ErrorKind::Unavailable], &["53300", "raise max_connections"])?;
    let connecting = connect_patiently(url);
    site.server.superuser_sql(&format!("ALTER ROLE {role} CONNECTION LIMIT 3"))?;
    connecting.await?
}

/// Ready when a lock has been taken and given back.
pub(crate) fn connect_patiently(url: String) -> tokio::task::JoinHandle<Outcome> {
    let mut options = Options::default();
    options.connect_patience = LONG;
    tokio::spawn(async move {
        match cerrojo::connect(&url, options).await? {
            AnyLocker::Fenced(locks) => Ok(locks.acquire("a").wait(LONG).await?.release().await?),
            _ => Err("approximate".into()),
        }
    })
}

/// Two connections for requests, and one for notifications.
const CONNECTIONS: u64 = 3;

async fn locks_of(site: &Site) -> cerrojo::Result<Locks> {
    connect(&site.url(&format!("call_limit_ms={}", LIMIT.as_millis()))).await
}

async fn just_in_time(site: Site) -> Outcome {
    let locks = connect(&site.url("call_limit_ms=2000")).await?;
    site.proxy.delay(Direction::ToClient, millis(300))?;
    let guard = locks.acquire("a").ttl(ttl(9_000)).wait(LONG).await?;
    assert_eq!(kind(locks.try_acquire("a").await), Some(ErrorKind::Contended));
    goes_on(&guard).await?;
    guard.release().await?;
    site.proxy.heal()?;
    assert!(site.proxy.counts()?.connections_open <= CONNECTIONS);
    works(&locks, "a").await
}

const CYCLES: usize = 100;

/// Sixteen tasks at a time, a fault at every tenth cycle, and one that stands in the queue all the time.
async fn constant_connections(site: Site) -> Outcome {
    let (locks, others) = (locks_of(&site).await?, site.direct().await?);
    let held = others.acquire("held").ttl(ttl(60_000)).await?;
    let waiting = waiter(locks.clone(), "held", 60_000);
    site.until_waiting("held", 1).await?;
    let mut faults = 0;
    for cycle in 0..CYCLES {
        if cycle % 10 == 0 {
            break_briefly(&site, &locks, faults).await?;
            faults += 1;
        }
        together(&locks, &cycle.to_string()).await;
        site.proxy.await_counts(LONG, |counts| counts.connections_open <= CONNECTIONS)?;
    }
    works(&locks, "a").await?;
    held.release().await?;
    waiting.await??.release().await?;
    drop(others);
    until("three connections", async || Ok(site.connections().await? <= 3)).await?;
    let counts = site.proxy.counts()?;
    // One that hangs is given up, and so is one that was made while the next fault began.
    assert!(counts.connections_seen <= 3 * CONNECTIONS * (faults + 1), "{counts:?}");
    drop(locks);
    site.proxy.await_counts(LONG, |counts| counts.connections_open == 0)?;
    until("no connection", async || Ok(site.connections().await? == 0)).await
}

async fn break_briefly(site: &Site, locks: &Locks, round: u64) -> Outcome {
    match round % (FAULTS + 1) {
        FAULTS => Ok(site.cut_by_server().map(drop)?),
        fault => faults::break_briefly(&site.proxy, locks, fault).await,
    }
}

pub(crate) fn disk_tests() -> Vec<Trial> {
    // Proves: safe-setup
    vec![test("a_full_disk_is_told_while_what_is_held_goes_on", full_disk)]
}

/// More than a new cluster takes with its first log.
const DISK_BYTES: u64 = 160 << 20;

async fn full_disk() -> Outcome {
    let disk = Disk::new(DISK_BYTES)?;
    let site = Site::of(&PostgresServer::builder().fast().on_disk(&disk)).await?;
    let locks = site.locks().await?;
    let held = locks.acquire("held").ttl(ttl(9_000)).await?;
    disk.fill()?;
    let refused = until_refused(&locks).await?;
    check_error(&refused, &[ErrorKind::Unavailable], &["53100", "the server's disk is full"])?;
    goes_on(&held).await?;
    assert_eq!(kind(locks.try_acquire("held").await), Some(ErrorKind::Contended));
    disk.free()?;
    works(&locks, "new").await?;
    assert_eq!(held.state(), LeaseState::Held);
    Ok(held.release().await?)
}

/// Each new name takes a row.
async fn until_refused(locks: &Locks) -> Outcome<cerrojo::Error> {
    for number in 0..2_000 {
        if let Err(error) = locks.acquire(format!("n{number}").as_str()).wait(LONG / 30).await {
            return Ok(error);
        }
    }
    Err("never full".into())
}
