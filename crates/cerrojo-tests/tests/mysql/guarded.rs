//! Guarded transactions in the lock's own server.

use std::error::Error as _;

use cerrojo::{Claim, ErrorKind, Locker, Share, backend::mysql::MySql, fence::Stale, spi::Lease};
use cerrojo_testbed::Direction;
use cerrojo_tests::{
    LONG, Outcome, check_error, eventually, goes_on, granted, kind, millis, soon, ttl, until,
};
use futures_util::future::try_join_all;
use libtest_mimic::Trial;
use mysql_async::{Conn, Pool, PoolOpts, TxOpts, prelude::Queryable};

use crate::site::{BOTH, JOB, LASTING_MS, Site, USUAL, is_refused, lasting, on, open, request};

const ADD: &str = "UPDATE counter SET number = number + 1 WHERE id = 1";
const READ: &str = "SELECT number FROM counter WHERE id = 1";

pub(crate) fn tests() -> Vec<Trial> {
    let mut tests = on!(
        BOTH,
        nobody_is_granted_the_lock_before_the_transaction_has_ended,
        an_idle_client_is_disconnected_after_its_ttl_and_has_changed_nothing,
        a_share_stays_taken_while_the_others_renew_and_come_and_go,
        a_reader_cannot_write_and_a_downgrade_ends_the_writers_claim,
        nothing_is_committed_after_the_server_has_rolled_back,
        a_connection_gets_its_settings_back_or_is_closed,
    );
    tests.extend(on!(
        USUAL,
        the_next_transaction_settles_a_commit_without_an_answer,
        a_release_and_a_break_wait_for_the_open_transaction,
        a_far_holder_renews_beside_an_open_transaction,
        waiters_behind_open_transactions_leave_connections_for_renewals,
        one_transaction_after_another_does_not_keep_a_broken_lock,
        a_claim_and_a_connection_of_another_store_are_refused,
        a_record_that_was_deleted_by_hand_leaves_no_grant_behind,
    ));
    tests
}

/// A grant that nobody renews.
async fn claim_of(store: &MySql, share: Share, ttl_ms: u64) -> Outcome<Claim> {
    let guard = Locker::new(store.clone()).acquire(JOB).share(share).ttl(ttl(ttl_ms)).await?;
    let claim = guard.claim();
    guard.detach().await?;
    Ok(claim)
}

/// Waits until `client` has seen all leases end. Only a write can tell it of an open transaction.
async fn until_ended(client: &MySql, staying: usize) -> Outcome {
    let locks = Locker::new(client.clone());
    until("the leases end", async || Ok(locks.holders(JOB).await?.len() == staying)).await
}

// Proves: guarded-write
async fn nobody_is_granted_the_lock_before_the_transaction_has_ended(site: Site) -> Outcome {
    let (store, other, mut connection) =
        (site.direct().await?, site.direct().await?, site.connection().await?);
    let claim = claim_of(&store, Share::Exclusive, 2_000).await?;
    let mut transaction = connection.start_transaction(TxOpts::default()).await?;
    store.enter(claim.clone(), &mut transaction).await?;
    until_ended(&other, 0).await?;
    assert!(is_refused(&other, &lasting()).await?);
    let locks = Locker::new(other);
    let waiter = tokio::spawn({
        let locks = locks.clone();
        async move { locks.acquire(JOB).wait(LONG).await }
    });
    until("it waits", async || Ok(locks.waiters(JOB).await?.len() == 1)).await?;
    transaction.query_drop(ADD).await?;
    assert!(!waiter.is_finished());
    transaction.commit().await?;
    let next = soon("the next grant", waiter).await???;
    let error = store.transaction(claim.clone(), site.connection().await?).await.unwrap_err();
    let stale = Stale { presented: claim.token.get(), highest: next.token().get() };
    assert_eq!(
        (error.kind(), error.source().and_then(|it| it.downcast_ref())),
        (ErrorKind::Lost, Some(&stale))
    );
    let mut transaction = store.transaction(&next, site.connection().await?).await?;
    assert_eq!(transaction.query_first(READ).await?, Some(1));
    Ok(transaction.rollback().await.map(drop)?)
}

// Proves: guarded-write
async fn an_idle_client_is_disconnected_after_its_ttl_and_has_changed_nothing(
    site: Site,
) -> Outcome {
    let (store, connection) = (site.direct().await?, site.connection().await?);
    let mut transaction =
        store.transaction(claim_of(&store, Share::Exclusive, 3_000).await?, connection).await?;
    assert_eq!(transaction.query_first("SELECT @@wait_timeout").await?, Some(3));
    transaction.query_drop(ADD).await?;
    let _next = site.locker().await?.acquire(JOB).wait(LONG).await?;
    check_error(
        &transaction.commit().await.unwrap_err(),
        &[ErrorKind::Unavailable, ErrorKind::Indeterminate],
        &["transaction"],
    )?;
    assert_eq!(site.value()?, "0");
    Ok(())
}

// Proves: guarded-write
async fn a_share_stays_taken_while_the_others_renew_and_come_and_go(site: Site) -> Outcome {
    let (store, other, mut connection) =
        (site.direct().await?, site.direct().await?, site.connection().await?);
    let one_of_three = "1/3".parse::<Share>()?;
    let neighbour =
        Locker::new(other.clone()).acquire(JOB).share(one_of_three).ttl(ttl(6_000)).await?;
    let claim = claim_of(&store, one_of_three, 2_000).await?;
    let mut transaction = connection.start_transaction(TxOpts::default()).await?;
    store.enter(claim.clone(), &mut transaction).await?;
    until_ended(&other, 1).await?;
    for _ in 0..2 {
        let mut third = granted(&other, &request(one_of_three, LASTING_MS)).await?;
        assert!(is_refused(&other, &request(one_of_three, LASTING_MS)).await?);
        third.release().await?;
    }
    goes_on(&neighbour).await?;
    store.transaction(&neighbour, site.connection().await?).await?.commit().await?;
    transaction.commit().await?;
    let two = request("2/3".parse::<Share>()?, LASTING_MS).with_wait(LONG);
    granted(&other, &two).await?;
    assert_eq!(
        kind(store.transaction(claim, site.connection().await?).await),
        Some(ErrorKind::Lost)
    );
    Ok(())
}

// Proves: guarded-write
async fn a_reader_cannot_write_and_a_downgrade_ends_the_writers_claim(site: Site) -> Outcome {
    let store = site.direct().await?;
    let mut guard = Locker::new(store.clone()).acquire(JOB).ttl(ttl(LASTING_MS)).await?;
    let as_writer = guard.claim();
    guard.downgrade().await?;
    assert_eq!(
        kind(store.transaction(as_writer, site.connection().await?).await),
        Some(ErrorKind::Lost)
    );
    let mut first = store.transaction(&guard, site.connection().await?).await?;
    let mut second = store.transaction(&guard, site.connection().await?).await?;
    assert_eq!(second.query_first(READ).await?, Some(0));
    let refused = first.query_drop(ADD).await.unwrap_err().to_string();
    assert!(refused.contains("READ ONLY"), "{refused}");
    second.commit().await?;
    let as_reader = guard.claim();
    let release = tokio::spawn(guard.release());
    let waits = "SELECT COUNT(*) FROM information_schema.processlist WHERE db = DATABASE() AND info LIKE 'SELECT 1 %FOR UPDATE%'";
    eventually("the release waits", || Ok(site.sql(waits)? == "1")).await?;
    first.commit().await?;
    soon("the release", release).await???;
    assert_eq!(
        kind(store.transaction(as_reader, site.connection().await?).await),
        Some(ErrorKind::Lost)
    );
    Ok(())
}

async fn nothing_is_committed_after_the_server_has_rolled_back(site: Site) -> Outcome {
    let store = site.direct().await?;
    let claim = claim_of(&store, Share::Exclusive, LASTING_MS).await?;
    let mut transaction = store.transaction(claim, site.connection().await?).await?;
    // InnoDB ends the smaller transaction of a deadlock.
    let mut rival = site.server.client();
    let script = format!(
        "SET sql_mode = '', sql_safe_updates = 0; USE {}; CREATE TABLE weight (n INT) ENGINE = InnoDB; START TRANSACTION; \
         INSERT INTO weight VALUES {}(0); UPDATE counter SET number = 7 WHERE id = 2; {ADD}; ROLLBACK",
        site.database,
        "(0),".repeat(100)
    );
    transaction.query_drop(ADD).await?;
    let rival = tokio::task::spawn_blocking(move || rival.arg("-e").arg(script).output());
    let waits = format!(
        "SELECT COUNT(*) FROM information_schema.processlist WHERE db = DATABASE() AND info LIKE '{ADD}%'"
    );
    eventually("the rival waits", || Ok(site.sql(&waits)? == "1")).await?;
    let error =
        transaction.query_drop("UPDATE counter SET number = 1 WHERE id = 2").await.unwrap_err();
    assert!(error.to_string().contains("Deadlock"), "{error}");
    assert!(rival.await??.status.success());
    transaction.query_drop(ADD).await?;
    check_error(
        &transaction.commit().await.unwrap_err(),
        &[ErrorKind::Unavailable],
        &["had ended"],
    )?;
    assert_eq!(site.value()?, "0");
    Ok(())
}

async fn a_connection_gets_its_settings_back_or_is_closed(site: Site) -> Outcome {
    let store = site.direct().await?;
    let claim = claim_of(&store, Share::Exclusive, LASTING_MS).await?;
    let without_reset = PoolOpts::default().with_reset_connection(false);
    let pool = Pool::new(site.options_at(site.server.port()).pool_opts(without_reset));
    let state = async |connection: &mut Conn| {
        connection
            .query_first::<(u64, u64, u64), _>(
                "SELECT CONNECTION_ID(), @@autocommit + 0, @@wait_timeout",
            )
            .await
    };
    let mut connection = pool.get_conn().await?;
    let before = state(&mut connection).await?;
    let mut connection = store.transaction(claim.clone(), connection).await?.commit().await?;
    assert_eq!(state(&mut connection).await?, before);
    let mut transaction = store.transaction(claim.clone(), connection).await?;
    transaction.query_drop(ADD).await?;
    drop(transaction);
    let mut transaction = store.transaction(claim, pool.get_conn().await?).await?;
    assert_ne!(state(&mut transaction).await?.unwrap().0, before.unwrap().0);
    assert_eq!(transaction.query_first(READ).await?, Some(0));
    Ok(())
}

// Proves: guarded-write, unknown-outcome
async fn the_next_transaction_settles_a_commit_without_an_answer(site: Site) -> Outcome {
    let store = site.direct().await?;
    let claim = claim_of(&store, Share::Exclusive, LASTING_MS).await?;
    let connection = Conn::new(site.options_at(site.proxy.port())).await?;
    let mut transaction = store.transaction(claim.clone(), connection).await?;
    transaction.query_drop(ADD).await?;
    let impatient = open(&site.url_at(site.server.port()).replace("40000", "1000")).await?;
    let error = impatient.transaction(claim.clone(), site.connection().await?).await.unwrap_err();
    check_error(&error, &[ErrorKind::Unavailable], &["earlier transaction"])?;
    // The check before the commit is answered with 11 bytes.
    site.proxy.cut_after(Direction::ToClient, 12)?;
    assert_eq!(kind(transaction.commit().await), Some(ErrorKind::Indeterminate));
    let mut next = store.transaction(claim, site.connection().await?).await?;
    assert_eq!(next.query_first(READ).await?, Some(1));
    Ok(())
}

async fn a_release_and_a_break_wait_for_the_open_transaction(site: Site) -> Outcome {
    let store = site.direct().await?;
    let claim = claim_of(&store, Share::Exclusive, LASTING_MS).await?;
    let transaction = store.transaction(claim.clone(), site.connection().await?).await?;
    let locks = Locker::new(open(&site.url_at(site.server.port()).replace("40000", "3000")).await?);
    let error = locks.break_lock(&JOB.parse()?, cerrojo::Break::Now).await.unwrap_err();
    let words = [JOB, "guarded transaction"];
    check_error(&error, &[ErrorKind::Unavailable, ErrorKind::Indeterminate], &words)?;
    assert_eq!(locks.holders(JOB).await?.len(), 1);
    transaction.commit().await?;
    site.locker().await?.break_lock(&JOB.parse()?, cerrojo::Break::Now).await?;
    assert_eq!(
        kind(store.transaction(claim, site.connection().await?).await),
        Some(ErrorKind::Lost)
    );
    Ok(())
}

/// A connection with an open transaction, under a grant of this name that soon ends.
async fn stuck(site: &Site, store: &MySql, name: &str, share: Share) -> Outcome<Conn> {
    let guard = Locker::new(store.clone()).acquire(name).share(share).ttl(ttl(3_000)).await?;
    let (statement, mut connection) = (store.guard_statement(&guard)?, site.connection().await?);
    connection.query_drop("START TRANSACTION").await?;
    connection.exec_drop(statement.sql(), statement.parameters().to_vec()).await?;
    statement.check(connection.affected_rows())?;
    guard.detach().await?;
    Ok(connection)
}

/// One read takes longer than the time for which the engine remembers the open transaction.
async fn a_far_holder_renews_beside_an_open_transaction(site: Site) -> Outcome {
    let (far, share) = (site.proxied().await?, "1/3".parse()?);
    let mut lease = granted(&far, &request(share, LASTING_MS)).await?;
    let _open = stuck(&site, &site.direct().await?, JOB, share).await?;
    until_ended(&far, 1).await?;
    site.proxy.delay(Direction::ToClient, millis(600))?;
    Ok(lease.renew().await?)
}

// Proves: bounded-cost
async fn waiters_behind_open_transactions_leave_connections_for_renewals(site: Site) -> Outcome {
    let (store, locks, mut open) = (site.direct().await?, site.locker().await?, Vec::new());
    let names = Vec::from_iter((0..12).map(|number| format!("name/{number}")));
    for name in &names {
        open.push(stuck(&site, &store, name, Share::Exclusive).await?);
    }
    let wait = |(locks, name): (Locker<_>, String)| async move {
        locks.acquire(name).wait(LONG * 3).await
    };
    let waiting = tokio::spawn(try_join_all(std::iter::repeat(locks).zip(names).map(wait)));
    let waits = "SELECT COUNT(*) FROM information_schema.processlist WHERE db = DATABASE() AND info LIKE 'SELECT 1 %FOR UPDATE%' \
                 AND info NOT LIKE '%NOWAIT%'";
    let mut counts = Vec::new();
    eventually("they are seen to wait 20 times", || {
        counts.extend(Some(site.sql(waits)?.parse::<u32>()?).filter(|count| *count > 0));
        Ok(counts.len() == 20)
    })
    .await?;
    assert!(counts.iter().all(|count| *count <= 2), "{counts:?}");
    drop(open);
    Ok(soon("all enter", waiting).await??.map(drop)?)
}

async fn one_transaction_after_another_does_not_keep_a_broken_lock(site: Site) -> Outcome {
    let (store, mut connection) = (site.direct().await?, site.connection().await?);
    let claim = claim_of(&store, Share::Exclusive, LASTING_MS).await?;
    let work = tokio::spawn(async move {
        loop {
            let mut transaction = match store.transaction(claim.clone(), connection).await {
                Ok(transaction) => transaction,
                Err(error) => return error,
            };
            transaction.query_drop(format!("{ADD}; DO SLEEP(0.1)")).await.unwrap();
            connection = transaction.commit().await.unwrap();
        }
    });
    eventually("it works", || Ok(site.value()? != "0")).await?;
    site.locker().await?.break_lock(&JOB.parse()?, cerrojo::Break::Now).await?;
    let at_the_break = site.value()?;
    assert_eq!(soon("its end", work).await??.kind(), ErrorKind::Lost);
    assert_eq!(site.value()?, at_the_break);
    Ok(())
}

// Proves: store-id
async fn a_claim_and_a_connection_of_another_store_are_refused(site: Site) -> Outcome {
    let (store, other) = (site.direct().await?, Site::on(site.server.clone())?);
    let foreign = claim_of(&other.direct().await?, Share::Exclusive, LASTING_MS).await?;
    check_error(
        &store.guard_statement(foreign).unwrap_err(),
        &[ErrorKind::Invalid],
        &["another store"],
    )?;
    // The same table of a new store is what a connection to another server finds.
    let claim = claim_of(&store, Share::Exclusive, LASTING_MS).await?;
    site.sql("DROP TABLE cerrojo_lock")?;
    for _ in 0..2 {
        let error = store.transaction(claim.clone(), site.connection().await?).await.unwrap_err();
        check_error(&error, &[ErrorKind::Invalid], &["does not lead to"])?;
        MySql::builder(&site.admin_url()).init().await?;
    }
    Ok(())
}

async fn a_record_that_was_deleted_by_hand_leaves_no_grant_behind(site: Site) -> Outcome {
    let store = site.direct().await?;
    let claim = claim_of(&store, Share::Exclusive, LASTING_MS).await?;
    site.sql("DELETE FROM cerrojo_lock WHERE name = 'job' AND token = 0")?;
    granted(&site.direct().await?, &lasting()).await?;
    assert_eq!(
        kind(store.transaction(claim, site.connection().await?).await),
        Some(ErrorKind::Lost)
    );
    Ok(())
}
