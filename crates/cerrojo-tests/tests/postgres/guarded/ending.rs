//! What is known of a transaction that has ended.

use std::{future::Future as _, pin::pin, task::Poll};

use cerrojo::{ErrorKind, Locker, clock, fence::Stale};
use cerrojo_testbed::{Direction, PgBouncer, Proxy};
use cerrojo_tests::{LONG, Outcome, millis, ttl, until};

use super::{
    entering::{overtake, stale},
    site::{NAME, Site},
};
use crate::server::{OnServer, ROLE, client, connect, lose_standby};

pub(crate) async fn a_transaction_that_is_dropped_changes_nothing_and_leaves_the_connection_fit(
    site: Site,
) -> Outcome {
    let ((store, locks), mut client) = (site.locks().await?, site.client().await?);
    let guard = locks.acquire(NAME).ttl(ttl(60_000)).await?;
    let transaction = store.transaction(&guard, &mut client).await?;
    transaction.execute(&site.add_one(), &[]).await?;
    drop(transaction);
    let transaction = store.transaction(&guard, &mut client).await?;
    transaction.execute(&site.add_one(), &[]).await?;
    transaction.rollback().await?;
    client.batch_execute(&site.add_one()).await?;
    assert_eq!(site.balance()?, 1);
    // The row is nobody's any more.
    Ok(guard.release().await?)
}

pub(crate) async fn a_transaction_dropped_while_it_begins_leaves_the_connection_fit(
    site: Site,
) -> Outcome {
    let ((store, locks), mut client) = (site.locks().await?, site.client().await?);
    let guard = locks.acquire(NAME).ttl(ttl(60_000)).await?;
    for polls in 0..4 {
        let mut beginning = pin!(store.transaction(&guard, &mut client));
        for _ in 0..polls {
            let poll = std::future::poll_fn(|cx| Poll::Ready(beginning.as_mut().poll(cx))).await;
            if poll.is_ready() {
                break;
            }
            tokio::task::yield_now().await;
        }
    }
    client.batch_execute(&site.add_one()).await?;
    assert_eq!(site.balance()?, 1);
    Ok(guard.release().await?)
}

pub(crate) async fn a_transaction_with_a_failed_statement_is_not_committed(site: Site) -> Outcome {
    let ((store, locks), mut client) = (site.locks().await?, site.client().await?);
    let guard = locks.acquire(NAME).ttl(ttl(60_000)).await?;
    let transaction = store.transaction(&guard, &mut client).await?;
    transaction.execute(&site.add_one(), &[]).await?;
    assert!(transaction.batch_execute("SELECT 1 / 0").await.is_err());
    let error = transaction.commit().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    client.batch_execute(&site.add_one()).await?;
    assert_eq!(site.balance()?, 1);
    Ok(())
}

/// The holder is alive and renews, but its transaction was idle.
// Proves: guarded-write
pub(crate) async fn a_commit_after_the_server_ended_the_session_says_that_nothing_was_done(
    site: Site,
) -> Outcome {
    let ((store, locks), mut client) = (site.locks().await?, site.client().await?);
    client.batch_execute("SET idle_in_transaction_session_timeout = '1500ms'").await?;
    let guard = locks.acquire(NAME).ttl(ttl(60_000)).await?;
    let transaction = store.transaction(&guard, &mut client).await?;
    transaction.execute(&site.add_one(), &[]).await?;
    until("the end of the session", async || Ok(transaction.is_closed())).await?;
    let error = transaction.commit().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    assert_eq!(site.balance()?, 0);
    Ok(guard.release().await?)
}

// Proves: guarded-write
pub(crate) async fn a_commit_after_the_lock_went_to_another_says_stale(site: Site) -> Outcome {
    let ((store, locks), mut client) = (site.locks().await?, site.client().await?);
    let guard = locks.acquire(NAME).ttl(ttl(1_500)).await?;
    let transaction = store.transaction(&guard, &mut client).await?;
    transaction.execute(&site.add_one(), &[]).await?;
    until("the end of the session", async || Ok(transaction.is_closed())).await?;
    let other = overtake(&site).await?;
    let error = transaction.commit().await.unwrap_err();
    let both = Stale { presented: guard.token().get(), highest: other.token().get() };
    assert_eq!((error.kind(), stale(&error)), (ErrorKind::Lost, Some(both)), "{error}");
    assert_eq!(site.balance()?, 0);
    Ok(())
}

// Proves: guarded-write
pub(crate) async fn a_cut_during_the_commit_says_indeterminate(site: Site) -> Outcome {
    let (store, locks) = site.locks().await?;
    let proxy = Proxy::start(site.server.port())?;
    let mut client = client(&site.client_url_at(proxy.port())).await?;
    let guard = locks.acquire(NAME).ttl(ttl(60_000)).await?;
    let transaction = store.transaction(&guard, &mut client).await?;
    // Without a statement to be closed, so that the next answer is that to the commit.
    transaction.batch_execute(&site.add_one()).await?;
    proxy.cut_after(Direction::ToClient, 0)?;
    let error = clock::within(LONG, transaction.commit()).await?.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Indeterminate, "{error}");
    assert_eq!(site.balance()?, 1, "the server had answered");
    Ok(())
}

/// The pooler reports the lost server with an error of its own.
// Proves: unknown-outcome
pub(crate) async fn a_pooler_that_lost_its_server_during_the_commit_says_indeterminate(
    site: Site,
) -> Outcome {
    let (store, locks) = site.locks().await?;
    let way = Proxy::start(site.server.port())?;
    let bouncer = PgBouncer::builder(&site.server).user(ROLE).by_port(way.port()).start()?;
    let mut client = client(&site.client_url_at(bouncer.port())).await?;
    let guard = locks.acquire(NAME).ttl(ttl(60_000)).await?;
    let transaction = store.transaction(&guard, &mut client).await?;
    transaction.batch_execute(&site.add_one()).await?;
    way.cut_after(Direction::ToClient, 0)?;
    let error = clock::within(LONG, transaction.commit()).await?.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Indeterminate, "{error}");
    assert_eq!(site.balance()?, 1, "the server had answered");
    Ok(())
}

/// An administrator ends the wait for a standby that is away, and the server answers with success.
// Proves: unknown-outcome
pub(crate) async fn a_commit_that_waits_for_no_standby_any_more_says_indeterminate(
    _: Site,
) -> Outcome {
    let site = Site::alone().await?;
    let store = connect(&format!("{}&call_limit_ms=500", site.url_at(site.server.port()))).await?;
    let mut client = site.client().await?;
    let guard = Locker::new(store.clone()).acquire(NAME).ttl(ttl(60_000)).await?;
    let transaction = store.transaction(&guard, &mut client).await?;
    transaction.batch_execute(&site.add_one()).await?;
    lose_standby(&site.server).await?;
    let cancel = "SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity
        WHERE wait_event = 'SyncRep' AND query LIKE '%COMMIT' AND clock_timestamp() > query_start + interval '1 s'";
    let (committed, cancelled) = tokio::join!(
        clock::within(LONG, transaction.commit()),
        until("a commit that waits", async || Ok(site.server.superuser_sql(cancel)? == "1")),
    );
    cancelled?;
    let error = committed?.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Indeterminate, "{error}");
    assert_eq!(site.balance()?, 1);
    Ok(())
}

pub(crate) async fn a_commit_slower_than_a_call_is_committed(site: Site) -> Outcome {
    let store = connect(&format!("{}&call_limit_ms=1000", site.url_at(site.server.port()))).await?;
    let proxy = Proxy::start(site.server.port())?;
    let mut client = client(&site.client_url_at(proxy.port())).await?;
    let guard = Locker::new(store.clone()).acquire(NAME).ttl(ttl(60_000)).await?;
    let transaction = store.transaction(&guard, &mut client).await?;
    transaction.batch_execute(&site.add_one()).await?;
    proxy.delay(Direction::ToClient, millis(1_100))?;
    transaction.commit().await?;
    assert_eq!(site.balance()?, 1);
    Ok(guard.release().await?)
}
