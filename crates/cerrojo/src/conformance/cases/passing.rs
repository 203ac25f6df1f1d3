//! Leases that the tasks of one locker pass to each other. A store that can neither pass nor swap keeps these promises too.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use tokio::task::JoinSet;

use super::{owners::token_of, tokens::Rising, waiting::until_they_wait};
use crate::{
    Break, ErrorKind, Locker, Ttl, clock,
    conformance::{
        Call, Capability, Fault,
        checks::{Failure, PATIENCE, Verdict, check},
        harness::Harness,
        site::{Site, enter, granted, job},
    },
    spi::{Inspect, Lease, Request},
};

async fn join(mut tasks: JoinSet<Verdict>) -> Verdict {
    while let Some(task) = tasks.join_next().await {
        task??;
    }
    Ok(())
}

// Proves: passing
pub(super) async fn passing_tasks_of_three_lockers_exclude_each_other_with_rising_tokens<
    H: Harness,
>(
    site: Site<H>,
) -> Verdict {
    let (is_held, tokens) = (Arc::new(AtomicBool::new(false)), Arc::new(Mutex::new(Vec::new())));
    let (mut tasks, ttl) = (JoinSet::new(), site.long_ttl());
    for _ in 0..3 {
        let (locker, faults) = site.faulty().await?;
        for task in 0..4 {
            let (locker, faults) = (locker.clone(), faults.clone());
            let (is_held, tokens) = (Arc::clone(&is_held), Arc::clone(&tokens));
            tasks.spawn(async move {
                for _ in 0..3 {
                    let guard = locker.acquire(job()?).ttl(ttl).passing().await?;
                    check!(!is_held.swap(true, Ordering::SeqCst), "two tasks hold the lock");
                    tokens.lock().unwrap_or_else(PoisonError::into_inner).push(faults.last_token());
                    tokio::task::yield_now().await;
                    is_held.store(false, Ordering::SeqCst);
                    // The other tasks drop their guards.
                    if task % 2 == 0 {
                        guard.release().await?;
                    }
                }
                Ok(())
            });
        }
    }
    join(tasks).await?;
    let (tokens, mut rising) =
        (tokens.lock().unwrap_or_else(PoisonError::into_inner).clone(), Rising::default());
    if site.can().has(Capability::Fenced) {
        tokens.into_iter().try_for_each(|token| rising.next(token))?;
    }
    Ok(())
}

// Proves: passing
pub(super) async fn passing_leaves_nothing_when_waiters_give_up_at_any_time<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (locker, other, ttl) = (site.locker().await?, site.locker().await?, site.long_ttl());
    for round in 0..6 {
        let guard = locker.acquire(job()?).ttl(ttl).wait(PATIENCE).passing().await?;
        let mut tasks = JoinSet::new();
        for task in 0..6 {
            let (locker, limit) = (locker.clone(), Duration::from_micros(700 * (round + task)));
            tasks.spawn(async move {
                let request = locker.acquire(job()?).ttl(ttl).passing();
                // Half of the tasks have a deadline, and the others are dropped.
                let answer = match task % 2 {
                    0 => Some(request.wait(limit).await),
                    _ => clock::within(limit, request.into_future()).await.ok(),
                };
                let error = answer.and_then(Result::err);
                let error = error.filter(|error| error.kind() != ErrorKind::Contended);
                error.map_or(Ok(()), |error| Err(Failure::from(error)))
            });
        }
        clock::sleep(Duration::from_millis(1)).await;
        guard.release().await?;
        join(tasks).await?;
    }
    enter(&other, &job()?, ttl).await.map(drop)
}

// Proves: passing
pub(super) async fn passing_goes_on_after_releases_that_fail<H: Harness>(site: Site<H>) -> Verdict {
    let ((locker, faults), ttl) = (site.faulty().await?, site.long_ttl());
    for fault in [Fault::Fails, Fault::LosesReply] {
        let request = || Ok::<_, Failure>(locker.acquire(job()?).ttl(ttl).wait(PATIENCE).passing());
        let (first, second) = (request()?.await?, request()?.into_future());
        faults.plan(Call::Release, fault, 1);
        // The second request comes after the grant, so the store is asked.
        let (second, released) = tokio::join!(biased; second, first.release());
        let kind = released.err().map(|error| error.kind());
        check!(kind == Some(ErrorKind::Indeterminate), "a release that {fault:?} gave {kind:?}");
        second?.release().await?;
    }
    Ok(())
}

// Proves: passing
pub(super) async fn passing_overtakes_no_waiter_of_another_locker<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (ours, theirs, ttl) = (site.locker().await?, site.locker().await?, site.long_ttl());
    let order = Mutex::new(Vec::new());
    let take_turn = async |locker: &Locker<H::Backend>, who: &'static str| {
        let request = locker.acquire(job()?).ttl(ttl).wait(PATIENCE).passing();
        let note = async |_: &_| order.lock().unwrap_or_else(PoisonError::into_inner).push(who);
        Ok::<_, Failure>(request.with(note).await?)
    };
    let guard = ours.acquire(job()?).ttl(ttl).passing().await?;
    let later = async {
        until_they_wait(&site, &ours, 1).await?;
        let turns = join_all([(); 3].map(|()| take_turn(&ours, "later")));
        let (turns, released) = tokio::join!(biased; turns, guard.release());
        turns.into_iter().try_for_each(|turn| turn)?;
        Ok(released?)
    };
    tokio::try_join!(take_turn(&theirs, "earlier"), later)?;
    let order = order.into_inner().unwrap_or_else(PoisonError::into_inner);
    check!(order == ["earlier", "later", "later", "later"], "{order:?}");
    Ok(())
}

fn with_successors(ttl: Ttl) -> Result<Request, Failure> {
    Ok(Request::new(job()?, ttl).with_wait(PATIENCE).with_successors(5))
}

// Proves: passing
pub(super) async fn passed_tokens_are_below_those_of_every_later_grant<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (backend, mut tokens) = (site.backend().await?, Rising::default());
    for round in 0..4 {
        let mut lease = granted(&backend, &with_successors(site.long_ttl())?).await?;
        tokens.next(token_of(&lease))?;
        for passes in 1.. {
            if !lease.pass() {
                break;
            }
            check!(passes <= 5, "a lease with 5 successors was passed {passes} times");
            let token = token_of(&lease);
            tokens.next(token)?;
            lease.renew().await?;
            check!(token_of(&lease) == token, "a renewal has changed the token {token:?}");
        }
        match round % 2 {
            0 => lease.release_private().await?,
            _ => drop(backend.break_lock(&job()?, Break::Now).await?),
        }
    }
    let last =
        granted(&backend, &Request::new(job()?, site.long_ttl()).with_wait(PATIENCE)).await?;
    tokens.next(token_of(&last))
}

// Proves: passing
pub(super) async fn a_swap_ends_the_old_lease_and_leads_to_one_new_grant<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (backend, other) = (site.backend().await?, site.locker().await?);
    let mut lease = granted(&backend, &with_successors(site.long_ttl())?).await?;
    for _ in 0..3 {
        let (before, next) = (token_of(&lease), with_successors(site.long_ttl())?);
        if !lease.swap(&next).await? {
            lease = granted(&backend, &next).await?;
        }
        let token = token_of(&lease);
        check!(token > before || before.is_none(), "{token:?} after {before:?}");
        lease.renew().await?;
        let holders = other.holders(&job()?).await?;
        let owners = Vec::from_iter(holders.into_iter().map(|holder| holder.owner));
        check!(owners == [lease.owner().short()], "the holders are {owners:?}");
    }
    lease.release_private().await?;
    enter(&other, &job()?, site.long_ttl()).await.map(drop)
}
