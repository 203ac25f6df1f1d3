//! Replies that are lost, and requests that arrive after their time limit or after a later request.

use cerrojo::{
    ErrorKind, LeaseState,
    backend::postgres::Postgres,
    clock,
    spi::{Acquired, Backend, Lease, Request},
};
use cerrojo_testbed::Direction;
use cerrojo_tests::{
    LONG, Outcome, eventually,
    faults::{
        FaultSite,
        overtaken::{HOUR_MS, Two},
    },
    goes_on, is_lost, kind, millis, test, ttl, until, works,
};
use libtest_mimic::Trial;

use super::{
    listening::until_hearing,
    site::{Site, connect, waiter},
};
use crate::server::{Locks, OnServer, Shared};

pub(crate) fn tests(shared: &Shared) -> Vec<Trial> {
    vec![
        // Proves: unknown-outcome
        shared.test("a_grant_whose_reply_is_lost_is_found_again_with_its_token", lost_grant),
        // Proves: unknown-outcome
        shared.test("a_renewal_whose_reply_is_lost_is_made_again", lost_renewal),
        // Proves: unknown-outcome
        shared.test("a_release_whose_reply_is_lost_is_unknown_and_the_lock_is_free", lost_release),
        shared.test("a_lock_that_is_handed_over_without_a_word_is_found_by_its_waiter", lost_word),
        // Proves: unknown-outcome
        shared.test("a_request_that_comes_late_does_nothing", late_request),
        // Proves: unknown-outcome
        test("a_request_that_a_stopped_server_did_not_read_in_time_does_nothing", unread_request),
        test(
            "a_holder_whose_server_was_stopped_past_its_ttl_is_followed_by_the_waiter",
            stopped_with_a_waiter,
        ),
        // Proves: unknown-outcome
        shared.test("a_late_release_of_a_hand_over_leaves_what_was_renewed_since", handed_over),
        shared.test("a_release_that_comes_late_leaves_the_next_holder_alone", release_repeated),
        shared.test("an_acquire_that_comes_late_takes_nothing", acquire),
        shared.test("a_prune_that_comes_late_removes_no_grant", prune),
        shared.test("who_has_lost_by_its_own_clock_frees_nothing_that_was_renewed", lost_holder),
    ]
}

/// For a call whose reply is held back. If it ran into its limit on a slow server, it would be cancelled, and no new connection
/// could get through to repeat it.
async fn patient(site: &Site) -> Outcome<Locks> {
    warm(site, connect(&site.url("call_limit_ms=20000")).await?).await
}

/// Makes the locker connect and listen. The listener's test notification goes through a worker's connection, which may be the only
/// open one. If the proxy held that call back, the request of the test would never be sent.
async fn warm(site: &Site, locks: Locks) -> Outcome<Locks> {
    let holder = site.direct().await?.try_acquire("other").await?;
    let waiting = waiter(locks.clone(), "other", 60_000);
    until_hearing(site, 1).await?;
    holder.release().await?;
    waiting.await??.release().await?;
    Ok(locks)
}

/// What the server has said meanwhile never arrives.
fn lose_replies(site: &Site) -> std::io::Result<()> {
    site.proxy.cut()?;
    site.proxy.heal()
}

async fn lost_grant(site: Site) -> Outcome {
    let locks = patient(&site).await?;
    site.proxy.hold(Direction::ToClient)?;
    let waiting = waiter(locks, "a", 60_000);
    until("the grant", async || site.is_held("a").await).await?;
    let token = site.token("a").await?;
    lose_replies(&site)?;
    let guard = waiting.await??;
    assert_eq!(i64::try_from(guard.token().get())?, token);
    Ok(guard.release().await?)
}

async fn lost_renewal(site: Site) -> Outcome {
    let locks = patient(&site).await?;
    // The limit of a renewal is a sixth of the TTL at most.
    let guard = locks.acquire("a").ttl(ttl(24_000)).await?;
    let before = site.end_us("a").await?;
    site.proxy.hold(Direction::ToClient)?;
    until("a renewal", async || Ok(site.end_us("a").await? != before)).await?;
    assert_eq!(guard.renewals(), 0, "it does not know");
    lose_replies(&site)?;
    goes_on(&guard).await?;
    assert_eq!(i64::try_from(guard.token().get())?, site.token("a").await?);
    Ok(guard.release().await?)
}

async fn lost_release(site: Site) -> Outcome {
    let locks = patient(&site).await?;
    let guard = locks.acquire("a").ttl(ttl(60_000)).await?;
    site.proxy.hold(Direction::ToClient)?;
    let releasing = tokio::spawn(guard.release());
    until("a free lock", async || Ok(!site.is_held("a").await?)).await?;
    lose_replies(&site)?;
    assert_eq!(kind(releasing.await?), Some(ErrorKind::Indeterminate));
    let next = site.direct().await?.try_acquire("a").await?;
    next.release().await?;
    works(&locks, "a").await
}

/// The notification is lost, so the waiter must find its provisional grant of 2 s by asking.
async fn lost_word(site: Site) -> Outcome {
    let (locks, others) = (patient(&site).await?, site.direct().await?);
    let holder = others.acquire("a").ttl(ttl(60_000)).await?;
    let waiting = waiter(locks, "a", 60_000);
    site.until_waiting("a", 1).await?;
    site.proxy.hold(Direction::ToClient)?;
    holder.release().await?;
    assert_eq!(site.waiting("a").await?, 0, "handed over in the same commit");
    lose_replies(&site)?;
    let guard = waiting.await??;
    assert!(guard.state() != LeaseState::Lost && guard.remaining() > millis(0));
    is_whole(&guard).await?;
    Ok(guard.release().await?)
}

async fn is_whole(guard: &cerrojo::FencedGuard) -> Outcome {
    eventually("the whole TTL", || Ok(guard.remaining() > millis(30_000))).await
}

async fn late_request(site: Site) -> Outcome {
    let (locks, others) = (warm(&site, site.locks().await?).await?, site.direct().await?);
    let before = site.proxy.counts()?;
    site.proxy.hold(Direction::ToServer)?;
    let answer = kind(locks.try_acquire("a").ttl(ttl(60_000)).await);
    assert_eq!(answer, Some(ErrorKind::Indeterminate));
    let held = site.proxy.counts()?;
    assert!(held.to_server.arrived > before.to_server.arrived, "nothing was sent");
    site.proxy.heal()?;
    let arrived = held.to_server.arrived;
    site.proxy.await_counts(LONG, move |now| now.to_server.passed >= arrived)?;
    never_granted(&site, &locks, &others).await
}

/// What was sent before comes to nothing, and all that comes after works.
async fn never_granted(site: &Site, locks: &Locks, others: &Locks) -> Outcome {
    works(locks, "b").await?;
    site.until_idle().await?;
    assert!(site.token("a").await? == 0, "granted too late");
    Ok(others.try_acquire("a").await?.release().await?)
}

async fn unread_request() -> Outcome {
    let site = Site::alone().await?;
    let (locks, others) = (warm(&site, site.locks().await?).await?, site.direct().await?);
    site.server.freeze()?;
    let answer = kind(locks.try_acquire("a").ttl(ttl(60_000)).await);
    assert_eq!(answer, Some(ErrorKind::Indeterminate));
    site.server.thaw()?;
    never_granted(&site, &locks, &others).await
}

/// The holder's time runs out while the server is stopped.
async fn stopped_with_a_waiter() -> Outcome {
    let site = Site::alone().await?;
    let url = site.url("call_limit_ms=10000");
    let (locks, waits) = (connect(&url).await?, connect(&url).await?);
    let holder = locks.acquire("a").ttl(ttl(2_000)).wait(LONG).await?;
    let waiting = waiter(waits, "a", 5_000);
    site.until_waiting("a", 1).await?;
    site.server.freeze()?;
    is_lost(&holder).await?;
    clock::sleep(millis(1_000)).await;
    site.server.thaw()?;
    let next = waiting.await??;
    assert!(next.token() > holder.token());
    assert_eq!(kind(holder.release().await), Some(ErrorKind::Lost));
    goes_on(&next).await?;
    Ok(next.release().await?)
}

/// The notification of a hand-over does not tell the end of the lease. A TTL of 2 s is handed over whole, so no renewal tells it either.
async fn handed_over(site: Site) -> Outcome {
    let two = Two::meet(site).await?;
    let Two { site, others, .. } = &two;
    let store = Postgres::connect(&site.url("call_limit_ms=1000")).await?;
    let mut lease = loop {
        let (name, owner) = two.standing().await?;
        let request = Request::new(name.clone(), ttl(2_000)).with_wait(LONG);
        let hand_over = async {
            site.until_waiting("a", 1).await?;
            Outcome::Ok(others.release(&name, owner).await?)
        };
        let (acquired, handed_over) = tokio::join!(store.acquire(&request), hand_over);
        handed_over?;
        let Acquired::Granted(mut lease) = acquired? else { panic!("refused") };
        // A waiter that does not listen yet finds its grant by asking, and so learns the end.
        let knows_only_its_length =
            lease.version().is_some_and(|version| version.cast_signed() < 0);
        if knows_only_its_length && others.renew(&name, lease.owner(), ttl(HOUR_MS)).await.is_ok() {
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

/// The holder's process was paused, or its network was.
async fn lost_holder(site: Site) -> Outcome {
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
