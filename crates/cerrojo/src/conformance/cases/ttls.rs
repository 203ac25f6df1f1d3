//! The range of TTLs.

use std::time::Duration;

use super::super::{
    harness::Harness,
    patience::PATIENCE,
    site::{Site, enter, granted, job},
    verdict::{Failure, Verdict, check},
};
use crate::{
    Error, ErrorKind, Instant, LockName, Ttl, clock,
    spi::{Acquired, Backend, Lease, Request},
};

/// The shortest lease may end before the store has handed it out. A store with several servers then tries again by itself.
/// A lock server says so, and is asked again.
async fn shortest_lease<H: Harness>(
    site: &Site<H>,
    backend: &H::Backend,
    name: LockName,
) -> Result<<H::Backend as Backend>::Lease, Failure> {
    let request = Request::new(name, site.can().ttl_min).with_wait(PATIENCE);
    let end = Instant::now() + PATIENCE;
    loop {
        match backend.acquire(&request).await {
            Ok(Acquired::Granted(lease)) => return Ok(lease),
            Ok(Acquired::Refused(_)) => return Err(Failure::new("the shortest TTL was refused")),
            Err(error) if came_too_late(&error) && Instant::now() < end => {}
            Err(error) => return Err(error.into()),
        }
        clock::sleep(Duration::from_millis(10)).await;
    }
}

/// Only its message tells this answer of a lock server from an outage.
pub(crate) fn came_too_late(error: &Error) -> bool {
    let reasons = ["came too late to be used", "did not get its whole TTL"];
    matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Indeterminate)
        && reasons.iter().any(|reason| error.to_string().contains(reason))
}

pub(super) async fn the_edges_are_granted<H: Harness>(site: Site<H>) -> Verdict {
    let backend = site.backend().await?;
    let shortest = shortest_lease(&site, &backend, "shortest".parse()?).await?;
    let longest = Request::new("longest".parse()?, site.can().ttl_max).with_wait(PATIENCE);
    let longest = granted(&backend, &longest).await?;
    for (mut lease, ttl) in [(shortest, site.can().ttl_min), (longest, site.can().ttl_max)] {
        check!(lease.ttl() == ttl, "{ttl:?} was asked for, {:?} granted", lease.ttl());
        // A TTL of some milliseconds may have ended by now.
        drop(lease.release().await);
    }
    let locker = site.locker().await?;
    let guard = locker.acquire(job()?).ttl(site.can().ttl_max).await?;
    let most = site.certain(site.can().ttl_max).await?;
    check!(guard.remaining() > most * 9 / 10, "{:?} of {most:?} are left", guard.remaining());
    guard.release().await?;
    Ok(())
}

pub(super) async fn what_is_beyond_the_edges_cannot_be_asked<H: Harness>(site: Site<H>) -> Verdict {
    let beyond = [
        Duration::ZERO,
        Duration::from_nanos(1),
        Duration::from_micros(10_500),
        Ttl::MIN.get() - Duration::from_millis(1),
        Ttl::MAX.get() + Duration::from_millis(1),
        Duration::MAX,
    ];
    for length in beyond {
        check!(Ttl::try_from(length).is_err(), "{length:?} is a TTL");
    }
    check!(Ttl::secs(u64::MAX).is_err() && Ttl::millis(u64::MAX).is_err(), "an overflow is a TTL");
    check!(site.can().ttl_min >= Ttl::MIN && site.can().ttl_max <= Ttl::MAX, "wider than TTLs are");
    Ok(())
}

pub(super) async fn the_shortest_ttl_ends<H: Harness>(site: Site<H>) -> Verdict {
    let backend = site.backend().await?;
    let lease = shortest_lease(&site, &backend, job()?).await?;
    let end = lease.counted_from() + lease.ttl().get();
    let (guard, entered) = enter(&site.locker().await?, &job()?, site.long_ttl()).await?;
    check!(entered >= end, "entered {:?} before the TTL ended", end.since(entered));
    guard.release().await?;
    Ok(())
}

// Proves: loss-on-time
pub(super) async fn validity_is_never_longer_than_the_ttl<H: Harness>(site: Site<H>) -> Verdict {
    let locker = site.locker().await?;
    for ttl in [site.short_ttl(), Ttl::default().min(site.can().ttl_max), site.long_ttl()] {
        let guard = locker.acquire(job()?).ttl(ttl).await?;
        let (now, until) = (Instant::now(), guard.valid_until());
        let bounded = until.is_some_and(|until| until.since(now) < ttl.get());
        check!(bounded, "{ttl:?} is valid for {:?}", until.map(|until| until.since(now)));
        guard.release().await?;
    }
    Ok(())
}
