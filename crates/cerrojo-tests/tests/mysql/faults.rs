//! A server that freezes, crashes, loses power, has a wrong clock, or comes back from a backup. Each test has a server of its own.

use cerrojo::{
    LeaseState, Locker,
    spi::{Inspect, Lease},
};
use cerrojo_testbed::MySqlServer;
use cerrojo_tests::{LONG, Outcome, goes_on, granted, is_lost, kind, let_go, soon, ttl, until};
use libtest_mimic::Trial;
use tokio::task::block_in_place;

use crate::site::{JOB, LASTING_MS, Site, alone, is_refused, lasting, open, url_of};

pub(crate) fn tests() -> Vec<Trial> {
    alone!(
        MySqlServer::PROGRAMS,
        a_holder_and_its_waiter_outlast_a_freeze_a_crash_and_a_power_loss,
        without_a_sync_a_power_loss_makes_two_holders_with_rising_tokens,
        tokens_rise_over_a_prune_although_the_clock_goes_back,
        a_restore_brings_back_old_holders_and_tokens_still_rise,
        a_restore_with_a_clock_that_is_behind_lowers_the_tokens,
    )
}

const DAY_NANOS: i64 = 86_400_000_000_000;

/// A second holder with a short TTL shows that it was an outage.
// Proves: short-outage, loss-on-time
async fn a_holder_and_its_waiter_outlast_a_freeze_a_crash_and_a_power_loss() -> Outcome {
    let site = Site::on(MySqlServer::builder().power_loss().start()?)?;
    let (server, url) = (&site.server, url_of(&site.database, site.server.port()));
    let (locks, other) = (Locker::new(open(&url).await?), Locker::new(open(&url).await?));
    let guard = locks.acquire(JOB).ttl(ttl(LASTING_MS)).await?;
    let waiter = tokio::spawn(async move { other.acquire(JOB).wait(LONG * 10).await });
    for outage in ["freeze", "crash", "power loss"] {
        let short = locks.acquire(outage).ttl(ttl(2_000)).wait(LONG).await?;
        match outage {
            "freeze" => server.freeze(),
            "crash" => server.kill(),
            _ => server.lose_power(),
        }?;
        is_lost(&short).await?;
        block_in_place(|| if outage == "freeze" { server.thaw() } else { server.restart() })?;
        until(outage, async || Ok(locks.waiters(JOB).await?.len() == 1)).await?;
        assert!(guard.state() != LeaseState::Lost && !waiter.is_finished(), "{outage}");
    }
    let token = guard.token();
    let_go(guard).await?;
    assert!(soon("the waiter enters", waiter).await???.token() > token);
    goes_on(&locks.acquire("after").ttl(ttl(6_000)).await?).await
}

/// This is what the warning about `innodb_flush_log_at_trx_commit` means.
// Proves: rising-tokens
async fn without_a_sync_a_power_loss_makes_two_holders_with_rising_tokens() -> Outcome {
    let site = Site::on(MySqlServer::builder().power_loss().start()?)?;
    site.sql(
        "SET GLOBAL innodb_flush_log_at_trx_commit = 2, GLOBAL innodb_flush_log_at_timeout = 2700",
    )?;
    // The server may sync for another reason, and so keep one grant.
    for round in 0..10 {
        let request =
            || cerrojo::spi::Request::new(round.to_string().parse().unwrap(), ttl(LASTING_MS));
        let first = granted(&site.direct().await?, &request()).await?;
        site.server.lose_power()?;
        block_in_place(|| {
            site.server.restart_with(&[
                "--innodb-flush-log-at-trx-commit=2",
                "--innodb-flush-log-at-timeout=2700",
            ])
        })?;
        if let Ok(second) = granted(&site.direct().await?, &request()).await {
            assert!(second.grant().number > first.grant().number);
            return Ok(());
        }
    }
    Err("no grant was lost".into())
}

// Proves: rising-tokens
async fn tokens_rise_over_a_prune_although_the_clock_goes_back() -> Outcome {
    let site = Site::on(MySqlServer::builder().clock_skew().start()?)?;
    let mut last = 0;
    // A record stays while the clock is behind its token.
    for (ahead, pruned) in [(0, 1), (-DAY_NANOS, 0), (DAY_NANOS, 1), (0, 0), (-365 * DAY_NANOS, 0)]
    {
        site.server.set_clock_nanos(ahead)?;
        let store = site.direct().await?;
        let mut lease = granted(&store, &lasting()).await?;
        assert!(std::mem::replace(&mut last, lease.grant().number.get()) < last, "{ahead}");
        lease.release().await?;
        assert_eq!(store.prune().await?, pruned, "{ahead}");
    }
    Ok(())
}

// Proves: rising-tokens, store-id
async fn a_restore_brings_back_old_holders_and_tokens_still_rise() -> Outcome {
    let site = Site::on(MySqlServer::start()?)?;
    for is_dump in [false, true] {
        let (store, other) = (site.direct().await?, site.direct().await?);
        let mut old = granted(&store, &lasting()).await?;
        let (copy, dump) = (site.server.backup()?, site.server.dump(&site.database)?);
        other.break_lock(&JOB.parse()?, cerrojo::Break::Now).await?;
        let mut forgotten = granted(&other, &lasting()).await?;
        block_in_place(|| {
            if is_dump { site.sql(&dump).map(drop) } else { site.server.restore(&copy) }
        })?;
        assert_eq!(site.direct().await?.store_id(), store.store_id());
        until("the later holder is told", async || {
            Ok(kind(forgotten.renew().await) == Some(cerrojo::ErrorKind::Lost))
        })
        .await?;
        assert!(is_refused(&other, &lasting()).await?);
        // This client's memory is right again, and it writes without a read.
        until("it is connected", async || Ok(store.holder(&"other".parse()?).await.is_ok()))
            .await?;
        old.release().await?;
        let mut next = granted(&store, &lasting()).await?;
        assert!(next.grant().number > forgotten.grant().number);
        next.release().await?;
    }
    Ok(())
}

/// The manual's step for this case gives the store a new id.
async fn a_restore_with_a_clock_that_is_behind_lowers_the_tokens() -> Outcome {
    let site = Site::on(MySqlServer::builder().clock_skew().start()?)?;
    let copy = site.server.backup()?;
    let before = granted(&site.direct().await?, &lasting()).await?.grant();
    site.server.set_clock_nanos(-DAY_NANOS)?;
    block_in_place(|| site.server.restore(&copy))?;
    let after = granted(&site.direct().await?, &lasting()).await?.grant();
    assert!(after.number < before.number && after.store == before.store);
    site.sql("TRUNCATE cerrojo_lock")?;
    cerrojo::init_store(&site.admin_url(), &[]).await?;
    assert_ne!(granted(&site.direct().await?, &lasting()).await?.grant().store, before.store);
    Ok(())
}
