//! A primary and its standby: failover under a running client.

use std::{sync::Arc, time::Duration};

use cerrojo::{Deadline, ErrorKind, Instant, LeaseState};
use cerrojo_testbed::PostgresServer;
use cerrojo_tests::{LONG, Outcome, goes_on, is_lost, kind, millis, test, ttl, until, works};
use libtest_mimic::Trial;
use tokio::task::JoinSet;

use super::{
    outage::connect_patiently,
    refused::refused,
    site::{Site, connect, until_told, waiter},
};
use crate::server::{OnServer, ROLE, lose_standby};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: safe-setup
        test("a_standby_is_told_when_connecting", told),
        // Proves: bounded-cost
        test("without_its_synchronous_standby_a_server_keeps_its_connections", away),
        // Proves: short-outage
        test("with_both_hosts_a_failover_is_unavailable_and_then_works_by_itself", both_hosts),
        // Proves: short-outage
        test("behind_one_name_a_failover_is_unavailable_and_then_works_by_itself", one_name),
    ]
}

async fn pair() -> Outcome<(Site, PostgresServer)> {
    let site = Site::alone().await?;
    let standby = Site::builder().standby_of(&site.server).start()?;
    standby.await_caught_up(&site.server)?;
    Ok((site, standby))
}

async fn told() -> Outcome {
    let (site, standby) = pair().await?;
    let address = standby.address();
    let words = [address.as_str(), "the server is a standby", "name the primary"];
    // A failover may be under way.
    refused(&site.url_of(ROLE, &address, ""), ErrorKind::Unavailable, &words).await?;
    let both = format!("{address},{}", site.server.address());
    works(&connect(&site.url_of(ROLE, &both, "")).await?, "a").await?;
    let connecting = connect_patiently(site.url_of(ROLE, &address, ""));
    standby.promote()?;
    connecting.await?
}

/// So many run at a time, one after the other.
const JOBS: usize = 4;
/// Two for requests, each with one that is being ended, and one that listens.
const CONNECTIONS: i64 = 5;
/// Much longer than a call.
const AWAY: Duration = Duration::from_secs(12);

/// An abandoned request is cancelled at the server. Otherwise it would wait for the standby, and block other requests.
async fn away() -> Outcome {
    let site = Arc::new(Site::alone().await?);
    let locks = site.direct().await?;
    let held = locks.acquire("held").ttl(ttl(60_000)).await?;
    lose_standby(&site.server).await?;
    let end = Instant::now() + AWAY;
    let mut jobs = JoinSet::new();
    for number in 0..JOBS {
        jobs.spawn(work_in_vain(Arc::clone(&site), number, end));
    }
    while let Some(ended) = jobs.join_next().await {
        ended??;
    }
    let alone = async || Ok(site.connections().await? <= CONNECTIONS);
    until("no connection but those of the one that is left", alone).await?;
    site.server.superuser_sql("ALTER SYSTEM RESET synchronous_standby_names")?;
    site.server.superuser_sql("SELECT pg_reload_conf()")?;
    held.release().await?;
    works(&locks, "held").await
}

/// Each job has connections of its own, and ends when it was not granted its lock in time.
async fn work_in_vain(site: Arc<Site>, number: usize, end: Instant) -> Outcome {
    for round in 0.. {
        if Instant::now() >= end {
            break;
        }
        let locks = site.direct().await?;
        let contended = locks.acquire("held").wait(millis(500)).await;
        assert!(contended.is_err());
        let name = format!("{number}-{round}");
        assert_ne!(kind(locks.acquire(name.as_str()).wait(millis(500)).await), None);
        locks.close(Deadline::after(LONG)).await?;
    }
    Ok(())
}

async fn both_hosts() -> Outcome {
    let (site, standby) = pair().await?;
    let both = format!("{},{}", site.server.address(), standby.address());
    let url = site.url_of(ROLE, &both, "call_limit_ms=1000");
    let (locks, waits) = (connect(&url).await?, connect(&url).await?);
    let guard = locks.acquire("a").ttl(ttl(2_000)).wait(LONG).await?;
    let waiting = waiter(waits, "a", 3_000);
    site.until_waiting("a", 1).await?;
    standby.await_caught_up(&site.server)?;
    site.server.kill()?;
    is_lost(&guard).await?;
    until_told(&locks, ErrorKind::Unavailable, &[&both]).await?;
    standby.promote()?;
    let next = waiting.await??;
    assert!(next.token() > guard.token(), "{:?} after {:?}", next.token(), guard.token());
    assert_eq!(next.store_id(), guard.store_id());
    goes_on(&next).await?;
    next.release().await?;
    works(&locks, "a").await
}

/// As with a floating address or a name service.
async fn one_name() -> Outcome {
    let (mut site, standby) = pair().await?;
    let locks = site.locks().await?;
    let guard = locks.acquire("a").ttl(ttl(60_000)).wait(LONG).await?;
    standby.await_caught_up(&site.server)?;
    site.proxy.lead_to(standby.port())?;
    site.server.kill()?;
    until_told(&locks, ErrorKind::Unavailable, &["the server is a standby"]).await?;
    standby.promote()?;
    site.server = Arc::new(standby);
    let next = locks.acquire("b").ttl(ttl(60_000)).wait(LONG).await?;
    assert!(next.token() > guard.token());
    assert_eq!(kind(locks.try_acquire("a").await), Some(ErrorKind::Contended));
    assert_eq!(guard.state(), LeaseState::Held);
    guard.release().await?;
    next.release().await?;
    works(&locks, "a").await
}
