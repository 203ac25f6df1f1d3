//! Grants in one step: a try, a swap for the next task of a locker, and a waiter's move without a read.

use std::time::Duration;

use cerrojo::{
    Break, ErrorKind, Instant, Locker, clock,
    spi::{Acquired, Backend, Inspect, Lease, Request},
};
use cerrojo_testbed::{Direction, Proxy};

use super::{
    site::{ENDLESS_MS, Route, Site},
    store::Store,
};
use crate::{
    checks::{granted, kind},
    test::Outcome,
    time::{LONG, millis, soon, ttl, until},
    waiter::{NAME, Waiter},
};

/// The delay of a request. Meanwhile the client goes on over another connection.
const LATE: Duration = Duration::from_secs(6);
/// This many bytes prove that a swap was sent. Heartbeats and pings add up to less.
const SWAP_BYTES: u64 = 300;

fn request() -> Request {
    Request::new(NAME.parse().unwrap(), ttl(ENDLESS_MS)).with_wait(LONG)
}

/// What the keeper does after a swap for `next` whose outcome is unknown.
async fn after_unknown<B: Backend>(
    store: &B,
    mut old: B::Lease,
    next: &Request,
) -> Outcome<B::Lease> {
    let releasing = until("the release", async || {
        Ok(matches!(kind(old.release_private().await), None | Some(ErrorKind::Lost)))
    });
    let acquiring = async {
        loop {
            match store.acquire(next).await {
                Ok(Acquired::Granted(lease)) => return Ok(lease),
                Ok(Acquired::Refused(_)) => return Err("refused".into()),
                Err(_) => clock::sleep(millis(10)).await,
            }
        }
    };
    let (released, lease) = tokio::join!(releasing, soon("the next grant", acquiring));
    released.and(lease?)
}

/// Two lockers of one store make their entries in one session.
pub async fn tries_in_one_session_exclude_each_other<S: Store>(site: Site<S>) -> Outcome {
    let store = S::connect(&site.url("")).await?;
    let (one, other) = (Locker::new(store.clone()), Locker::new(store));
    for _ in 0..50 {
        let (first, second) = tokio::join!(
            one.try_acquire(NAME).into_future(),
            other.try_acquire(NAME).into_future()
        );
        assert!(first.is_ok() != second.is_ok(), "{first:?} and {second:?}");
        first.or(second)?.release().await?;
    }
    Ok(())
}

pub async fn a_swap_gives_the_lock_a_new_owner_and_a_greater_token<S: Store>(
    site: Site<S>,
) -> Outcome {
    let (store, others) = (S::connect(&site.url("")).await?, site.locks().await?);
    let mut lease = granted(&store, &request()).await?;
    for _ in 0..3 {
        let (next, owner, number) = (request(), lease.owner(), lease.grant().number);
        assert!(lease.swap(&next).await?);
        assert!(lease.owner() == next.owner() && lease.grant().number > number);
        let shown = others.holder(next.name()).await?.and_then(|holder| holder.token);
        assert_eq!(shown, Some(lease.grant().number.get()));
        assert_eq!(kind(others.release(next.name(), owner).await), Some(ErrorKind::Lost));
        assert_eq!(kind(others.try_acquire(NAME).await), Some(ErrorKind::Contended));
        lease.renew().await?;
    }
    // The next swap finds an entry that has been in another session.
    others.renew(&NAME.parse()?, lease.owner(), ttl(ENDLESS_MS)).await?;
    lease.renew().await?;
    assert!(lease.swap(&request()).await?);
    lease.release().await?;
    assert!(others.try_acquire(NAME).await?.token().get() > lease.grant().number.get());
    Ok(())
}

/// The waiter is another process's, or one in the same session. An entry behind it would outlast a dead process by its whole TTL.
pub async fn a_swap_lets_a_waiter_in_and_leaves_no_entry<S: Store>(site: Site<S>) -> Outcome {
    for (ttl_ms, is_near) in [(ENDLESS_MS, false), (6_000, true)] {
        let store = S::connect(&site.url("")).await?;
        let request = || Request::new(NAME.parse().unwrap(), ttl(ttl_ms)).with_wait(LONG);
        let mut lease = granted(&store, &request()).await?;
        let others = if is_near { Locker::new(store.clone()) } else { site.locks().await? };
        let waiter = Waiter::start(&others, ttl(ttl_ms));
        site.until_queued(2).await?;
        assert!(!lease.swap(&request()).await?);
        let (guard, _) = waiter.entered().await?;
        assert_eq!(site.queue(NAME)?.len(), 1);
        guard.release().await?;
    }
    Ok(())
}

pub async fn a_swap_ends_a_broken_hold_and_leaves_the_next_holder_alone<S: Store>(
    site: Site<S>,
) -> Outcome {
    let (store, others) = (S::connect(&site.url("")).await?, site.locks().await?);
    let (mut lease, next) = (granted(&store, &request()).await?, request());
    store.break_lock(next.name(), Break::AtExpiry).await?;
    if !lease.swap(&next).await? {
        lease = granted(&store, &next).await?;
    }
    lease.renew().await?;
    store.break_lock(next.name(), Break::Now).await?;
    let held = others.try_acquire(NAME).await?;
    assert_eq!(kind(lease.swap(&request()).await), Some(ErrorKind::Lost));
    assert_eq!(site.queue(NAME)?.len(), 1);
    Ok(held.release().await?)
}

/// The next task would otherwise get what the tasks before it have left of the TTL.
pub async fn a_swap_after_a_pause_starts_the_ttl_anew<S: Store>(site: Site<S>) -> Outcome {
    let (store, length) = (S::connect(&site.url("")).await?, ttl(30_000));
    let request = || Request::new(NAME.parse().unwrap(), length).with_wait(LONG);
    let mut lease = granted(&store, &request()).await?;
    clock::sleep(length.get() / 15).await;
    let asked = Instant::now();
    assert!(lease.swap(&request()).await?);
    assert!(lease.counted_from() + length.get() / 20 >= asked);
    Ok(lease.release().await?)
}

pub async fn a_swap_in_an_ended_session_is_lost_and_the_next_task_gets_another<S: Store>(
    site: Site<S>,
) -> Outcome {
    let store = S::connect(&site.url("")).await?;
    let (mut lease, next) = (granted(&store, &request()).await?, request());
    let (session, number) = (site.first(NAME)?.session, lease.grant().number);
    site.end_session(session)?;
    site.until_queued(0).await?;
    let swapped = kind(lease.swap(&next).await);
    assert!(matches!(swapped, Some(ErrorKind::Lost | ErrorKind::Indeterminate)), "{swapped:?}");
    let mut lease = after_unknown(&store, lease, &next).await?;
    assert!(lease.grant().number > number && site.first(NAME)?.session != session);
    Ok(lease.release().await?)
}

pub async fn a_swap_that_is_cut_leaves_one_entry<S: Store>(site: Site<S>) -> Outcome {
    let route = Route::start(&site)?;
    let store = S::connect(&route.url(&site)).await?;
    for direction in [Direction::ToClient, Direction::ToServer] {
        for bytes in [0, 20] {
            let (mut lease, next) = (granted(&store, &request()).await?, request());
            let number = lease.grant().number;
            route.each(|proxy| proxy.cut_after(direction, bytes))?;
            let swapped = lease.swap(&next).await;
            route.heal()?;
            if !matches!(swapped, Ok(true)) {
                lease = after_unknown(&store, lease, &next).await?;
            }
            assert!(lease.owner() == next.owner() && lease.grant().number > number);
            assert_eq!(site.queue(NAME)?.len(), 1);
            lease.release().await?;
            assert_eq!(site.queue(NAME)?.len(), 0);
        }
    }
    Ok(())
}

/// The swap is done, and its answer is held back until the caller has given up. Then the next request is cancelled, or never comes.
pub async fn the_entry_of_an_unanswered_swap_is_not_left_behind<S: Store>(
    site: Site<S>,
) -> Outcome {
    let route = Route::start(&site)?;
    let (store, others) = (S::connect(&route.url(&site)).await?, site.locks().await?);
    for asks in [true, false] {
        let (mut lease, next) = (granted(&store, &request()).await?, request());
        route.each(|proxy| proxy.hold(Direction::ToClient))?;
        let is_done = until("the swap", async || {
            let holder = others.holder(next.name()).await?;
            Ok(holder.is_some_and(|holder| holder.owner == next.owner().short()))
        });
        tokio::select! {
            biased;
            swapped = lease.swap(&next) => assert!(swapped.is_err()),
            done = is_done => done?,
        }
        route.heal()?;
        if asks {
            next.cancel_handle().cancel();
            after_unknown(&store, lease, &next).await?.release().await?;
        } else {
            until("an answer", async || {
                let given = store.give_back(next.name(), next.owner()).await;
                Ok(matches!(kind(given), None | Some(ErrorKind::Lost)))
            })
            .await?;
        }
        assert_eq!(site.queue(NAME)?.len(), 0);
    }
    Ok(())
}

pub async fn a_swap_that_arrives_after_the_next_release_does_nothing<S: Store>(
    site: Site<S>,
) -> Outcome {
    let slow = Proxy::start(site.ports()[0])?;
    let front = Proxy::start(slow.port())?;
    let store = S::connect(&site.url_at(&[front.port()], "")).await?;
    let (mut lease, next) = (granted(&store, &request()).await?, request());
    // The end of the connection comes later yet, so the request is carried out.
    slow.delay(Direction::ToServer, LATE)?;
    front.lead_to(site.ports()[0])?;
    let sent = slow.counts()?.to_server.arrived;
    assert_eq!(kind(lease.swap(&next).await), Some(ErrorKind::Indeterminate));
    after_unknown(&store, lease, &next).await?.release().await?;
    slow.await_counts(LONG, move |now| now.to_server.passed > sent + SWAP_BYTES)?;
    // The server may be about to answer.
    clock::sleep(millis(500)).await;
    assert_eq!(site.queue(NAME)?.len(), 0);
    Ok(())
}

/// On ZooKeeper, a move deletes the holder's node as a release does.
pub async fn the_next_waiter_stays_in_its_session_when_the_holder_moves<S: Store>(
    site: Site<S>,
) -> Outcome {
    let locks = site.locks().await?;
    let held = locks.acquire(NAME).ttl(ttl(ENDLESS_MS)).await?;
    let waiter = Waiter::start(&S::open(&site.url(S::READY_WAITERS)).await?, ttl(ENDLESS_MS));
    site.until_queued(2).await?;
    let session = site.queue(NAME)?[1].session;
    for _ in 0..5 {
        locks.renew(held.name(), held.owner(), ttl(ENDLESS_MS)).await?;
        assert_eq!(site.queue(NAME)?[1].session, session);
    }
    assert!(waiter.is_waiting(), "two at once");
    held.release().await?;
    let (guard, _) = waiter.entered().await?;
    assert!(guard.remaining() > millis(ENDLESS_MS / 2), "held in the session for waiters");
    Ok(guard.release().await?)
}

/// The waiter prepares its grant in the holder's session.
pub async fn a_waiter_does_not_keep_a_silent_holder_alive<S: Store>(site: Site<S>) -> Outcome {
    let (store, length) = (S::connect(&site.url(S::READY_WAITERS)).await?, ttl(7_000));
    let silent = granted(&store, &Request::new(NAME.parse()?, length)).await?;
    let (guard, _) = Waiter::start(&Locker::new(store), length).entered().await?;
    assert!(guard.token().get() > silent.grant().number.get());
    Ok(guard.release().await?)
}
