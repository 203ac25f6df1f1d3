//! Renewals: of many locks at once, and with a shorter TTL than before.

use cerrojo::Instant;
use cerrojo_tests::{Outcome, batched_renewals, eventually, ttl};

use super::site::Site;

pub(crate) async fn each_of_many_renewals_has_its_own_answer(site: Site) -> Outcome {
    let ((store, _), (others, _)) = (site.locks().await?, site.locks().await?);
    batched_renewals::each_of_many_renewals_has_its_own_answer(store, others).await
}

pub(crate) async fn a_renewal_that_is_given_up_takes_no_other_along(site: Site) -> Outcome {
    let (store, _) = site.locks().await?;
    batched_renewals::a_renewal_that_is_given_up_takes_no_other_along(store).await
}

/// The TTL of the lock's lease in etcd and what is left of it, in seconds.
fn lease(site: &Site, name: &str) -> Outcome<(u64, u64)> {
    let number = |fields: &str, field: &str| -> Outcome<u64> {
        let field = format!("\"{field}\" : ");
        Ok(fields.lines().find_map(|line| line.strip_prefix(&field)).ok_or(fields)?.parse()?)
    };
    let queue = format!("{}{name}/", site.prefix);
    let key = site.server.etcdctl(&["get", "--prefix", &queue, "--write-out=fields"])?;
    let id = format!("{:x}", number(&key, "Lease")?);
    let lease = site.server.etcdctl(&["lease", "timetolive", &id, "--write-out=fields"])?;
    Ok((number(&lease, "GrantedTTL")?, number(&lease, "TTL")?))
}

// Proves: detached-lease
pub(crate) async fn a_shorter_renewal_or_resume_does_not_restart_the_longer_ttl(
    site: Site,
) -> Outcome {
    let (_, locks) = site.locks().await?;
    let detached = async |name: &str| -> Outcome<_> {
        let guard = locks.acquire(name).ttl(ttl(600_000)).await?;
        let lease = (guard.name().clone(), guard.owner());
        guard.detach().await?;
        Ok(lease)
    };
    let (resumed, renewed) = (detached("resumed").await?, detached("renewed").await?);
    eventually("an older lease", || Ok(lease(&site, "renewed")?.1 < 598)).await?;

    locks.renew(&renewed.0, renewed.1, ttl(4_000)).await?;
    let (granted, left) = lease(&site, "renewed")?;
    assert!(granted == 600 && (300..598).contains(&left), "{left} s of {granted} s are left");
    locks.renew(&renewed.0, renewed.1, ttl(598_000)).await?;
    assert_eq!(lease(&site, "renewed")?.0, 598);
    let guard = locks.resume(&resumed.0, resumed.1, ttl(598_000)).await?;
    assert_eq!(lease(&site, "resumed")?.0, 598);

    // A keeper relies on a whole TTL from each heartbeat, which leaves no trace.
    locks.renew(guard.name(), guard.owner(), ttl(4_000)).await?;
    assert_eq!(lease(&site, "resumed")?.0, 598);
    Ok(guard.release().await?)
}

/// The keeper's session is older than the promise, but not old enough for a routine heartbeat.
// Proves: detached-lease
pub(crate) async fn a_resume_into_an_older_session_does_not_shorten_the_lease(
    site: Site,
) -> Outcome {
    let ((_, keeper), (_, script)) = (site.locks().await?, site.locks().await?);
    let older = keeper.acquire("older").ttl(ttl(600_000)).await?;
    eventually("an older session", || Ok(lease(&site, "older")?.1 < 597)).await?;
    let guard = script.acquire("job").ttl(ttl(600_000)).await?;
    let (name, owner, detached_at) = (guard.name().clone(), guard.owner(), Instant::now());
    guard.detach().await?;
    let resumed = keeper.resume(&name, owner, ttl(600_000)).await?;
    // etcd rounds down.
    let (left, passed) = (lease(&site, "job")?.1 + 1, Instant::now().since(detached_at));
    assert!(left + passed.as_secs() + 1 >= 600, "{left} s are left after {passed:?}");
    resumed.release().await?;
    Ok(older.release().await?)
}
