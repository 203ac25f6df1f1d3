//! A guard's validity never ends later than the server's lease.

use std::time::Duration;

use cerrojo::{Guard, Token, clock};
use cerrojo_testbed::{Direction, Proxy};

use super::site::QueueSite;
use crate::{
    test::Outcome,
    time::{soon, ttl, until},
    waiter::{NAME, Waiter},
};

/// Looks many times, over several renewals, whether the guard trusts its lease longer than the server keeps it.
async fn check<S: QueueSite>(site: &S, guard: &Guard<S::Token>) -> Outcome {
    let mut looks = 0;
    while looks < 100 || guard.renewals() < 2 {
        let renewals = guard.renewals();
        let kept = site.kept().await?;
        let remaining = guard.remaining();
        if guard.renewals() == renewals {
            assert!(remaining <= kept, "{remaining:?}, but the server says {kept:?}");
            looks += 1;
        }
        clock::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

/// Checks that the waiter gets a good part of this TTL, and no more validity than the server grants.
async fn enters_validly<S: QueueSite>(
    site: &S,
    waiter: Waiter<S::Token>,
    ttl: Duration,
) -> Outcome {
    let (guard, _) = waiter.entered().await?;
    assert!(guard.remaining() > ttl / 5, "{:?}", guard.remaining());
    check(site, &guard).await?;
    Ok(guard.release().await?)
}

// Proves: loss-on-time
pub async fn a_direct_grant_is_never_valid_beyond_the_servers_expiry<S: QueueSite>(
    site: S,
) -> Outcome {
    let guard = site.locks().await?.acquire(NAME).ttl(ttl(2_000)).await?;
    check(&site, &guard).await?;
    Ok(guard.release().await?)
}

// Proves: loss-on-time
pub async fn a_grant_handed_over_after_3_ttls_is_never_valid_beyond_the_servers_expiry<
    S: QueueSite,
>(
    site: S,
) -> Outcome {
    let ttl = ttl(3_000);
    let guard = site.locks().await?.acquire(NAME).ttl(ttl).await?;
    let waiter = Waiter::start(&site.locks().await?, ttl);
    site.until_waiting(1).await?;
    clock::sleep(ttl.get() * 3).await;
    assert!(waiter.is_waiting(), "entered while it was held");
    guard.release().await?;
    enters_validly(&site, waiter, ttl.get()).await
}

/// The TTL is the outage that a lock survives, however it was got.
// Proves: short-outage
pub async fn a_guard_that_was_handed_over_has_the_validity_of_a_fresh_grant<S: QueueSite>(
    site: S,
) -> Outcome {
    let (ttl, waiter) = (ttl(60_000), site.locks().await?);
    let guard = site.locks().await?.acquire(NAME).await?;
    let entered = async { waiter.acquire(NAME).ttl(ttl).await.map(|it| (it.remaining(), it)) };
    let released = async {
        site.until_waiting(1).await?;
        Outcome::Ok(guard.release().await?)
    };
    let (entered, released) = tokio::join!(entered, released);
    let ((remaining, guard), ()) = (entered?, released?);
    assert!(remaining > ttl.get() / 2, "{remaining:?}");
    Ok(guard.release().await?)
}

/// The notification comes when more than half of the TTL is over.
// Proves: loss-on-time
pub async fn a_late_notification_is_never_valid_beyond_the_servers_expiry<S: QueueSite>(
    site: S,
) -> Outcome {
    let (ttl, proxy) = (ttl(1_500), Proxy::start(site.port())?);
    let guard = site.locks().await?.acquire(NAME).await?;
    let waiter = Waiter::start(&site.locks_that_listen_at(proxy.port()).await?, ttl);
    site.until_waiting(1).await?;
    site.until_at_rest().await?;
    proxy.hold(Direction::ToClient)?;
    guard.release().await?;
    clock::sleep(ttl.get() * 3 / 4).await;
    proxy.heal()?;
    enters_validly(&site, waiter, ttl.get()).await
}

pub async fn a_notification_held_for_2_ttls_gives_a_fresh_and_exclusive_guard<S: QueueSite>(
    site: S,
) -> Outcome {
    let (ttl, proxy) = (ttl(600), Proxy::start(site.port())?);
    let late = site.locks_that_listen_at(proxy.port()).await?;
    let others = site.locks().await?;
    for somebody_enters in [false, true] {
        let guard = others.acquire(NAME).await?;
        let waiter = Waiter::start(&late, ttl);
        site.until_waiting(1).await?;
        site.until_at_rest().await?;
        proxy.hold(Direction::ToClient)?;
        guard.release().await?;
        let free = async || Ok(site.owner().await?.is_none());
        until("the end of what was handed over", free).await?;
        let other = match somebody_enters {
            true => Some(others.acquire(NAME).await?),
            false => None,
        };
        clock::sleep(ttl.get()).await;
        proxy.heal()?;
        if let Some(other) = other {
            let early = clock::within(ttl.get() * 2, until_done(&waiter)).await;
            assert!(early.is_err(), "two at once");
            other.release().await?;
        }
        let (guard, _) = soon("the late one", waiter.entered()).await??;
        assert!(guard.remaining() > ttl.get() / 5, "{:?}", guard.remaining());
        assert_eq!(site.owner().await?, Some(guard.owner().to_hex()));
        guard.release().await?;
    }
    Ok(())
}

async fn until_done(waiter: &Waiter<impl Token>) {
    while waiter.is_waiting() {
        clock::sleep(Duration::from_millis(10)).await;
    }
}
