//! Requests that come after the answer to what was asked later: they take nothing away.

use cerrojo::{
    backend::postgres::Postgres,
    spi::{Acquired, Backend, Lease, Request},
};
use cerrojo_tests::{
    LONG, Outcome,
    faults::{
        FaultSite,
        overtaken::{HOUR_MS, Two},
    },
    is_lost, ttl, works,
};
use libtest_mimic::Trial;

use super::site::Site;
use crate::server::Shared;

pub(crate) fn tests(shared: &Shared) -> Vec<Trial> {
    vec![
        // Proves: unknown-outcome
        shared.test("a_late_release_of_a_hand_over_leaves_what_was_renewed_since", handed_over),
        shared.test("a_release_that_comes_late_leaves_the_next_holder_alone", release_repeated),
        shared.test("an_acquire_that_comes_late_takes_nothing", acquire),
        shared.test("a_prune_that_comes_late_removes_no_grant", prune),
        shared.test("who_has_lost_by_its_own_clock_frees_nothing_that_was_renewed", lost_keeper),
    ]
}

/// The notification of a hand-over does not tell the end of the lease.
async fn handed_over(site: Site) -> Outcome {
    let two = Two::meet(site).await?;
    let Two { site, others, .. } = &two;
    let store = Postgres::connect(&site.url("call_limit_ms=1000")).await?;
    let mut lease = loop {
        let (name, owner) = two.standing().await?;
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
    two.is_late(lease.release()).await?;
    site.arrive().await?;
    two.stands().await?;
    lease.release().await?;
    works(others, "a").await
}

async fn release_repeated(site: Site) -> Outcome {
    let two = Two::meet(site).await?;
    let Two { site, slow: locks, others } = &two;
    let guard = locks.acquire("a").ttl(ttl(60_000)).await?;
    two.is_late(guard.release()).await?;
    let next = others.acquire("a").ttl(ttl(HOUR_MS)).wait(LONG).await?;
    site.arrive().await?;
    two.stands().await?;
    Ok(next.release().await?)
}

async fn acquire(site: Site) -> Outcome {
    let two = Two::meet(site).await?;
    let Two { site, slow: locks, others } = &two;
    works(locks, "a").await?;
    site.proxy.strand()?;
    // Asked again by the same owner, on a new connection.
    locks.acquire("a").ttl(ttl(HOUR_MS)).wait(LONG).await?.release().await?;
    let token = site.token("a").await?;
    site.arrive().await?;
    assert_eq!(site.token("a").await?, token, "granted too late");
    Ok(others.try_acquire("a").await?.release().await?)
}

async fn prune(site: Site) -> Outcome {
    let two = Two::meet(site).await?;
    let Two { site, slow: locks, others } = &two;
    works(others, "a").await?;
    two.is_late(locks.prune()).await?;
    let next = others.try_acquire("a").ttl(ttl(HOUR_MS)).await?;
    site.arrive().await?;
    two.stands().await?;
    Ok(next.release().await?)
}

/// Its process stood still, or its way to the server did.
async fn lost_keeper(site: Site) -> Outcome {
    let two = Two::meet(site).await?;
    let Two { site, slow: locks, others } = &two;
    let guard = locks.acquire("a").ttl(ttl(3_000)).await?;
    let (name, owner) = (guard.name().clone(), guard.owner());
    site.proxy.hold(cerrojo_testbed::Direction::ToServer)?;
    others.renew(&name, owner, ttl(HOUR_MS)).await?;
    is_lost(&guard).await?;
    site.proxy.heal()?;
    drop(guard);
    locks.close(cerrojo::Deadline::after(LONG)).await?;
    site.arrive().await?;
    two.stands().await?;
    Ok(others.release(&name, owner).await?)
}
