//! Leases that several processes know by their owner id. A lease can be detached, resumed and renewed elsewhere, and a lock server
//! may get its client's request twice. No process takes away the time that the store has promised to another.

use std::time::Duration;

use tokio::task::JoinSet;

use super::owners::{renewed, token_of};
use crate::{
    BoundTo, Break, Deadline, ErrorKind, LeaseState, Locker, OwnerId, OwnerOrigin, Result, Ttl,
    Wait, clock,
    conformance::{
        checks::{Failure, PATIENCE, Verdict, check, eventually, soon},
        faulty::{Call, Fault},
        harness::Harness,
        site::{Site, enter, granted, job},
    },
    spi::{Backend, CancelHandle, Inspect, Lease, Request},
};

fn says_lost<T>(answer: &Result<T>) -> bool {
    answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Lost)
}

// Proves: detached-lease
pub(super) async fn a_detached_lease_lasts_for_its_ttl_and_no_longer<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let ((first, faults), second) = (site.faulty().await?, site.locker().await?);
    let guard = first.acquire(job()?).ttl(site.short_ttl()).await?;
    let until = guard.valid_until();
    guard.detach().await?;
    let (next, entered) = enter(&second, &job()?, site.long_ttl()).await?;
    check!(until.is_some_and(|until| entered >= until), "entered before the TTL ended");
    check!(faults.count(Call::Release) == 0, "a detached lease was released");
    next.release().await?;
    Ok(())
}

/// A store may hand a lock to a waiter for a short provisional time. A detached lease must still have its whole TTL.
pub(super) async fn a_lease_detached_after_a_wait_lasts_for_its_whole_ttl<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (holder, waiter) = (site.locker().await?, site.locker().await?);
    // Dropping the site removes the store, so the site must not move into the waiter's task.
    let ttl = site.long_ttl();
    let held = holder.acquire(job()?).ttl(ttl).await?;
    let waiting = tokio::spawn(async move {
        let guard = waiter.acquire(job()?).ttl(ttl).wait(PATIENCE).await?;
        guard.detach().await
    });
    clock::sleep(Duration::from_millis(300)).await;
    held.release().await?;
    waiting.await??;
    clock::sleep(Duration::from_secs(3)).await;
    let answer = holder.try_acquire(job()?).await;
    check!(answer.is_err(), "free again after 3 s of a long TTL");
    Ok(())
}

// Proves: detached-lease
pub(super) async fn a_detached_lease_is_resumed_anywhere_by_its_owner<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (first, second) = (site.locker().await?, site.locker().await?);
    let guard = first.acquire(job()?).ttl(site.long_ttl()).await?;
    let owner = guard.owner();
    guard.detach().await?;
    let ttl = (site.short_ttl().get() * 3).try_into()?;
    let guard = second.resume(&job()?, owner, ttl).await?;
    check!(guard.owner() == owner, "resumed by another client");
    eventually("it is renewed", || guard.renewals() >= 3).await?;
    check!(guard.state() != LeaseState::Lost, "not kept");
    guard.release().await?;
    first.try_acquire(job()?).await?.release().await?;
    Ok(())
}

pub(super) async fn resume_finds_the_same_token<H: Harness>(site: Site<H>) -> Verdict {
    let (backend, another) = (site.backend().await?, site.backend().await?);
    let request = Request::new(job()?, site.long_ttl());
    let lease = granted(&backend, &request).await?;
    let mut resumed = another.resume(&job()?, request.owner(), site.long_ttl()).await?;
    check!(token_of(&resumed) == token_of(&lease), "another token");
    check!(resumed.counted_from() >= lease.counted_from(), "the TTL was not set anew");
    resumed.release().await?;
    Ok(())
}

// Proves: detached-lease
pub(super) async fn resume_never_recreates_and_never_takes_anothers<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let backend = site.backend().await?;
    let owner = OwnerId::random();
    let answer = backend.resume(&job()?, owner, site.long_ttl()).await;
    check!(says_lost(&answer), "resumed what never was: {answer:?}");
    check!(backend.holder(&job()?).await?.is_none(), "resume made a holder");
    let mut lease = granted(&backend, &Request::new(job()?, site.long_ttl())).await?;
    let answer = backend.resume(&job()?, owner, site.long_ttl()).await;
    check!(says_lost(&answer), "resumed another's: {answer:?}");
    let held_by = lease.owner();
    lease.release().await?;
    let answer = backend.resume(&job()?, held_by, site.long_ttl()).await;
    check!(says_lost(&answer), "resumed what was released: {answer:?}");
    Ok(())
}

// Proves: detached-lease
pub(super) async fn a_detached_lease_is_released_by_its_owner_only<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (first, second) = (site.locker().await?, site.locker().await?);
    let guard = first.acquire(job()?).ttl(site.long_ttl()).await?;
    let owner = guard.owner();
    guard.detach().await?;
    let answer = second.release(&job()?, OwnerId::random()).await;
    check!(says_lost(&answer), "a stranger released: {answer:?}");
    second.release(&job()?, owner).await?;
    let answer = second.release(&job()?, owner).await;
    check!(says_lost(&answer), "released twice: {answer:?}");
    first.try_acquire(job()?).await?.release().await?;
    Ok(())
}

pub(super) async fn detaching_a_lost_lease_reports_the_loss<H: Harness>(site: Site<H>) -> Verdict {
    let (locks, faults) = site.faulty().await?;
    faults.keep(Call::Renew, Fault::Hangs);
    let guard = locks.acquire(job()?).ttl(site.short_ttl()).await?;
    guard.lost().await;
    let answer = guard.detach().await;
    check!(says_lost(&answer), "{answer:?}");
    Ok(())
}

/// Nobody else gets in, and the lock has this token still.
pub(super) async fn is_taken<B: Backend>(locker: &Locker<B>, token: Option<u64>) -> Verdict {
    // The request waits, so that it is retried if a busy machine does not answer in time.
    let answer = locker.acquire(job()?).wait(Duration::from_millis(500)).await;
    check!(answer.is_err(), "another client got in: {answer:?}");
    let shown = locker.holder(&job()?).await?.and_then(|holder| holder.token);
    check!(shown == token || shown.is_none(), "the token was {token:?}, and is {shown:?}");
    Ok(())
}

// Proves: detached-lease
pub(super) async fn a_renewal_never_shortens_a_lease<H: Harness>(site: Site<H>) -> Verdict {
    let (backend, another) = (site.backend().await?, site.backend().await?);
    let request = Request::new(job()?, site.short_ttl());
    let mut holder = granted(&backend, &request).await?;
    // This promises another process more time than the holder's own renewals ask for.
    another.renew(&job()?, request.owner(), site.long_ttl()).await?;
    renewed(&mut holder).await?;
    another.renew(&job()?, request.owner(), site.short_ttl()).await?;
    clock::sleep(holder.ttl().get() * 3 / 2).await;
    is_taken(&site.locker().await?, token_of(&holder)).await?;
    another.release(&job()?, request.owner()).await?;
    site.locker().await?.try_acquire(job()?).await?.release().await?;
    Ok(())
}

// Proves: detached-lease
pub(super) async fn a_renewal_by_the_owner_id_leaves_the_lock_to_its_holder<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (holder, another) = (site.locker().await?, site.locker().await?);
    let kept = site.short_ttl().get() * 2;
    let guard = holder.acquire(job()?).ttl(kept.try_into()?).await?;
    let token = holder.holder(&job()?).await?.and_then(|holder| holder.token);
    for ttl in [(kept * 2).try_into()?, site.long_ttl()] {
        another.renew(&job()?, guard.owner(), ttl).await?;
        let renewals = guard.renewals();
        eventually("its holder goes on", || guard.renewals() >= renewals + 3).await?;
        check!(guard.state() != LeaseState::Lost, "the holder reads lost");
        is_taken(&another, token).await?;
    }
    guard.release().await?;
    // The release frees the lock long before the last renewal would end.
    let (guard, _) = enter(&another, &job()?, site.long_ttl()).await?;
    guard.release().await?;
    Ok(())
}

/// The holder's renewals hang, another process renews in time by the owner id, and then the holder ends its guard.
// Proves: detached-lease
pub(super) async fn a_lost_guard_does_not_release_a_lease_renewed_elsewhere<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let second = site.locker().await?;
    for (released, has_seen_it) in [(false, false), (true, false), (false, true), (true, true)] {
        let (first, faults) = site.faulty().await?;
        if !has_seen_it {
            faults.keep(Call::Renew, Fault::Hangs);
        }
        let guard = first.acquire(job()?).ttl(site.short_ttl()).await?;
        let owner = guard.owner();
        second.renew(&job()?, owner, site.long_ttl()).await?;
        if has_seen_it {
            // Its own renewals have told it of an end that was promised to another client.
            let renewals = guard.renewals();
            eventually("renewed", || guard.renewals() >= renewals + 2).await?;
            faults.keep(Call::Renew, Fault::Hangs);
        }
        let token = second.holder(&job()?).await?.and_then(|holder| holder.token);
        soon("lost", guard.lost()).await?;
        if released {
            let answer = guard.release().await;
            check!(answer.is_err_and(|error| error.kind() == ErrorKind::Lost), "released");
        } else {
            drop(guard);
        }
        first.close(Deadline::after(PATIENCE)).await?;
        is_taken(&second, token).await?;
        second.release(&job()?, owner).await?;
    }
    Ok(())
}

// Proves: detached-lease
pub(super) async fn an_acquire_after_a_renewal_by_the_owner_id_frees_nothing<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (backend, another) = (site.backend().await?, site.locker().await?);
    let request = Request::new(job()?, site.long_ttl());
    let first = granted(&backend, &request).await?;
    another.renew(&job()?, first.owner(), site.long_ttl()).await?;
    // The store may answer with the first grant or with a refusal.
    let _again = backend.acquire(&request).await;
    is_taken(&another, token_of(&first)).await?;
    Ok(another.release(&job()?, first.owner()).await?)
}

// Proves: detached-lease
pub(super) async fn a_failed_resume_changes_nothing<H: Harness>(site: Site<H>) -> Verdict {
    let (holder, closed) = (site.locker().await?, site.locker().await?);
    let guard = holder.acquire(job()?).ttl(site.long_ttl()).await?;
    let token = holder.holder(&job()?).await?.and_then(|holder| holder.token);
    closed.close(Deadline::after(Duration::ZERO)).await?;
    let answer = closed.resume(&job()?, guard.owner(), site.long_ttl()).await;
    check!(answer.is_err(), "a closed locker resumed it");
    is_taken(&holder, token).await?;
    guard.release().await?;
    Ok(())
}

// Proves: loss-on-time, detached-lease
pub(super) async fn a_lease_survives_the_death_of_a_process_that_resumed_it<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (first, another) = (site.locker().await?, site.locker().await?);
    for (bound_to, detaches) in
        [(BoundTo::ThisProcess, false), (BoundTo::Nothing, false), (BoundTo::ThisProcess, true)]
    {
        let mut second = site.child().await?;
        let guard = first.acquire(job()?).ttl(site.long_ttl()).bound_to(bound_to).await?;
        let token = first.holder(&job()?).await?.and_then(|holder| holder.token);
        let owner = guard.owner();
        second.resume(owner, site.long_ttl()).await?;
        let mut guard = Some(guard);
        if let Some(guard) = guard.take_if(|_| detaches) {
            guard.detach().await?;
        }
        second.kill()?;
        is_taken(&another, token).await?;
        another.release(&job()?, owner).await?;
    }
    Ok(())
}

/// A lock server gets the request again, after the lease was detached from the session that acquired it.
// Proves: unknown-outcome
pub(super) async fn a_retry_for_another_process_finds_its_grant_anywhere<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (first, second) = (site.locker().await?, site.locker().await?);
    let request = Request::new(job()?, site.long_ttl());
    let granted =
        first.acquire_for(request.clone().with_wait(PATIENCE), OwnerOrigin::Named).await?;
    let (owner, token) = (granted.owner(), granted.token());
    granted.detach().await?;
    for (locker, wait) in
        [&first, &second].into_iter().flat_map(|it| [(it, Wait::No), (it, PATIENCE.into())])
    {
        let retry = request.clone().with_owner(owner).with_wait(wait);
        let again = match locker.acquire_for(retry, OwnerOrigin::Named).await {
            // A busy machine may not answer one attempt in time.
            Err(error)
                if wait == Wait::No
                    && matches!(
                        error.kind(),
                        ErrorKind::Indeterminate | ErrorKind::Unavailable
                    ) =>
            {
                continue;
            }
            again => again?,
        };
        check!((again.owner(), again.token()) == (owner, token), "{token:?} became {again:?}");
        again.detach().await?;
    }
    is_taken(&second, token).await?;
    Ok(second.release(&job()?, owner).await?)
}

/// Two lock servers wait for one client, whose first connection was cut.
// Proves: unknown-outcome
pub(super) async fn a_retry_keeps_its_grant_when_the_first_request_leaves<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (holder, owner) = (site.locker().await?, OwnerId::random());
    let guard = holder.acquire(job()?).ttl(site.long_ttl()).wait(PATIENCE).await?;
    let (mut asked, mut cancels) = (JoinSet::new(), Vec::new());
    for _ in 0..2 {
        let request =
            Request::new(job()?, site.long_ttl()).with_owner(owner).with_wait(Wait::Forever);
        let (locker, faults) = site.faulty().await?;
        cancels.push(request.cancel_handle());
        asked.spawn(async move {
            let lease = locker.acquire_for(request, OwnerOrigin::Named).await?;
            let granted = (lease.owner(), lease.token());
            lease.detach().await.map(|()| granted)
        });
        eventually("it asks", || faults.count(Call::Acquire) > 0).await?;
        // A store that has one entry for an owner does not show that the second request has arrived.
        clock::sleep(Duration::from_millis(200)).await;
    }
    guard.release().await?;
    let first = soon("one is granted", asked.join_next()).await?;
    let (owner, token) = first.ok_or_else(|| Failure::new("nobody asked"))???;
    cancels.iter().for_each(CancelHandle::cancel);
    soon("the other ends", asked.join_next()).await?;
    is_taken(&holder, token).await?;
    Ok(holder.release(&job()?, owner).await?)
}

// Proves: breaking
pub(super) async fn a_retry_for_a_broken_lease_is_refused_and_frees_nothing<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let locker = site.locker().await?;
    let request = Request::new(job()?, site.long_ttl()).with_wait(PATIENCE);
    let granted = locker.acquire_for(request.clone(), OwnerOrigin::Named).await?;
    let (retry, token) = (request.with_owner(granted.owner()), granted.token());
    locker.break_lock(&job()?, Break::AtExpiry).await?;
    let again = locker.acquire_for(retry, OwnerOrigin::Named).await;
    check!(again.is_err(), "a broken lease was granted again");
    is_taken(&locker, token).await?;
    Ok(granted.release().await?)
}

/// The lease is still in the session in which the retry would ask.
// Proves: unknown-outcome
pub(super) async fn a_retry_while_severed_frees_nothing<H: Harness>(site: Site<H>) -> Verdict {
    let (locker, another) = (site.locker().await?, site.locker().await?);
    let request = Request::new(job()?, site.long_ttl());
    let granted =
        locker.acquire_for(request.clone().with_wait(PATIENCE), OwnerOrigin::Named).await?;
    let severed = site.sever()?;
    let again = locker.acquire_for(request.with_owner(granted.owner()), OwnerOrigin::Named).await;
    drop(severed);
    is_taken(&another, granted.token()).await?;
    drop((again, granted));
    Ok(())
}

pub(super) async fn each_client_gets_the_ttl_that_it_asked_for<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (locker, mut leases) = (site.locker().await?, Vec::new());
    // More TTLs than a store with sessions shares. The shortest come last.
    for secs in (10..30).rev() {
        let ttl = Ttl::secs(secs)?.min(site.can().ttl_max).max(site.can().ttl_min);
        let request = Request::new(format!("job/{secs}").parse()?, ttl).with_wait(PATIENCE);
        let lease = locker.acquire_for(request, OwnerOrigin::New).await?;
        check!(lease.ttl() == ttl, "asked for {ttl:?}, granted {:?}", lease.ttl());
        leases.push(lease);
    }
    Ok(())
}
