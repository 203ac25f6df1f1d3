//! The sessions that the servers grant, and the renewals that share one.

use cerrojo::{
    ErrorKind,
    sessions::{Session, SessionEnd, SessionStore},
    spi::Request,
};
use cerrojo_tests::{
    LONG, Outcome, batched_renewals,
    consensus::{forks, round_trips},
    millis, ttl,
};

use super::site::{NAME, Site};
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
    let mut opened = Vec::new();
    for _ in 0..2 {
        let session = store.store().open(ttl(6_000), SessionEnd::Closed).await?;
        session.enter(&Request::new(NAME.parse()?, ttl(6_000)).with_wait(LONG)).await?;
        opened.push(session);
    }
    let queue = site.queue().await?;
    let [first, second] = &queue[..] else { return Err(format!("{queue:?}").into()) };
    assert_ne!(first.split('-').nth(1), second.split('-').nth(1));
    Ok(())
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
