//! What the table holds, and requests that arrive late, lose their answers, or find it changed.

use cerrojo::{
    ErrorKind, Locker, Share,
    backend::mysql::MySql,
    spi::{Backend, Inspect, Lease},
};
use cerrojo_testbed::Direction;
use cerrojo_tests::{Outcome, check_error, eventually, granted, is_lost, kind, ttl};
use libtest_mimic::Trial;
use mysql_async::prelude::Queryable;

use crate::site::{BOTH, JOB, LASTING_MS, Site, USUAL, is_refused, lasting, on, open, request};

pub(crate) fn tests() -> Vec<Trial> {
    let mut tests = on!(BOTH, names_are_bytes_and_tokens_are_times_in_utc);
    tests.extend(on!(
        USUAL,
        a_prune_leaves_only_the_stores_own_row,
        a_write_whose_answer_is_lost_is_found_by_the_next_read,
        a_lost_connection_is_an_unknown_outcome,
        a_late_first_grant_cannot_bring_back_an_old_token,
        a_client_that_is_cut_off_after_a_failed_write_holds_no_row,
        a_client_of_a_replaced_table_grants_nothing,
        a_damaged_record_is_never_taken_for_free,
    ));
    tests
}

const ROWS: &str = "SELECT COUNT(*) FROM cerrojo_lock WHERE name <> ''";

async fn names_are_bytes_and_tokens_are_times_in_utc(site: Site) -> Outcome {
    let (locks, mut guards) = (site.locker().await?, Vec::new());
    let now = || Outcome::Ok(site.sql("SELECT UNIX_TIMESTAMP()")?.parse::<u64>()?);
    let (mut names, before) =
        (["e", "E", "é", "e\u{301}", "e ", "ae", "ä", "ss", "ß", "🔒", "🔓", "\\", "'"], now()?);
    for name in names {
        guards.push(locks.try_acquire(name).await?);
    }
    let times = before..=now()?;
    assert!(guards.iter().all(|guard| times.contains(&(guard.token().get() / 1_000_000))));
    let listed = Inspect::list(&site.direct().await?, None, 100).await?;
    names.sort_unstable();
    assert_eq!(Vec::from_iter(listed.iter().map(|holder| holder.name.as_str())), names);
    Ok(())
}

// Proves: clean-up
async fn a_prune_leaves_only_the_stores_own_row(site: Site) -> Outcome {
    let (store, locks) = (site.direct().await?, site.locker().await?);
    let mut readers = [
        granted(&store, &request(Share::Shared, LASTING_MS)).await?,
        granted(&store, &request(Share::Shared, 100)).await?,
    ];
    assert_eq!(site.sql(ROWS)?, "3");
    readers[0].release().await?;
    for number in 0..40 {
        locks.acquire(format!("invoices/{number}")).await?.release().await?;
    }
    let eager = open(&(site.url_at(site.server.port()) + "&clock_margin_ms=0")).await?;
    cerrojo_tests::until("nothing is left", async || {
        Ok(eager.prune().await.is_ok() && site.sql(ROWS)? == "0")
    })
    .await
}

// Proves: unknown-outcome
async fn a_write_whose_answer_is_lost_is_found_by_the_next_read(site: Site) -> Outcome {
    let store = site.proxied().await?;
    let mut lease = granted(&store, &lasting()).await?;
    site.proxy.cut_after(Direction::ToClient, 1)?;
    lease.renew().await?;
    site.proxy.cut_after(Direction::ToClient, 1)?;
    lease.release().await?;
    assert_eq!(site.sql(ROWS)?, "1");
    Ok(())
}

// Proves: unknown-outcome
async fn a_lost_connection_is_an_unknown_outcome(site: Site) -> Outcome {
    let store = site.proxied().await?;
    let mut lease = granted(&store, &lasting()).await?;
    site.proxy.refuse()?;
    site.proxy.cut_after(Direction::ToClient, 1)?;
    assert_eq!(kind(lease.release().await), Some(ErrorKind::Indeterminate));
    assert!(!is_refused(&site.direct().await?, &lasting()).await?, "the release was made");
    // This request is certainly not sent.
    assert_eq!(kind(store.holder(&JOB.parse()?).await), Some(ErrorKind::Unavailable));
    Ok(())
}

/// A client has read that the name is missing. Before it writes, the name is created, granted, released and pruned.
// Proves: rising-tokens
async fn a_late_first_grant_cannot_bring_back_an_old_token(site: Site) -> Outcome {
    let (slow, other) = (site.proxied().await?, site.direct().await?);
    let counts = || site.proxy.counts();
    let before = counts()?;
    site.proxy.hold(Direction::ToClient)?;
    let late =
        tokio::spawn(
            async move { granted(&slow, &lasting()).await.map(|lease| lease.grant().number) },
        );
    eventually("its read is answered", || {
        Ok(counts()?.to_client.arrived > before.to_client.arrived)
    })
    .await?;
    let mut lease = granted(&other, &lasting()).await?;
    lease.release().await?;
    assert_eq!((other.prune().await?, &*site.sql(ROWS)?), (1, "0"));
    site.proxy.heal()?;
    assert!(late.await?? > lease.grant().number);
    Ok(())
}

/// The write fails at the record, when it has locked the grant already. Its client never reads that answer.
async fn a_client_that_is_cut_off_after_a_failed_write_holds_no_row(site: Site) -> Outcome {
    let store = open(&site.url_at(site.proxy.port()).replace("40000", "60000")).await?;
    let (mut lease, mut rival) = (granted(&store, &lasting()).await?, site.connection().await?);
    rival.query_drop("START TRANSACTION; SELECT 1 FROM cerrojo_lock WHERE name = 'job' AND token = 0 FOR UPDATE").await?;
    site.proxy.hold(Direction::ToClient)?;
    let release = tokio::spawn(async move { lease.release().await });
    let sessions = format!(
        "SELECT COUNT(*) FROM information_schema.processlist WHERE user = '{}'",
        site.database
    );
    eventually("the server ends its session", || Ok(site.sql(&sessions)? == "1")).await?;
    rival.query_drop("SELECT 1 FROM cerrojo_lock FOR UPDATE NOWAIT; ROLLBACK").await?;
    site.proxy.heal()?;
    Ok(release.await??)
}

// Proves: store-id
async fn a_client_of_a_replaced_table_grants_nothing(site: Site) -> Outcome {
    let store = site.direct().await?;
    let guard = Locker::new(store.clone()).acquire(JOB).ttl(ttl(3_000)).await?;
    site.sql("TRUNCATE cerrojo_lock")?;
    is_lost(&guard).await?;
    check_error(
        &store.acquire(&lasting()).await.unwrap_err(),
        &[ErrorKind::Corrupt],
        &["was removed"],
    )?;
    let new = MySql::builder(&site.admin_url()).init().await?;
    assert_ne!(new.store_id(), store.store_id());
    check_error(
        &store.acquire(&lasting()).await.unwrap_err(),
        &[ErrorKind::Corrupt],
        &["another store"],
    )?;
    assert_eq!(site.sql(ROWS)?, "0");
    Ok(())
}

async fn a_damaged_record_is_never_taken_for_free(site: Site) -> Outcome {
    granted(&site.direct().await?, &lasting()).await?;
    for damage in ["record = LEFT(record, 50)", "record = X'ff'", "record = NULL", "version = NULL"]
    {
        site.sql(&format!("UPDATE cerrojo_lock SET {damage} WHERE name = 'job' AND token = 0"))?;
        let error = site.direct().await?.acquire(&lasting()).await.unwrap_err();
        check_error(&error, &[ErrorKind::Corrupt], &["`job`", "damaged"])?;
    }
    Ok(())
}
