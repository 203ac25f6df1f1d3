//! `format=client-go` beside a real client-go: the leader election of kube-scheduler.

use std::time::Duration;

use cerrojo::{Break, ErrorKind, Instant, LeaseState, Locker, backend::kubernetes::Kubernetes};
use cerrojo_testbed::{KubeScheduler, KubeUser};
use cerrojo_tests::{LONG, Outcome, check_error, eventually, millis, ttl};
use libtest_mimic::Trial;
use serde_json::{Value, json};
use tokio::task::{block_in_place, spawn_blocking};

use crate::site::{Cluster, JOB, Site, on};

/// The duration of client-go's lease. It looks every 0.2 s to 0.44 s.
const GO_TTL: Duration = Duration::from_secs(8);

pub(crate) fn tests() -> Vec<Trial> {
    on!(
        Cluster::shared(),
        a_lease_passes_both_ways_at_clean_exits,
        a_lease_passes_both_ways_after_deaths,
        each_renewal_has_a_later_second_whatever_the_wall_clock_says,
        what_client_go_cannot_share_is_refused,
    )
}

fn candidate(site: &Site) -> Outcome<KubeScheduler> {
    let user = KubeUser::Token(&site.cluster.token);
    let file = site.servers().kubeconfig(user, site.servers().port(), &site.namespace)?;
    let builder = KubeScheduler::builder(&file, &site.namespace, JOB);
    Ok(block_in_place(|| builder.pace(GO_TTL, GO_TTL * 3 / 4, millis(200)).start())?)
}

async fn ours(site: &Site) -> Outcome<Locker<Kubernetes>> {
    Ok(Locker::new(site.client("&format=client-go&poll_ms=3600000").await?))
}

fn spec(site: &Site) -> Outcome<Value> {
    Ok(site.ask("GET", JOB, &Value::Null)?["spec"].take())
}

/// Each holder outlasts its TTL before it leaves, so the other side must have seen its renewals.
// Proves: other-clients
async fn a_lease_passes_both_ways_at_clean_exits(site: Site) -> Outcome {
    let (locks, go) = (ours(&site).await?, candidate(&site)?);
    block_in_place(|| go.await_lead())?;
    let (holder, listed) =
        (locks.holder(&JOB.parse()?).await?.unwrap(), locks.list(None, 9).await?);
    assert_eq!(
        (holder.token, json!(holder.identity.host)),
        (None, spec(&site)?["holderIdentity"].take())
    );
    assert_eq!(listed.len(), 1);
    let unnoticed = locks.break_lock(&JOB.parse()?, Break::AtExpiry).await.unwrap_err();
    check_error(&unnoticed, &[ErrorKind::Invalid], &["--now"])?;
    assert_eq!(
        locks.acquire(JOB).wait(GO_TTL * 5 / 4).await.unwrap_err().kind(),
        ErrorKind::Contended
    );
    let leads = locks.acquire(JOB).ttl(ttl(6_000)).wait(LONG).into_future();
    let (guard, stopped) = tokio::join!(leads, spawn_blocking(move || go.stop()));
    let (guard, ()) = (guard?, stopped??);
    let (token, go) = (guard.token(), candidate(&site)?);
    eventually("a TTL and a half", || Ok(guard.renewals() >= 5)).await?;
    assert!(guard.state() != LeaseState::Lost && !go.has_led()?);
    guard.release().await?;
    block_in_place(|| go.await_lead())?;
    // client-go has kept our record.
    assert_eq!(locks.try_acquire(JOB).await.unwrap_err().kind(), ErrorKind::Contended);
    block_in_place(|| go.stop())?;
    assert!(locks.try_acquire(JOB).await?.token() > token);
    assert_eq!(spec(&site)?["leaseTransitions"], 3);
    Ok(())
}

// Proves: other-clients
async fn a_lease_passes_both_ways_after_deaths(site: Site) -> Outcome {
    let locks = ours(&site).await?;
    let guard = locks.acquire(JOB).ttl(ttl(4_000)).await?;
    let (token, owner, go) = (guard.token(), guard.owner(), candidate(&site)?);
    let valid_until = guard.valid_until().unwrap();
    guard.detach().await?;
    block_in_place(|| go.await_lead())?;
    assert!(Instant::now() >= valid_until);
    // To a client that has not watched, our term in the record is still young.
    let late = ours(&site).await?.renew(&JOB.parse()?, owner, ttl(4_000)).await;
    assert_eq!(late.unwrap_err().kind(), ErrorKind::Lost);
    let (renewed_after, before) = (Instant::now(), spec(&site)?);
    eventually("client-go renews", || Ok(spec(&site)? != before)).await?;
    go.kill()?;
    let guard = locks.acquire(JOB).wait(LONG).await?;
    assert!(Instant::now() >= renewed_after + GO_TTL && guard.token() > token);
    Ok(())
}

/// client-go compares whole seconds. For a clock that stands still or goes back, the Lease gets a time from the future.
// Proves: other-clients
async fn each_renewal_has_a_later_second_whatever_the_wall_clock_says(site: Site) -> Outcome {
    let locks = ours(&site).await?;
    let guard = locks.acquire(JOB).ttl(ttl(600_500)).await?;
    site.ask("PATCH", JOB, &json!({"spec": {"renewTime": "2101-01-01T00:00:00.900000Z"}}))?;
    locks.renew(&JOB.parse()?, guard.owner(), ttl(1_000)).await?;
    let spec = spec(&site)?;
    assert_eq!(
        (&spec["renewTime"], &spec["leaseDurationSeconds"]),
        (&json!("2101-01-01T00:00:01.000000Z"), &json!(602))
    );
    Ok(())
}

async fn what_client_go_cannot_share_is_refused(site: Site) -> Outcome {
    let (locks, invalid) = (ours(&site).await?, &[ErrorKind::Invalid]);
    check_error(
        &locks.acquire("invoices/42").await.unwrap_err(),
        invalid,
        &["the name of its Lease"],
    )?;
    check_error(
        &locks.acquire(JOB).shared().await.unwrap_err(),
        invalid,
        &["exclusive locks only"],
    )?;
    let guard = locks.acquire(JOB).await?;
    check_error(
        &locks.downgrade(&JOB.parse()?, guard.owner()).await.unwrap_err(),
        invalid,
        &["exclusive locks only"],
    )
}
