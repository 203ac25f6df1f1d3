//! Servers that do not answer, or too late: every call ends in time, and all works again afterwards on the same value.

use cerrojo::ErrorKind;
use cerrojo_testbed::Direction;
use cerrojo_tests::{
    LONG, Outcome,
    faults::{self, FAULTS, LIMIT, together},
    goes_on, kind, millis, ttl, until, works,
};
use libtest_mimic::Trial;

use super::site::{Site, connect, waiter};
use crate::server::{Locks, Shared};

/// Two for requests and one to listen.
const CONNECTIONS: u64 = 3;

pub(crate) fn tests(shared: &Shared) -> Vec<Trial> {
    vec![
        shared.test("a_server_a_little_faster_than_the_limit_serves_all", just_in_time),
        // Proves: bounded-cost
        shared.test("connections_stay_three_over_many_cycles_and_faults", constant_connections),
    ]
}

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
