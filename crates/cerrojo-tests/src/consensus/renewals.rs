//! Locks that are renewed by their owner id while somebody keeps them.

use cerrojo::{
    Deadline, ErrorKind, FencedGuard, Instant, LeaseState, LockName, Locker, OwnerId, clock,
    conformance::{Call, Fault, Faulty},
    spi::{Acquired, Backend, Lease, Request},
};
use cerrojo_testbed::{Direction, Proxy};

use super::{
    site::{ENDLESS_MS, Route, Site},
    store::{Fenced, Store},
};
use crate::{
    checks::{check_error, goes_on, is_lost},
    kind,
    test::Outcome,
    time::{LONG, millis, soon, ttl, until},
    waiter::{NAME, Waiter},
};

/// The holder's TTL.
const KEPT_MS: u64 = 5_000;
const LONGER_MS: u64 = 7_000;
const SHORTER_MS: u64 = 2_000;

/// Renews the guard's lock by its owner id, and checks that the token stays.
async fn renewed(locks: &Locker<impl Fenced>, guard: &FencedGuard, ttl_ms: u64) -> Outcome {
    let name: LockName = NAME.parse()?;
    let renewed = locks.renew(&name, guard.owner(), ttl(ttl_ms)).await?;
    assert_eq!(renewed.token(), guard.token());
    Ok(())
}

pub async fn whoever_keeps_a_lock_goes_on_though_others_renew_it<S: Store>(
    site: Site<S>,
) -> Outcome {
    let (locks, others) = (site.locks().await?, site.locks().await?);
    let guard = locks.acquire(NAME).ttl(ttl(KEPT_MS)).await?;
    let waiter = Waiter::start(&others, ttl(ENDLESS_MS));
    site.until_queued(2).await?;
    for (ttl_ms, renewals) in [(LONGER_MS, 5), (SHORTER_MS, 2)] {
        renewed(&others, &guard, ttl_ms).await?;
        let enough = guard.renewals() + renewals;
        until("it goes on", async || {
            assert_ne!(guard.state(), LeaseState::Lost);
            Ok(guard.renewals() >= enough)
        })
        .await?;
        assert!(waiter.is_waiting(), "two at once");
    }
    assert_eq!(guard.state(), LeaseState::Held);
    guard.release().await?;
    waiter.entered_after(Instant::now()).await?.0.release().await?;
    site.until_queued(0).await
}

pub async fn a_release_finds_a_lock_that_has_outlived_its_first_session<S: Store>(
    site: Site<S>,
) -> Outcome {
    let (store, others) = (S::connect(&site.url("")).await?, site.locks().await?);
    let request = Request::new(NAME.parse()?, ttl(ENDLESS_MS / 2));
    let Acquired::Granted(mut lease) = store.acquire(&request).await? else {
        return Err("a free lock was refused".into());
    };
    let first = site.first(NAME)?.session;
    others.renew(request.name(), lease.owner(), ttl(ENDLESS_MS)).await?;
    site.end_session(first)?;
    soon("the end of the session", lease.ended()).await?;
    assert_eq!(site.queue(NAME)?.len(), 1);
    lease.release().await?;
    site.until_queued(0).await
}

/// The lock moves into a long session, whose last heartbeat can be older than the whole short TTL.
pub async fn a_short_resume_of_a_long_lease_counts_from_its_own_request<S: Store>(
    site: Site<S>,
) -> Outcome {
    let (store, others) = (S::connect(&site.url("")).await?, site.locks().await?);
    let kept = others.acquire(NAME).ttl(ttl(ENDLESS_MS)).await?;
    let _in_the_long_session =
        store.acquire(&Request::new("other".parse()?, ttl(ENDLESS_MS))).await?;
    let asked = Instant::now();
    let mut lease = store.resume(kept.name(), kept.owner(), ttl(SHORTER_MS)).await?;
    assert!(lease.ttl() < ttl(ENDLESS_MS));
    assert!(lease.counted_from() >= asked, "{:?} too early", asked.since(lease.counted_from()));
    Ok(lease.release().await?)
}

pub async fn what_was_promised_stands_though_whoever_keeps_the_lock_is_cut_off<S: Store>(
    site: Site<S>,
) -> Outcome {
    let (route, others) = (Route::start(&site)?, site.locks().await?);
    let guard = S::open(&route.url(&site)).await?.acquire(NAME).ttl(ttl(KEPT_MS)).await?;
    let waiter = Waiter::start(&others, ttl(ENDLESS_MS));
    site.until_queued(2).await?;
    let promised = ttl(LONGER_MS).get();
    let begun = Instant::now();
    renewed(&others, &guard, LONGER_MS).await?;
    goes_on(&guard).await?;
    route.hold()?;
    is_lost(&guard).await?;
    let (next, late) = waiter.entered_after(begun).await?;
    assert!(late >= promised, "free after {late:?}, not {promised:?}");
    Ok(next.release().await?)
}

/// The holder's renewal takes the entry back, but no answer counts. So it loses a lease that it was the last to change.
// Proves: detached-lease
pub async fn a_lost_guard_keeps_a_promise_that_its_own_renewal_has_hidden<S: Store>(
    site: Site<S>,
) -> Outcome {
    let (store, faults) = Faulty::new(S::connect(&site.url("")).await?);
    let (locks, others) = (Locker::new(store), site.locks().await?);
    let guard = locks.acquire(NAME).ttl(ttl(LONGER_MS)).await?;
    faults.keep(Call::Renew, Fault::LosesReply);
    until("a renewal fails", async || Ok(guard.state() != LeaseState::Held)).await?;
    let promised = others.renew(guard.name(), guard.owner(), ttl(LONGER_MS)).await?.valid_until();
    is_lost(&guard).await?;
    drop(guard);
    let next = others.acquire(NAME).wait(LONG).await?;
    assert!(Instant::now() >= promised, "entered {:?} too soon", promised.remaining());
    Ok(next.release().await?)
}

/// Its program may end at once, and the session would then keep the lock for another TTL.
pub async fn a_lost_guard_releases_a_lock_that_nobody_else_has_renewed<S: Store>(
    site: Site<S>,
) -> Outcome {
    let (store, faults) = Faulty::new(S::connect(&site.url("")).await?);
    let locks = Locker::new(store);
    let guard = locks.acquire(NAME).ttl(ttl(KEPT_MS)).await?;
    let owner = guard.owner();
    faults.keep(Call::Renew, Fault::LosesReply);
    is_lost(&guard).await?;
    drop(guard);
    locks.close(Deadline::after(LONG)).await?;
    assert!(faults.calls().contains(&(Call::Release, owner)));
    assert!(site.queue(NAME)?.is_empty());
    Ok(())
}

/// A keeper also finds a move that it does not know in its own session, if the answer to its own move was lost.
// Proves: detached-lease
pub async fn a_lease_that_was_renewed_within_its_session_is_not_abandoned<S: Store>(
    site: Site<S>,
) -> Outcome {
    let store = S::connect(&site.url("")).await?;
    let request = Request::new(NAME.parse()?, ttl(ENDLESS_MS));
    let Acquired::Granted(mut first) = store.acquire(&request).await? else {
        return Err("a free lock was refused".into());
    };
    let mut second = store.resume(request.name(), request.owner(), request.ttl()).await?;
    first.renew().await?;
    second.renew().await?;
    assert_eq!(kind(first.abandon().await), Some(ErrorKind::Lost));
    Ok(second.release().await?)
}

/// A lock server finds a lease in this way when a request is repeated. A second move could undo another server's move.
pub async fn a_lease_that_is_found_stays_in_a_session_of_its_own<S: Store>(
    site: Site<S>,
) -> Outcome {
    let (locks, others) = (site.locks().await?, site.locks().await?);
    let name: LockName = NAME.parse()?;
    let found = async || {
        let guard = others.try_acquire(NAME).ttl(ttl(KEPT_MS)).await?;
        let owner = guard.owner();
        guard.detach().await?;
        let lease = locks.resume_for(&name, owner, ttl(KEPT_MS)).await?;
        assert!(!lease.is_in_session());
        Ok::<_, cerrojo::Error>((owner, lease))
    };
    found().await?.1.release().await?;
    found().await?.1.release_unchanged().await?;
    let (owner, lease) = found().await?;
    others.renew(&name, owner, ttl(KEPT_MS)).await?;
    assert_eq!(kind(lease.release_unchanged().await), Some(ErrorKind::Lost));
    others.release(&name, owner).await?;

    for is_taken_over in [false, true] {
        let (owner, lease) = found().await?;
        if is_taken_over {
            others.renew(&name, owner, ttl(KEPT_MS)).await?;
        }
        let guard = lease.keep_until_taken_over();
        until("it is kept for longer than its TTL", async || Ok(guard.renewals() > 3)).await?;
        assert_eq!(kind(guard.release().await), is_taken_over.then_some(ErrorKind::Lost));
        assert_eq!(others.release(&name, owner).await.is_ok(), is_taken_over);
    }
    site.until_queued(0).await
}

/// Each renewal ends the session that the resume has just seen.
pub async fn a_resume_that_renewals_keep_overtaking_says_so<S: Store>(site: Site<S>) -> Outcome {
    overtaken(site, async |near, name, owner| near.renew(name, owner, ttl(ENDLESS_MS)).await).await
}

pub async fn a_resume_that_resumes_keep_overtaking_says_so<S: Store>(site: Site<S>) -> Outcome {
    overtaken(site, async |near, name, owner| near.resume(name, owner, ttl(ENDLESS_MS)).await).await
}

/// A client far from the store resumes the lease, and a near one moves it again and again.
async fn overtaken<S: Store, T>(
    site: Site<S>,
    move_it: impl AsyncFn(&S::Backend, &LockName, OwnerId) -> T,
) -> Outcome {
    let (near, proxy) = (S::connect(&site.url("")).await?, Proxy::start(site.ports()[0])?);
    let far = S::connect(&site.url_at(&[proxy.port()], "call_limit_ms=4000")).await?;
    let guard = site.locks().await?.acquire(NAME).ttl(ttl(ENDLESS_MS)).await?;
    let (name, owner) = (guard.name().clone(), guard.owner());
    guard.detach().await?;
    proxy.delay(Direction::ToServer, millis(150))?;
    let moving = async {
        loop {
            drop(move_it(&near, &name, owner).await);
            clock::sleep(millis(20)).await;
        }
    };
    // On a busy machine a resume may succeed, or time out.
    let resuming = async {
        loop {
            match far.resume(&name, owner, ttl(ENDLESS_MS)).await {
                Err(error) if error.kind() != ErrorKind::Indeterminate => return error,
                _ => {}
            }
        }
    };
    let error = tokio::select! {
        error = soon("a resume that fails", resuming) => error?,
        () = moving => unreachable!(),
    };
    check_error(&error, &[ErrorKind::Unavailable], &["keeps being moved", "renew or resume"])
}
