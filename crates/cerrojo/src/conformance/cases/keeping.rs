//! The keeper acquires, renews and releases, also when calls fail or the store is cut off.

use std::time::Duration;

use crate::{
    Deadline, ErrorKind, Guard, Instant, LeaseState, Locker, LostSignal, Token, Ttl, clock,
    conformance::{
        checks::{Failure, PATIENCE, Verdict, check, eventually, soon},
        faulty::{Call, Fault},
        harness::Harness,
        site::{GuardOf, Site, enter, job},
    },
    spi::{Backend, CALL_LIMIT},
};

/// Looks for a second holder until `end`.
async fn nobody_enters<B: Backend>(
    locker: &Locker<B>,
    signal: &LostSignal,
    end: Instant,
) -> Verdict {
    while Instant::now() < end {
        let answer = locker.try_acquire(job()?).await;
        let refused = answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Contended);
        check!(refused, "another client was answered {answer:?}");
        check!(signal.state() != LeaseState::Lost, "lost after {} renewals", signal.renewals());
        clock::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

async fn release<T: Token>(guard: Guard<T>) -> Verdict {
    check!(guard.state() != LeaseState::Lost, "it was lost");
    Ok(guard.release().await?)
}

pub(super) async fn a_lease_lives_20_ttls<H: Harness>(site: Site<H>) -> Verdict {
    let (holder, other) = (site.locker().await?, site.locker().await?);
    let ttl = site.short_ttl();
    let guard = holder.acquire(job()?).ttl(ttl).await?;
    nobody_enters(&other, &guard.signal(), Instant::now() + ttl.get() * 20).await?;
    check!(guard.renewals() >= 20, "only {} renewals", guard.renewals());
    release(guard).await
}

/// Lives for 4 TTLs although renewals fail in this way at times.
async fn lives_on<H: Harness>(site: &Site<H>, fault: Fault) -> Verdict {
    let ((holder, faults), other) = (site.faulty().await?, site.locker().await?);
    let ttl = site.short_ttl();
    let guard = holder.acquire(job()?).ttl(ttl).await?;
    for _ in 0..2 {
        let failed_after = faults.count(Call::Renew);
        faults.plan(Call::Renew, fault, 1);
        nobody_enters(&other, &guard.signal(), Instant::now() + ttl.get() * 2).await?;
        check!(
            faults.count(Call::Renew) > failed_after + 1,
            "a failed renewal was not tried again"
        );
    }
    eventually("held again", || guard.state() == LeaseState::Held).await?;
    release(guard).await
}

// Proves: short-outage
pub(super) async fn a_lease_lives_on_after_one_failed_renewal<H: Harness>(
    site: Site<H>,
) -> Verdict {
    lives_on(&site, Fault::Fails).await
}

pub(super) async fn a_lost_reply_of_a_renewal_is_no_loss<H: Harness>(site: Site<H>) -> Verdict {
    lives_on(&site, Fault::LosesReply).await
}

// Proves: short-outage
pub(super) async fn a_lease_is_at_risk_until_a_renewal_succeeds<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (holder, faults) = site.faulty().await?;
    let ttl = (site.short_ttl().get() * 4).try_into()?;
    faults.keep(Call::Renew, Fault::Fails);
    let guard = holder.acquire(job()?).ttl(ttl).await?;
    let until = guard.valid_until().ok_or_else(|| Failure::new("lost at once"))?;
    check!(guard.state() == LeaseState::Held, "the state is {:?}", guard.state());
    eventually("at risk", || guard.state() == LeaseState::AtRisk).await?;
    check!(guard.valid_until() == Some(until), "a failed renewal moved the validity");
    check!(guard.run(async { 7 }).await? == 7, "work is not done at risk");
    faults.heal();
    eventually("held again", || guard.state() == LeaseState::Held).await?;
    check!(guard.valid_until() > Some(until), "the renewal did not lengthen the validity");
    check!(guard.renewals() == 1, "{} renewals worked", guard.renewals());
    release(guard).await
}

// Proves: owner-only
pub(super) async fn release_says_released_and_frees<H: Harness>(site: Site<H>) -> Verdict {
    let (first, second) = (site.locker().await?, site.locker().await?);
    for _ in 0..3 {
        let guard = first.try_acquire(job()?).ttl(site.long_ttl()).await?;
        let signal = guard.signal();
        guard.release().await?;
        check!(signal.state() == LeaseState::Released, "the state is {:?}", signal.state());
        second.try_acquire(job()?).ttl(site.long_ttl()).await?.release().await?;
    }
    Ok(())
}

// Proves: owner-only
pub(super) async fn a_release_after_the_loss_says_so_and_frees_nobody_elses<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let ((first, faults), second) = (site.faulty().await?, site.locker().await?);
    faults.keep(Call::Renew, Fault::Hangs);
    let guard = first.acquire(job()?).ttl(site.short_ttl()).await?;
    let (next, _) = enter(&second, &job()?, site.long_ttl()).await?;
    let answer = guard.release().await;
    check!(answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Lost), "{answer:?}");
    // Closing waits for every call that the first locker makes after the loss.
    first.close(Deadline::after(PATIENCE)).await?;
    still_held(&site, next).await
}

async fn still_held<H: Harness>(site: &Site<H>, guard: GuardOf<H>) -> Verdict {
    let answer = site.locker().await?.try_acquire(job()?).await;
    let contended = answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Contended);
    check!(contended, "another client's release freed it: {answer:?}");
    guard.release().await?;
    Ok(())
}

// Proves: owner-only, unknown-outcome
pub(super) async fn a_lost_reply_of_a_release_says_unknown<H: Harness>(site: Site<H>) -> Verdict {
    let ((first, faults), second) = (site.faulty().await?, site.locker().await?);
    faults.plan(Call::Release, Fault::LosesReply, 1);
    let ttl = Ttl::default().min(site.long_ttl());
    let guard = first.acquire(job()?).ttl(ttl).await?;
    let answer = guard.release().await;
    let unknown = answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Indeterminate);
    check!(unknown, "{answer:?}");
    let (next, _) = enter(&second, &job()?, site.long_ttl()).await?;
    eventually("asked again", || faults.count(Call::Release) >= 2).await?;
    still_held(&site, next).await
}

pub(super) async fn a_failed_release_is_retried<H: Harness>(site: Site<H>) -> Verdict {
    let ((first, faults), second) = (site.faulty().await?, site.locker().await?);
    faults.plan(Call::Release, Fault::Fails, 2);
    let ttl = Ttl::default().min(site.long_ttl());
    let guard = first.acquire(job()?).ttl(ttl).await?;
    let end = guard.valid_until().ok_or_else(|| Failure::new("lost at once"))?;
    let answer = soon("an answer", guard.release()).await?;
    let unknown = answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Indeterminate);
    check!(unknown, "{answer:?}");
    let (next, _) = enter(&second, &job()?, site.long_ttl()).await?;
    check!(Instant::now() < end, "freed by the TTL alone");
    check!(faults.count(Call::Release) == 3, "released {} times", faults.count(Call::Release));
    next.release().await?;
    Ok(())
}

// Proves: loss-on-time
pub(super) async fn a_lease_is_lost_on_time_in_an_outage<H: Harness>(site: Site<H>) -> Verdict {
    let (holder, other) = (site.locker().await?, site.locker().await?);
    let guard = holder.acquire(job()?).ttl(site.short_ttl()).await?;
    let severed = site.sever()?;
    let until = guard.valid_until().ok_or_else(|| Failure::new("lost at once"))?;
    soon("lost", guard.lost()).await?;
    check!(Instant::now() >= until, "lost before the validity ended");
    let late = Instant::now().since(until);
    check!(
        late < site.short_ttl().get() + Duration::from_secs(3),
        "lost {late:?} after the validity ended"
    );
    drop(severed);
    let (next, entered) = enter(&other, &job()?, site.long_ttl()).await?;
    check!(entered >= until, "entered before the validity ended");
    check!(guard.state() == LeaseState::Lost, "the holder reads {:?}", guard.state());
    drop(guard);
    next.release().await?;
    Ok(())
}

// Proves: short-outage
pub(super) async fn a_lease_survives_a_short_outage<H: Harness>(site: Site<H>) -> Verdict {
    let locker = site.locker().await?;
    let ttl = site.short_ttl().get() * 4;
    let guard = locker.acquire(job()?).ttl(ttl.try_into()?).await?;
    let severed = site.sever()?;
    clock::sleep(ttl / 2).await;
    drop(severed);
    let renewals = guard.renewals();
    eventually("a renewal", || guard.renewals() > renewals || guard.state() == LeaseState::Lost)
        .await?;
    check!(guard.state() == LeaseState::Held, "the state is {:?}", guard.state());
    guard.release().await?;
    Ok(())
}

// Proves: time-limits
pub(super) async fn acquire_ends_at_its_deadline_while_severed<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let locker = site.locker().await?;
    let severed = site.sever()?;
    let deadline = Deadline::after(Duration::from_millis(300));
    let answer = soon("the end", locker.acquire(job()?).wait(deadline).into_future()).await?;
    let over = Instant::now().since(deadline.instant());
    let kind = answer.as_ref().err().map(crate::Error::kind);
    let expected = [ErrorKind::Unavailable, ErrorKind::Indeterminate, ErrorKind::Contended];
    check!(kind.is_some_and(|kind| expected.contains(&kind)), "{answer:?}");
    // One call to acquire, one to give back what it may have got.
    check!(over < CALL_LIMIT * 2 + Duration::from_secs(3), "ended {over:?} after the deadline");
    drop(severed);
    locker.acquire(job()?).wait(PATIENCE).await?.release().await?;
    Ok(())
}

pub(super) async fn acquire_survives_an_outage_within_its_deadline<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let locker = site.locker().await?;
    let severed = site.sever()?;
    let ttl = site.long_ttl();
    let waiter = tokio::spawn(async move { enter(&locker, &job()?, ttl).await });
    clock::sleep(Duration::from_millis(500)).await;
    check!(!waiter.is_finished(), "answered by a store that answers nobody");
    drop(severed);
    let (guard, _) = soon("the waiter", waiter).await???;
    guard.release().await?;
    Ok(())
}
