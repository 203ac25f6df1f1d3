//! A grant waits until a guarded transaction ends, whatever the clocks say. The server limits how long that transaction may idle.

use std::sync::Arc;

use cerrojo::{ErrorKind, LeaseState, clock, spi::Break};
use cerrojo_tests::{LONG, Outcome, soon, ttl, until};
use tokio::task::JoinHandle;
use tokio_postgres::Client;

use super::site::{NAME, Site};
use crate::server::{OnServer, fast, start};

/// Stays inside, at work, and sees that nobody comes in meanwhile.
async fn stay<T>(client: &tokio_postgres::Client, entering: &JoinHandle<T>) -> Outcome {
    for _ in 0..12 {
        client.batch_execute("SELECT pg_sleep(0.25)").await?;
        assert!(!entering.is_finished(), "a grant came before the transaction had ended");
    }
    Ok(())
}

// Proves: guarded-write
pub(crate) async fn an_acquire_after_the_expiry_waits_for_the_transaction(site: Site) -> Outcome {
    let ((store, locks), mut client) = (site.locks().await?, site.client().await?);
    let other = site.locks().await?.1;
    let guard = locks.acquire(NAME).ttl(ttl(2_500)).await?;
    let transaction = store.transaction(&guard, &mut client).await?;
    transaction.execute(&site.add_one(), &[]).await?;
    let name = guard.name().clone();
    // It may have ended already.
    drop(guard.detach().await);
    let entering = tokio::spawn(async move { other.acquire(NAME).wait(LONG).await });
    stay(&transaction, &entering).await?;
    assert!(locks.holder(&name).await?.is_none(), "the lease has not ended");
    transaction.commit().await?;
    let guard = soon("a grant", entering).await???;
    assert_eq!(site.balance()?, 1);
    Ok(guard.release().await?)
}

// Proves: guarded-write
pub(crate) async fn a_hand_over_waits_for_the_transaction(site: Site) -> Outcome {
    let ((store, locks), mut client) = (site.locks().await?, site.client().await?);
    let guard = locks.acquire(NAME).ttl(ttl(60_000)).await?;
    let transaction = store.transaction(&guard, &mut client).await?;
    transaction.execute(&site.add_one(), &[]).await?;
    let other = site.locks().await?.1;
    let entering = tokio::spawn(async move { other.acquire(NAME).wait(LONG).await });
    let waiting = format!("SELECT count(*) FROM cerrojo.{}_waiter", site.table);
    until("a waiter", async || Ok(site.server.superuser_sql(&waiting)? == "1")).await?;
    let releasing = tokio::spawn(guard.release());
    stay(&transaction, &entering).await?;
    transaction.commit().await?;
    // It is asked for longer than a call may take.
    if let Err(error) = soon("a release", releasing).await?? {
        assert_eq!(error.kind(), ErrorKind::Indeterminate, "{error}");
    }
    let guard = soon("a grant", entering).await???;
    assert_eq!(site.balance()?, 1);
    Ok(guard.release().await?)
}

// Proves: guarded-write
pub(crate) async fn a_break_waits_for_the_transaction(site: Site) -> Outcome {
    let ((store, locks), mut client) = (site.locks().await?, site.client().await?);
    let guard = locks.acquire(NAME).ttl(ttl(60_000)).await?;
    let transaction = store.transaction(&guard, &mut client).await?;
    transaction.execute(&site.add_one(), &[]).await?;
    let breaking = site.locks().await?.1;
    let breaking = tokio::spawn(async move {
        // Each try has a time limit, and says so.
        while breaking.break_lock(&NAME.parse().unwrap(), Break::Now).await.is_err() {}
        breaking.acquire(NAME).wait(LONG).await
    });
    stay(&transaction, &breaking).await?;
    transaction.commit().await?;
    let other = soon("a grant", breaking).await???;
    assert!(other.token() > guard.token());
    assert_eq!(site.balance()?, 1);
    Ok(())
}

// Proves: guarded-write
pub(crate) async fn a_transaction_of_three_ttls_keeps_its_lease(site: Site) -> Outcome {
    let ((store, locks), mut client) = (site.locks().await?, site.client().await?);
    let guard = locks.acquire(NAME).ttl(ttl(3_000)).await?;
    let transaction = store.transaction(&guard, &mut client).await?;
    let before = guard.renewals();
    for _ in 0..9 {
        transaction.batch_execute("SELECT pg_sleep(1)").await?;
    }
    transaction.execute(&site.add_one(), &[]).await?;
    assert!(guard.renewals() >= before + 3, "{} renewals", guard.renewals() - before);
    assert_ne!(guard.state(), LeaseState::Lost);
    transaction.commit().await?;
    clock::within(LONG, guard.release()).await??;
    assert_eq!(site.balance()?, 1);
    Ok(())
}

/// The server shows the second in milliseconds, without saying so.
const LIMITS: [&str; 2] = ["idle_in_transaction_session_timeout", "tcp_user_timeout"];

async fn limits(client: &Client) -> Outcome<[String; 2]> {
    let mut shown = LIMITS.map(str::to_owned);
    for limit in &mut shown {
        let row = client.query_one(&format!("SHOW {limit}"), &[]).await?;
        *limit = row.get(0);
    }
    Ok(shown)
}

pub(crate) async fn the_shorter_limit_counts_and_none_stays(site: Site) -> Outcome {
    let (store, locks) = site.locks().await?;
    let long = locks.acquire("long").ttl(ttl(60_000)).await?;
    let short = locks.acquire("short").ttl(ttl(20_000)).await?;
    let mut client = site.client().await?;
    let before = limits(&client).await?;
    let transaction = store.transaction(&long, &mut client).await?;
    assert_eq!(limits(&transaction).await?, ["1min", "60000"]);
    transaction.commit().await?;
    assert_eq!(limits(&client).await?, before);

    let transaction = client.transaction().await?;
    store.enter(&short, &transaction).await?;
    store.enter(&long, &transaction).await?;
    assert_eq!(limits(transaction.client()).await?, ["20s", "20000"]);
    transaction.rollback().await?;

    client.batch_execute("SET idle_in_transaction_session_timeout = '30s'").await?;
    let transaction = store.transaction(&long, &mut client).await?;
    assert_eq!(limits(&transaction).await?, ["30s", "60000"]);
    Ok(transaction.commit().await?)
}

/// The test's server has two-phase commit switched on.
pub(crate) async fn a_guarded_transaction_cannot_be_prepared(_: Site) -> Outcome {
    let server = start(&fast().option("max_prepared_transactions", "2"))?;
    let site = Site::on(Arc::new(server)).await?;
    let ((store, locks), mut client) = (site.locks().await?, site.client().await?);
    let guard = locks.acquire("a").ttl(ttl(60_000)).await?;
    let transaction = store.transaction(&guard, &mut client).await?;
    transaction.batch_execute(&site.add_one()).await?;
    assert!(transaction.batch_execute("PREPARE TRANSACTION 'forgotten'").await.is_err());
    drop(transaction);
    assert_eq!(site.balance()?, 0);
    Ok(guard.release().await?)
}
