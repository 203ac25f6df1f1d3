//! Requests that a lock server makes for a client, which may send them twice.

use std::time::Duration;

use tokio::task::JoinSet;

use super::{
    super::{
        faulty::Call,
        harness::Harness,
        patience::{PATIENCE, eventually, soon},
        site::{Site, job},
        verdict::{Failure, Verdict, check},
    },
    keepers::is_taken,
};
use crate::{
    Break, ErrorKind, OwnerId, OwnerOrigin, Ttl, Wait, clock,
    spi::{CancelHandle, Request},
};

/// As a lock server asks: the lease has left the session that made it, and the request comes again.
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

pub(super) async fn the_ttls_of_other_clients_change_no_ttl<H: Harness>(site: Site<H>) -> Verdict {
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
