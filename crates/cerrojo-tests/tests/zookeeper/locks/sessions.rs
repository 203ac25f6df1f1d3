//! The sessions that the servers grant, and the renewals that share one.

use cerrojo::{
    ErrorKind, Locker,
    backend::zookeeper::ZooKeeper,
    sessions::{Session, SessionEnd, SessionStore},
    spi::Request,
};
use cerrojo_testbed::Proxy;
use cerrojo_tests::{
    LONG, Outcome, batched_renewals, connected,
    consensus::{forks, round_trips},
    millis, ttl, until,
    waiter::{self, Waiter},
};

use super::site::{NAME, Site, opened};
use crate::faults;

/// A TTL that is too short is rounded up. One that is too long is refused with the name of the setting.
// Proves: safe-setup
pub(crate) async fn ttls_are_as_the_servers_grant_them(site: Site) -> Outcome {
    let (_, locks) = site.locks().await?;
    // A second at least, of which two thirds are certain.
    let guard = locks.acquire(NAME).ttl(ttl(10)).await?;
    assert!(guard.remaining() > millis(300), "{:?} are left", guard.remaining());
    drop(guard);
    let error = locks.acquire(NAME).ttl(ttl(61_000)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert!(error.to_string().contains("maxSessionTimeout"), "{error}");
    Ok(())
}

/// The first session for waiters is the store's own. A second is opened when the first is full.
pub(crate) async fn the_next_session_for_waiters_is_another_one(site: Site) -> Outcome {
    let (store, _) = site.locks().await?;
    let mut sessions = Vec::new();
    for _ in 0..2 {
        let session = store.store().open(ttl(6_000), SessionEnd::Closed).await?;
        session.enter(&Request::new(NAME.parse()?, ttl(6_000)).with_wait(LONG)).await?;
        sessions.push(session);
    }
    let queue = site.queue().await?;
    let [first, second] = &queue[..] else { return Err(format!("{queue:?}").into()) };
    assert_ne!(first.split('-').nth(1), second.split('-').nth(1));
    Ok(())
}

/// A waiter that dies must not keep its place for a whole TTL, and a machine has few connections.
// Proves: bounded-cost
pub(crate) async fn the_first_session_serves_a_holder_and_is_closed_by_a_waiter(
    site: Site,
) -> Outcome {
    let (proxy, length) = (Proxy::start(site.server.port())?, ttl(60_000));
    let url = format!("zookeeper://{}{}", proxy.address(), site.root);
    let open = || connected(|| ZooKeeper::builder(&url).first_ttl(length).connect());
    let holder = Locker::new(open().await?);
    let guard = holder.acquire(waiter::NAME).ttl(length).await?;
    assert!(holder.holder(guard.name()).await?.is_some());
    assert_eq!(proxy.counts()?.connections_open, 1);
    let other = Locker::new(open().await?);
    let waiter = Waiter::start(&other, length);
    until("a waiter", async || Ok(other.waiters(waiter::NAME).await?.len() == 1)).await?;
    until("one connection each", async || Ok(proxy.counts()?.connections_open == 2)).await?;
    other.waiters(waiter::NAME).await?;
    assert_eq!(proxy.counts()?.connections_open, 2, "it reads in another session");
    assert!(proxy.counts()?.connections_seen >= 3, "it waits in its first session");
    guard.release().await?;
    Ok(waiter.entered().await?.0.release().await?)
}

// Proves: bounded-cost
pub(crate) async fn only_the_next_waiter_keeps_a_second_connection(site: Site) -> Outcome {
    let (proxy, length) = (Proxy::start(site.server.port())?, ttl(60_000));
    let url = format!("zookeeper://{}{}?waiters=ready", proxy.address(), site.root);
    let (_, holder) = site.locks().await?;
    let (guard, mut waiters) = (holder.acquire(waiter::NAME).await?, Vec::new());
    for count in 1..=3 {
        waiters.push(Waiter::start(&opened(&url).await?.1, length));
        until("a waiter", async || Ok(holder.waiters(waiter::NAME).await?.len() == count)).await?;
    }
    until("four connections", async || Ok(proxy.counts()?.connections_open == 4)).await?;
    guard.release().await?;
    waiter::all_enter(waiters).await
}

/// The notification, the list, four round trips for the session, and the move.
pub(crate) async fn a_waiter_with_one_connection_opens_a_session_for_its_grant(
    site: faults::site::Site,
) -> Outcome {
    assert_eq!(round_trips::of_a_hand_off(&site, "", 7).await?, 7);
    Ok(())
}

/// The driver's threads do not survive a fork.
#[allow(clippy::unused_async, reason = "as the other tests")]
pub(crate) async fn a_child_that_was_forked_after_a_connect_is_told_to_fork_first(
    site: Site,
) -> Outcome {
    let said = forks::connect_again(&site.url())?;
    assert!(said.starts_with("error invalid") && said.contains("fork first"), "{said}");
    Ok(())
}

pub(crate) async fn each_of_many_renewals_has_its_own_answer(site: Site) -> Outcome {
    let ((store, _), (others, _)) = (site.locks().await?, site.locks().await?);
    batched_renewals::each_of_many_renewals_has_its_own_answer(store, others).await
}

pub(crate) async fn a_renewal_that_is_given_up_takes_no_other_along(site: Site) -> Outcome {
    let (store, _) = site.locks().await?;
    batched_renewals::a_renewal_that_is_given_up_takes_no_other_along(store).await
}
