//! What other clients can see and do: refusals, listings, breaking a lock, and pruning.

use std::time::Duration;

use crate::{
    Break, Error, ErrorKind, HolderInfo, Identity, LeaseState, LockName, Locker, Options, Share,
    clock,
    conformance::{
        checks::{Failure, PATIENCE, Verdict, check, soon},
        harness::Harness,
        site::{Site, enter, granted, job},
    },
    spi::{Acquired, Backend, Inspect, Lease, Request},
};

fn named_holder(error: &Error) -> Result<HolderInfo, Failure> {
    error.holder().cloned().ok_or_else(|| Failure::new(format!("{error} names no holder")))
}

async fn refused<B: Backend>(locker: &Locker<B>) -> Result<HolderInfo, Failure> {
    match locker.try_acquire(job()?).await {
        Err(error) => named_holder(&error),
        Ok(_) => Err(Failure::new("two hold it")),
    }
}

// Proves: time-limits
pub(super) async fn a_refused_try_says_who_holds_it<H: Harness>(site: Site<H>) -> Verdict {
    let mut options = Options::default();
    options.identity.label = Some("first".to_owned());
    let (host, first) =
        (options.identity.host.clone(), Locker::with_options(site.backend().await?, options));
    let guard = first.acquire(job()?).await?;
    let holder = refused(&site.locker().await?).await?;
    check!(holder.name == job()?, "{holder:?}");
    let expected =
        Identity { host, pid: Some(std::process::id()), label: Some("first".to_owned()) };
    check!(holder.identity == expected, "{holder:?}");
    check!(holder.ends_in.is_none_or(|ends_in| !ends_in.is_zero()), "{holder:?}");
    check!(!holder.broken, "{holder:?}");
    guard.release().await?;
    Ok(())
}

pub(super) async fn a_refused_try_shows_the_token_of_the_grant<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (first, faults) = site.faulty().await?;
    let guard = first.acquire(job()?).await?;
    let second = site.locker().await?;
    let shown = [
        refused(&second).await?.token,
        second.holder(&job()?).await?.and_then(|holder| holder.token),
    ];
    check!(faults.last_token().is_some(), "the grant has no token");
    check!(shown == [faults.last_token(); 2], "granted {:?}, shown {shown:?}", faults.last_token());
    guard.release().await?;
    Ok(())
}

pub(super) async fn a_free_lock_has_no_holder<H: Harness>(site: Site<H>) -> Verdict {
    let locker = site.locker().await?;
    check!(locker.holder(&job()?).await?.is_none(), "an empty store names a holder");
    let guard = locker.acquire(job()?).await?;
    check!(locker.holder(&job()?).await?.is_some(), "a held lock has no holder");
    check!(locker.holder(&"other".parse()?).await?.is_none(), "another name has a holder");
    guard.release().await?;
    check!(locker.holder(&job()?).await?.is_none(), "a released lock has a holder");
    check!(locker.list(None, 10).await?.is_empty(), "a released lock is listed");
    Ok(())
}

pub(super) async fn pages_of_the_list_have_no_gap_and_no_repeat<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let locker = site.locker().await?;
    let mut guards = Vec::new();
    for name in ["d", "B", "a", "é", "c", "a/b", "%"] {
        guards.push(locker.acquire(name).await?);
    }
    let (mut seen, mut after) = (Vec::new(), None::<LockName>);
    loop {
        let page = locker.list(after.as_ref(), 3).await?;
        check!(page.len() <= 3, "a page of {}", page.len());
        let Some(last) = page.last() else { break };
        after = Some(last.name.clone());
        seen.extend(page.into_iter().map(|holder| holder.name.to_string()));
    }
    check!(seen == ["%", "B", "a", "a/b", "c", "d", "é"], "listed {seen:?}");
    Ok(())
}

// Proves: safe-setup
pub(super) async fn an_owner_is_never_shown_whole<H: Harness>(site: Site<H>) -> Verdict {
    let backend = site.backend().await?;
    let request = Request::new(job()?, site.long_ttl());
    let lease = granted(&backend, &request).await?;
    let refused = backend.acquire(&Request::new(job()?, site.long_ttl())).await?;
    check!(matches!(refused, Acquired::Refused(_)), "two hold it");
    let listed = backend.list(None, 10).await?;
    let shown = format!("{refused:?} {listed:?} {lease:?} {backend:?}").to_lowercase();
    check!(!shown.contains(&request.owner().to_hex()), "the owner is shown whole: {shown}");
    check!(listed.iter().all(|holder| holder.owner == request.owner().short()), "{listed:?}");
    Ok(())
}

// Proves: breaking
pub(super) async fn break_now_frees_at_once_and_the_holder_reads_lost<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (holder, other) = (site.locker().await?, site.locker().await?);
    // Long enough that nothing but the break frees it, short enough to see the next renewal.
    let ttl = (site.short_ttl().get() * 12).try_into()?;
    let guard = holder.acquire(job()?).ttl(ttl).await?;
    let until = guard.valid_until().ok_or_else(|| Failure::new("lost at once"))?;
    let broken = other.break_lock(&job()?, Break::Now).await?;
    check!(broken.is_some_and(|broken| broken.name.as_str() == "job"), "nothing was broken");
    let next = other.try_acquire(job()?).ttl(site.long_ttl()).await?;
    soon("lost", guard.lost()).await?;
    check!(crate::Instant::now() < until, "the refused renewal was not taken for a loss");
    let answer = guard.release().await;
    check!(answer.is_err_and(|error| error.kind() == ErrorKind::Lost), "released what was broken");
    let answer = holder.try_acquire(job()?).await;
    check!(answer.is_err(), "the broken holder's release freed the next one's lock");
    check!(next.state() == LeaseState::Held, "the next reads {:?}", next.state());
    next.release().await?;
    Ok(())
}

// Proves: breaking
pub(super) async fn break_at_expiry_frees_when_the_old_validity_ends<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (holder, other) = (site.locker().await?, site.locker().await?);
    let ttl = (site.short_ttl().get() * 2).try_into()?;
    let guard = holder.acquire(job()?).ttl(ttl).await?;
    let until = guard.valid_until().ok_or_else(|| Failure::new("lost at once"))?;
    check!(other.break_lock(&job()?, Break::AtExpiry).await?.is_some(), "nothing was broken");
    let shown = other.holder(&job()?).await?;
    check!(shown.is_none_or(|holder| holder.broken), "a broken lock is not shown as broken");
    let refused = other.try_acquire(job()?).await;
    check!(refused.is_err() || crate::Instant::now() >= until, "free before the validity ended");
    drop(refused);
    let (next, entered) = enter(&other, &job()?, site.long_ttl()).await?;
    check!(entered >= until, "entered {:?} before the validity ended", until.since(entered));
    check!(guard.state() == LeaseState::Lost, "the holder reads {:?}", guard.state());
    soon("lost", guard.lost()).await?;
    drop(guard);
    next.release().await?;
    Ok(())
}

// Proves: breaking
pub(super) async fn break_at_expiry_is_ended_by_the_holders_release<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (holder, other) = (site.locker().await?, site.locker().await?);
    let guard = holder.acquire(job()?).ttl(site.long_ttl()).await?;
    check!(other.break_lock(&job()?, Break::AtExpiry).await?.is_some(), "nothing was broken");
    guard.release().await?;
    let (next, _) = enter(&other, &job()?, site.long_ttl()).await?;
    next.release().await?;
    Ok(())
}

/// An owner asks again if its grant was broken before it could use it.
// Proves: progress
pub(super) async fn a_wait_behind_its_own_broken_grant_leaves_nothing_new<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (backend, operator) = (site.backend().await?, site.locker().await?);
    let shares = [Share::Exclusive, Share::Shared].into_iter();
    let shares = Vec::from_iter(shares.filter(|share| backend.offers(*share).is_ok()));
    for share in shares {
        for is_owner_shared in [false, true] {
            let name = format!("job/{share}/{is_owner_shared}").parse()?;
            let request = Request::new(name, site.long_ttl()).with_share(share);
            let (name, unused) = (request.name(), granted(&backend, &request).await?);
            check!(
                operator.break_lock(name, Break::AtExpiry).await?.is_some(),
                "nothing was broken"
            );
            let mut again =
                request.clone().with_owner(unused.owner()).with_wait(site.short_ttl().get());
            if is_owner_shared {
                again.share_owner(true);
            }
            if let Acquired::Granted(mut lease) = backend.acquire(&again).await? {
                lease.release().await?;
            }
            let holder = backend.holder(name).await?;
            check!(holder.as_ref().is_none_or(|it| it.broken), "it has left {holder:?}");
            operator.break_lock(name, Break::Now).await?;
            let holder = backend.holder(name).await?;
            check!(holder.is_none(), "it has left a place, which became {holder:?}");
        }
    }
    Ok(())
}

pub(super) async fn breaking_a_free_lock_has_no_effect<H: Harness>(site: Site<H>) -> Verdict {
    let locker = site.locker().await?;
    for when in [Break::Now, Break::AtExpiry] {
        check!(locker.break_lock(&job()?, when).await?.is_none(), "{when:?} broke what is free");
        let guard = locker.try_acquire(job()?).ttl(site.short_ttl()).await?;
        let answer = guard.run(crate::clock::sleep(site.short_ttl().get())).await;
        check!(answer.is_ok(), "{when:?} of a free lock broke the next grant");
        guard.release().await?;
    }
    Ok(())
}

// Proves: clean-up
pub(super) async fn nothing_is_left_after_the_ttl<H: Harness>(site: Site<H>) -> Verdict {
    let (backend, locker) = (site.backend().await?, site.locker().await?);
    let mut silent = Vec::new();
    for number in 0..5 {
        let name = format!("silent/{number}").parse()?;
        silent.push(granted(&backend, &Request::new(name, site.short_ttl())).await?);
        locker.acquire(format!("released/{number}")).await?.release().await?;
        let late = locker.acquire(format!("silent/{number}")).wait(Duration::from_millis(10)).await;
        check!(late.is_err() || !silent.is_empty(), "entered beside a silent holder");
    }
    let last = silent.iter().map(|lease| lease.counted_from() + lease.ttl().get()).max();
    // By the store's clock the TTL began a little after ours did.
    clock::sleep_until(last.unwrap_or(crate::Instant::now()) + Duration::from_secs(2)).await;
    let left = backend.list(None, 100).await?;
    check!(left.is_empty(), "left behind: {left:?}");
    backend.prune().await?;
    check!(backend.prune().await? == 0, "a prune left something for the next one");
    check!(backend.list(None, 100).await?.is_empty(), "a prune made a holder");
    Ok(())
}

pub(super) async fn prune_leaves_what_is_held<H: Harness>(site: Site<H>) -> Verdict {
    let (locker, other) = (site.locker().await?, site.locker().await?);
    let guard = locker.acquire(job()?).ttl(site.short_ttl()).await?;
    for number in 0..20 {
        locker.acquire(format!("released/{number}")).await?.release().await?;
    }
    other.prune().await?;
    check!(other.try_acquire(job()?).await.is_err(), "a prune freed a held lock");
    let renewed = guard.renewals();
    let held = guard.run(clock::sleep(site.short_ttl().get() * 2)).await;
    check!(held.is_ok() && guard.renewals() > renewed, "not renewed after a prune");
    check!(guard.state() != LeaseState::Lost, "lost after a prune");
    guard.release().await?;
    other.acquire(job()?).wait(PATIENCE).await?.release().await?;
    Ok(())
}
