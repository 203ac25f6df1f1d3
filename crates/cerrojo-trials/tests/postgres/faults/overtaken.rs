//! Requests that come after the answer to what was asked later: they take nothing away.

use cerrojo::{
    Break, ErrorKind, LockName, OwnerId,
    backend::postgres::Postgres,
    spi::{Acquired, Backend, Lease, Request},
};
use cerrojo_trials::{LONG, Outcome, eventually, goes_on, is_lost, kind, ttl, until, works};
use libtest_mimic::Trial;

use super::site::Site;
use crate::server::{Locks, Shared};

pub(crate) fn trials(shared: &Shared) -> Vec<Trial> {
    vec![
        // Proves: unknown-outcome
        shared.trial("a_renewal_that_comes_late_shortens_nothing", renewal),
        // Proves: unknown-outcome
        shared.trial("a_release_that_comes_late_leaves_what_was_renewed_since", release),
        // Proves: unknown-outcome
        shared.trial("a_late_release_of_a_hand_over_leaves_what_was_renewed_since", handed_over),
        shared.trial("a_release_that_comes_late_leaves_the_next_holder_alone", release_repeated),
        shared.trial("a_release_by_an_owner_id_that_comes_late_leaves_the_lease", release_by_id),
        // Proves: breaking
        shared.trial("a_break_that_comes_late_leaves_the_next_holder_alone", break_now),
        // Proves: breaking
        shared.trial("a_break_at_expiry_that_comes_late_leaves_the_next_holder_alone", break_later),
        shared.trial("an_acquire_that_comes_late_takes_nothing", acquire),
        shared.trial("a_prune_that_comes_late_removes_no_grant", prune),
        shared
            .trial("a_keeper_with_a_shorter_ttl_leaves_a_longer_renewal_standing", shorter_keeper),
        shared.trial("who_has_lost_by_its_own_clock_frees_nothing_that_was_renewed", lost_keeper),
    ]
}

const HOUR_MS: u64 = 3_600_000;

/// A lock that stands alone, and its owner.
async fn standing(locks: &Locks, ttl_ms: u64) -> Outcome<(LockName, OwnerId)> {
    let guard = locks.acquire("a").ttl(ttl(ttl_ms)).await?;
    let (name, owner) = (guard.name().clone(), guard.owner());
    guard.detach().await?;
    Ok((name, owner))
}

/// By the server's clock.
async fn is_held_for_long(site: &Site) -> Outcome<bool> {
    let now = site.number("SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint");
    let left = site.end_us("a").await? - now.await?;
    Ok(site.is_held("a").await? && left > 600_000_000)
}

/// All that was kept back reaches the server, which is done with it.
async fn arrive(site: &Site) -> Outcome {
    let arrived = site.proxy.counts()?.to_server.arrived;
    site.proxy.heal()?;
    site.proxy.await_counts(LONG, move |now| now.to_server.passed >= arrived)?;
    let active = "state = 'active' AND application_name =";
    let active = format!("SELECT count(*) FROM pg_stat_activity WHERE {active} '{}'", site.table);
    until("nobody at work", async || Ok(site.number(&active).await? == 0)).await
}

async fn renewal(site: Site) -> Outcome {
    let (locks, others) = (site.locks().await?, site.direct().await?);
    let (name, owner) = standing(&others, 60_000).await?;
    site.proxy.strand()?;
    let late = locks.renew(&name, owner, ttl(2_000)).await;
    assert_eq!(kind(late), Some(ErrorKind::Indeterminate));
    others.renew(&name, owner, ttl(HOUR_MS)).await?;
    arrive(&site).await?;
    assert!(is_held_for_long(&site).await?);
    Ok(others.release(&name, owner).await?)
}

async fn release(site: Site) -> Outcome {
    let others = site.direct().await?;
    let (name, owner) = standing(&others, 60_000).await?;
    let store = Postgres::connect(&site.url("call_limit_ms=1000")).await?;
    let mut lease = store.resume(&name, owner, ttl(60_000)).await?;
    site.proxy.strand()?;
    assert_eq!(kind(lease.release().await), Some(ErrorKind::Indeterminate));
    others.renew(&name, owner, ttl(HOUR_MS)).await?;
    arrive(&site).await?;
    assert!(is_held_for_long(&site).await?);
    // Asked again, it is still what its keeper wants.
    lease.release().await?;
    works(&others, "a").await
}

/// The notification of a hand-over does not tell the end of the lease.
async fn handed_over(site: Site) -> Outcome {
    let others = site.direct().await?;
    let store = Postgres::connect(&site.url("call_limit_ms=1000")).await?;
    let mut lease = loop {
        let (name, owner) = standing(&others, 60_000).await?;
        let request = Request::new(name.clone(), ttl(60_000)).with_wait(LONG);
        let hand_over = async {
            site.until_waiting("a", 1).await?;
            Outcome::Ok(others.release(&name, owner).await?)
        };
        let (acquired, handed_over) = tokio::join!(store.acquire(&request), hand_over);
        handed_over?;
        let Acquired::Granted(mut lease) = acquired? else { panic!("refused") };
        // A waiter that does not listen yet finds its grant by asking, and so learns the end.
        if lease.is_provisional() && others.renew(&name, lease.owner(), ttl(HOUR_MS)).await.is_ok()
        {
            break lease;
        }
        drop(lease.release().await);
    };
    site.proxy.strand()?;
    assert_eq!(kind(lease.release().await), Some(ErrorKind::Indeterminate));
    arrive(&site).await?;
    assert!(is_held_for_long(&site).await?);
    lease.release().await?;
    works(&others, "a").await
}

async fn release_repeated(site: Site) -> Outcome {
    let (locks, others) = (site.locks().await?, site.direct().await?);
    let guard = locks.acquire("a").ttl(ttl(60_000)).await?;
    site.proxy.strand()?;
    assert_eq!(kind(guard.release().await), Some(ErrorKind::Indeterminate));
    let next = others.acquire("a").ttl(ttl(HOUR_MS)).wait(LONG).await?;
    arrive(&site).await?;
    assert!(is_held_for_long(&site).await?);
    Ok(next.release().await?)
}

async fn release_by_id(site: Site) -> Outcome {
    let (locks, others) = (site.locks().await?, site.direct().await?);
    let (name, owner) = standing(&others, 60_000).await?;
    site.proxy.strand()?;
    assert_eq!(kind(locks.release(&name, owner).await), Some(ErrorKind::Indeterminate));
    others.renew(&name, owner, ttl(HOUR_MS)).await?;
    arrive(&site).await?;
    assert!(is_held_for_long(&site).await?);
    others.release(&name, owner).await?;
    assert_eq!(kind(others.release(&name, owner).await), Some(ErrorKind::Lost));
    works(&others, "a").await
}

async fn break_now(site: Site) -> Outcome {
    broken(site, Break::Now).await
}

async fn break_later(site: Site) -> Outcome {
    broken(site, Break::AtExpiry).await
}

async fn broken(site: Site, when: Break) -> Outcome {
    let (locks, others) = (site.locks().await?, site.direct().await?);
    let (name, _) = standing(&others, 60_000).await?;
    site.proxy.strand()?;
    assert_eq!(kind(locks.break_lock(&name, when).await), Some(ErrorKind::Indeterminate));
    assert!(others.break_lock(&name, Break::Now).await?.is_some());
    let next = others.try_acquire("a").ttl(ttl(HOUR_MS)).await?;
    arrive(&site).await?;
    assert!(is_held_for_long(&site).await?);
    assert!(!others.holder(&name).await?.ok_or("nobody")?.broken);
    Ok(next.release().await?)
}

async fn acquire(site: Site) -> Outcome {
    let (locks, others) = (site.locks().await?, site.direct().await?);
    works(&locks, "a").await?;
    site.proxy.strand()?;
    // Asked again by the same owner, on a new connection.
    locks.acquire("a").ttl(ttl(HOUR_MS)).wait(LONG).await?.release().await?;
    let token = site.token("a").await?;
    arrive(&site).await?;
    assert_eq!(site.token("a").await?, token, "granted too late");
    Ok(others.try_acquire("a").await?.release().await?)
}

async fn prune(site: Site) -> Outcome {
    let (locks, others) = (site.locks().await?, site.direct().await?);
    works(&others, "a").await?;
    site.proxy.strand()?;
    assert_eq!(kind(locks.prune().await), Some(ErrorKind::Indeterminate));
    let next = others.try_acquire("a").ttl(ttl(HOUR_MS)).await?;
    arrive(&site).await?;
    assert!(is_held_for_long(&site).await?);
    Ok(next.release().await?)
}

async fn shorter_keeper(site: Site) -> Outcome {
    let (locks, others) = (site.direct().await?, site.direct().await?);
    let guard = locks.acquire("a").ttl(ttl(3_000)).await?;
    others.renew(guard.name(), guard.owner(), ttl(HOUR_MS)).await?;
    let renewals = guard.renewals();
    eventually("two renewals", || Ok(guard.renewals() >= renewals + 2)).await?;
    assert!(is_held_for_long(&site).await?);
    goes_on(&guard).await?;
    guard.release().await?;
    works(&others, "a").await
}

/// Its process stood still, or its way to the server did.
async fn lost_keeper(site: Site) -> Outcome {
    let (locks, others) = (site.locks().await?, site.direct().await?);
    let guard = locks.acquire("a").ttl(ttl(3_000)).await?;
    let (name, owner) = (guard.name().clone(), guard.owner());
    site.proxy.hold(cerrojo_testbed::Direction::ToServer)?;
    others.renew(&name, owner, ttl(HOUR_MS)).await?;
    is_lost(&guard).await?;
    site.proxy.heal()?;
    drop(guard);
    locks.close(cerrojo::Deadline::after(LONG)).await?;
    arrive(&site).await?;
    assert!(is_held_for_long(&site).await?);
    Ok(others.release(&name, owner).await?)
}
