//! Servers and networks that go away and come back.

use std::io;

use cerrojo::{ErrorKind, Instant, clock};
use cerrojo_testbed::Direction;
use libtest_mimic::Trial;

use super::{OneServer, hold, lost_on_time, refuse};
use crate::{
    LONG, Outcome, check_error, goes_on, kind, millis, trial, ttl,
    waiter::{NAME, Waiter},
    works,
};

pub fn trials<S: OneServer>(shared: &S::Shared) -> Vec<Trial> {
    vec![
        // Proves: loss-on-time
        S::trial(shared, "held_bytes_for_two_ttls_lose_the_lock_on_time", held),
        // Proves: loss-on-time
        S::trial(shared, "swallowed_bytes_for_two_ttls_lose_the_lock_on_time", swallowed),
        // Proves: loss-on-time
        S::trial(shared, "refused_connections_for_two_ttls_lose_the_lock_on_time", refused),
        // Proves: loss-on-time
        trial("a_stopped_server_for_two_ttls_loses_the_lock_on_time", stopped::<S>),
        // Proves: loss-on-time
        trial("a_killed_server_for_two_ttls_loses_the_lock_on_time", killed::<S>),
        S::trial(shared, "one_failed_renewal_is_no_loss", one_failed_renewal),
    ]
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
        // A stream with a hole in it is not what a network makes.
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
