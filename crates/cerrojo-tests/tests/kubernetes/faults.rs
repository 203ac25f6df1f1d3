//! An API server and its etcd that freeze, restart, or come back from a backup. Each test has a cluster of its own.

use std::sync::Arc;

use cerrojo::{
    ErrorKind, LeaseState, Locker,
    spi::{Backend, Lease, Request},
};
use cerrojo_tests::{
    LONG, Outcome, check_error, eventually, goes_on, granted, is_lost, let_go, soon, ttl, until,
};
use libtest_mimic::Trial;
use serde_json::Value;
use tokio::task::block_in_place;

use crate::site::{JOB, Site, on, open, request};

pub(crate) fn tests() -> Vec<Trial> {
    on!(
        Arc::default(),
        a_holder_and_its_queue_outlast_freezes_and_restarts,
        a_restore_stops_the_grants_of_whoever_sees_it_and_of_all_who_come_later,
    )
}

/// The holder's TTL outlasts each outage. A second holder with a short TTL shows that it was one.
// Proves: short-outage, arrival-order, loss-on-time
async fn a_holder_and_its_queue_outlast_freezes_and_restarts(site: Site) -> Outcome {
    let (servers, connect) =
        (site.servers(), async || Outcome::Ok(Locker::new(open(&site.url).await?)));
    let locks = connect().await?;
    let guard = locks.acquire(JOB).ttl(ttl(600_000)).await?;
    let mut waiters = Vec::new();
    for count in 1..=2 {
        let other = connect().await?;
        waiters.push(tokio::spawn(async move { other.acquire(JOB).wait(LONG * 10).await }));
        until("it waits", async || Ok(locks.waiters(JOB).await?.len() == count)).await?;
    }
    for outage in ["etcd freezes", "etcd restarts", "the API server restarts"] {
        let short = locks.acquire(outage).ttl(ttl(2_000)).wait(LONG).await?;
        match outage {
            "etcd freezes" => servers.etcd().freeze()?,
            "etcd restarts" => servers.etcd().kill()?,
            _ => servers.kill()?,
        }
        is_lost(&short).await?;
        block_in_place(|| match outage {
            "etcd freezes" => servers.etcd().thaw(),
            "etcd restarts" => servers.etcd().restart(),
            _ => servers.restart(),
        })?;
        block_in_place(|| servers.await_ready())?;
        until(outage, async || Ok(locks.waiters(JOB).await?.len() == 2)).await?;
        assert!(
            guard.state() != LeaseState::Lost && !waiters.iter().any(|it| it.is_finished()),
            "{outage}"
        );
    }
    let mut last = guard.token();
    let_go(guard).await?;
    // A waiter that is still pausing after the outage may miss its turn.
    while !waiters.is_empty() {
        eventually("one enters", || Ok(waiters.iter().any(|it| it.is_finished()))).await?;
        let first = waiters.iter().position(|it| it.is_finished()).unwrap();
        let guard = soon("its guard", waiters.remove(first)).await???;
        assert!(std::mem::replace(&mut last, guard.token()) < last);
        let_go(guard).await?;
    }
    goes_on(&locks.acquire(JOB).ttl(ttl(6_000)).wait(LONG).await?).await
}

// Proves: rising-tokens, store-id
async fn a_restore_stops_the_grants_of_whoever_sees_it_and_of_all_who_come_later(
    site: Site,
) -> Outcome {
    let (servers, holder, other) = (site.servers(), site.direct().await?, site.direct().await?);
    let named = |name: &str| Request::new(name.parse().unwrap(), ttl(600_000));
    granted(&holder, &named("old")).await?.release().await?;
    let mut lease = granted(&holder, &request()).await?;
    let backup = servers.back_up()?;
    // The API server uses some versions for itself when it starts.
    for _ in 0..200 {
        lease.renew().await?;
    }
    granted(&other, &named("later")).await?;
    block_in_place(|| servers.restore(&backup))?;
    let is_stopped = |error: cerrojo::Error| {
        check_error(&error, &[ErrorKind::Corrupt], &["restore", "delete lease cerrojo-store"])
    };
    // One sees a lower version of its own Lease. The other has never read its name, and sees the version of its write.
    until("the holder stops", async || is_stopped(lease.renew().await.unwrap_err()).map(|()| true))
        .await?;
    until("the other stops", async || {
        is_stopped(other.acquire(&named("old")).await.unwrap_err()).map(|()| true)
    })
    .await?;
    is_stopped(open(&site.url).await.unwrap_err())?;
    site.ask("DELETE", "cerrojo-store", &Value::Null)?;
    let new = site.direct().await?;
    assert_ne!(new.store_id(), holder.store_id());
    is_stopped(holder.acquire(&named("new")).await.unwrap_err())?;
    granted(&new, &named("new")).await?.release().await?;
    Ok(())
}
