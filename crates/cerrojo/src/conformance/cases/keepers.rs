//! Several processes that know one owner id: what one of them was promised, no other takes away.

use std::time::Duration;

use super::{
    super::{
        faulty::{Call, Fault},
        harness::Harness,
        patience::{PATIENCE, eventually, soon},
        site::{Site, enter, granted, job},
        verdict::{Verdict, check},
    },
    owners::{renewed, token_of},
};
use crate::{
    BoundTo, Deadline, ErrorKind, LeaseState, Locker, clock,
    spi::{Backend, Lease, Request},
};

/// Nobody else gets in, and the lock has this token still.
pub(super) async fn is_taken<B: Backend>(locker: &Locker<B>, token: Option<u64>) -> Verdict {
    // A store on a busy machine may need to be asked again, for which a request that waits is.
    let answer = locker.acquire(job()?).wait(Duration::from_millis(500)).await;
    check!(answer.is_err(), "another client got in: {answer:?}");
    let shown = locker.holder(&job()?).await?.and_then(|holder| holder.token);
    check!(shown == token || shown.is_none(), "the token was {token:?}, and is {shown:?}");
    Ok(())
}

// Proves: detached-lease
pub(super) async fn a_shorter_renewal_takes_nothing_away<H: Harness>(site: Site<H>) -> Verdict {
    let (backend, another) = (site.backend().await?, site.backend().await?);
    let request = Request::new(job()?, site.short_ttl());
    let mut keeper = granted(&backend, &request).await?;
    // Longer than what the keeper renews by, and promised to the caller.
    another.renew(&job()?, request.owner(), site.long_ttl()).await?;
    renewed(&mut keeper).await?;
    another.renew(&job()?, request.owner(), site.short_ttl()).await?;
    clock::sleep(keeper.ttl().get() * 3 / 2).await;
    is_taken(&site.locker().await?, token_of(&keeper)).await?;
    another.release(&job()?, request.owner()).await?;
    site.locker().await?.try_acquire(job()?).await?.release().await?;
    Ok(())
}

// Proves: detached-lease
pub(super) async fn a_renewal_by_the_owner_id_leaves_the_lock_to_its_keeper<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (keeper, another) = (site.locker().await?, site.locker().await?);
    let kept = site.short_ttl().get() * 2;
    let guard = keeper.acquire(job()?).ttl(kept.try_into()?).await?;
    let token = keeper.holder(&job()?).await?.and_then(|holder| holder.token);
    for ttl in [(kept * 2).try_into()?, site.long_ttl()] {
        another.renew(&job()?, guard.owner(), ttl).await?;
        let renewals = guard.renewals();
        eventually("its keeper goes on", || guard.renewals() >= renewals + 3).await?;
        check!(guard.state() != LeaseState::Lost, "the keeper reads lost");
        is_taken(&another, token).await?;
    }
    guard.release().await?;
    // Long before what was promised last.
    let (guard, _) = enter(&another, &job()?, site.long_ttl()).await?;
    guard.release().await?;
    Ok(())
}

/// The first keeper stands still; another process renews in time by the owner id; the first one wakes.
// Proves: detached-lease
pub(super) async fn who_has_lost_gives_back_nothing_that_was_renewed_since<H: Harness>(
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
    // The same grant or a refusal, as the store can.
    let _again = backend.acquire(&request).await;
    is_taken(&another, token_of(&first)).await?;
    Ok(another.release(&job()?, first.owner()).await?)
}

// Proves: detached-lease
pub(super) async fn a_take_up_that_fails_changes_nothing<H: Harness>(site: Site<H>) -> Verdict {
    let (holder, closed) = (site.locker().await?, site.locker().await?);
    let guard = holder.acquire(job()?).ttl(site.long_ttl()).await?;
    let token = holder.holder(&job()?).await?.and_then(|holder| holder.token);
    closed.close(Deadline::after(Duration::ZERO)).await?;
    let answer = closed.resume(&job()?, guard.owner(), site.long_ttl()).await;
    check!(answer.is_err(), "a closed locker took it up");
    is_taken(&holder, token).await?;
    guard.release().await?;
    Ok(())
}

// Proves: loss-on-time, detached-lease
pub(super) async fn the_death_of_a_second_keeper_takes_nothing_from_the_first<H: Harness>(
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
