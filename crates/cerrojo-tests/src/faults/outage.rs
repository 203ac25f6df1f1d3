//! Servers and networks that go away and come back.

use std::{io, time::Duration};

use cerrojo::{ErrorKind, Instant, Locker, clock, spi::Backend};
use cerrojo_testbed::Direction;
use futures_util::future::join_all;
use libtest_mimic::Trial;

use super::{OneServer, hold, lost_on_time, refuse};
use crate::{
    LONG, Outcome, check_error, goes_on, kind, millis, test, ttl, until,
    waiter::{NAME, Waiter},
    works,
};

pub fn tests<S: OneServer>(shared: &S::Shared) -> Vec<Trial> {
    vec![
        // Proves: loss-on-time
        S::test(shared, "held_bytes_for_two_ttls_lose_the_lock_on_time", held),
        // Proves: loss-on-time
        S::test(shared, "swallowed_bytes_for_two_ttls_lose_the_lock_on_time", swallowed),
        // Proves: loss-on-time
        S::test(shared, "refused_connections_for_two_ttls_lose_the_lock_on_time", refused),
        // Proves: loss-on-time
        test("a_stopped_server_for_two_ttls_loses_the_lock_on_time", stopped::<S>),
        // Proves: loss-on-time
        test("a_killed_server_for_two_ttls_loses_the_lock_on_time", killed::<S>),
        S::test(shared, "one_failed_renewal_is_no_loss", one_failed_renewal),
        // Proves: progress
        S::test(shared, "the_first_tries_long_after_an_outage_succeed", long_after),
    ]
}

/// Well above the longest pause between connection attempts, which is 1 s.
const IDLE: Duration = Duration::from_secs(4);

/// Checks that the first tries succeed after a long idle time, as a scheduler's next jobs must after an outage.
pub async fn tries_after_a_rest<B: Backend>(locks: &Locker<B>) -> Outcome {
    clock::sleep(IDLE).await;
    let cycle = async |job: u8| locks.try_acquire(format!("job-{job}")).await?.release().await;
    Ok(join_all((0..4).map(cycle)).await.into_iter().collect::<cerrojo::Result<()>>()?)
}

async fn long_after(site: impl OneServer) -> Outcome {
    let locks = site.locks_with_limit(5_000).await?;
    refuse(site.proxy())?;
    until("a refused connection", async || {
        Ok(kind(locks.try_acquire(NAME).await) == Some(ErrorKind::Unavailable))
    })
    .await?;
    site.proxy().accept()?;
    tries_after_a_rest(&locks).await
}

async fn held(site: impl OneServer) -> Outcome {
    two_ttls(&site, || hold(site.proxy()), || site.proxy().heal()).await
}

async fn swallowed(site: impl OneServer) -> Outcome {
    let proxy = site.proxy();
    let swallow = || {
        proxy.swallow(Direction::ToServer)?;
        proxy.swallow(Direction::ToClient)
    };
    let heal = || {
        // TCP never delivers a stream with a gap, so these connections must end.
        proxy.cut()?;
        proxy.heal()
    };
    two_ttls(&site, swallow, heal).await
}

async fn refused(site: impl OneServer) -> Outcome {
    two_ttls(&site, || refuse(site.proxy()), || site.proxy().accept()).await
}

async fn stopped<S: OneServer>() -> Outcome {
    let site = S::on_own_server().await?;
    two_ttls(&site, || site.server().freeze(), || site.server().thaw()).await
}

async fn killed<S: OneServer>() -> Outcome {
    let site = S::on_own_server().await?;
    two_ttls(&site, || site.server().kill(), || site.server().restart()).await
}

/// One holds, one waits, and then nobody reaches the server for two TTLs. Afterwards all works again.
async fn two_ttls<S: OneServer>(
    site: &S,
    breaks: impl FnOnce() -> io::Result<()>,
    heals: impl FnOnce() -> io::Result<()>,
) -> Outcome {
    let (locks, others) =
        (site.locks_with_limit(1_000).await?, site.locks_with_limit(1_000).await?);
    let guard = locks.acquire(NAME).ttl(ttl(6_000)).wait(LONG).await?;
    let waiter = Waiter::start(&others, ttl(6_000));
    site.until_one_waits().await?;
    goes_on(&guard).await?;
    breaks()?;
    let until = lost_on_time(&guard).await?;
    clock::sleep_until(until + millis(6_000)).await;
    let refused = locks.try_acquire("b").await.unwrap_err();
    let kinds = [ErrorKind::Unavailable, ErrorKind::Indeterminate];
    check_error(&refused, &kinds, &[&site.proxy().address()])?;
    assert!(waiter.is_waiting());
    heals()?;
    let (next, _) = waiter.entered().await?;
    assert!(S::token_of(&guard).is_none_or(|token| S::token_of(&next) > Some(token)));
    assert_eq!(kind(guard.release().await), Some(ErrorKind::Lost));
    goes_on(&next).await?;
    next.release().await?;
    works(&locks, NAME).await?;
    works(&others, NAME).await
}

/// Each way to fail loses one request or its answer; the lock is still held some TTLs later.
async fn one_failed_renewal<S: OneServer>(site: S) -> Outcome {
    let (locks, proxy) = (site.locks_with_limit(1_000).await?, site.proxy());
    let guard = locks.acquire(NAME).ttl(ttl(S::SHORT_TTL_MS)).wait(LONG).await?;
    for direction in [Direction::ToServer, Direction::ToClient] {
        let before = proxy.counts()?;
        proxy.hold(direction)?;
        proxy.await_counts(LONG, move |now| match direction {
            Direction::ToServer => now.to_server.arrived > before.to_server.arrived,
            Direction::ToClient => now.to_client.arrived > before.to_client.arrived,
        })?;
        // The delayed bytes are lost with the connection.
        proxy.cut()?;
        proxy.heal()?;
        goes_on(&guard).await?;
    }
    let end = Instant::now() + millis(15_000);
    clock::until(end, guard.lost()).await.unwrap_err();
    goes_on(&guard).await?;
    Ok(guard.release().await?)
}
