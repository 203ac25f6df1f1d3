//! Tables that are missing, taken away, or another's.

use cerrojo::{ErrorKind, backend::postgres::Postgres};
use cerrojo_tests::{LONG, Outcome, check_error, goes_on, is_lost, kind, ttl, until, works};
use libtest_mimic::Trial;

use super::{
    refused::refused,
    site::{Site, connect, until_told},
};
use crate::server::{Locks, Shared};

pub(crate) fn tests(shared: &Shared) -> Vec<Trial> {
    vec![
        // Proves: safe-setup
        shared.test("a_store_that_is_not_there_is_told_and_how_to_make_it", missing),
        shared.test("tables_dropped_under_a_client_are_told_and_the_lock_is_lost", dropped),
        // Proves: store-id
        shared.test("tables_made_anew_are_another_store", another_store),
        shared.test("tables_made_anew_behind_a_clients_back_are_another_store", unasked),
        shared.test("a_store_of_a_newer_version_is_told", newer),
        shared.test("tables_may_be_made_again_and_again_while_they_are_used", made_again),
    ]
}

const ADVICE: &str = "run `cerrojo store init`, or Postgres::builder(url).init()";

async fn missing(site: Site) -> Outcome {
    let url = site.url("");
    site.drop_tables()?;
    refused(&url, ErrorKind::Invalid, &["42883", ADVICE]).await?;
    let nowhere = format!("{url}&schema=nowhere");
    refused(&nowhere, ErrorKind::Invalid, &["3F000", ADVICE]).await?;
    site.make_tables()?;
    works(&connect(&url).await?, "a").await
}

async fn dropped(site: Site) -> Outcome {
    let locks = site.locks().await?;
    let guard = locks.acquire("a").ttl(ttl(3_000)).await?;
    let kept = locks.acquire("kept").ttl(ttl(60_000)).await?;
    site.drop_tables()?;
    until_told(&locks, ErrorKind::Invalid, &[ADVICE]).await?;
    is_lost(&guard).await?;
    let released = kept.release().await;
    assert!(released.is_err());
    Ok(())
}

/// The tokens of recreated tables must not be compared with those of the old tables.
async fn another_store(site: Site) -> Outcome {
    let locks = site.locks().await?;
    let guard = locks.acquire("a").ttl(ttl(60_000)).await?;
    let before = guard.store_id();
    by_both(&site, &locks).await?;
    site.drop_tables()?;
    until_told(&locks, ErrorKind::Invalid, &[ADVICE]).await?;
    site.make_tables()?;
    let words = ["now leads to another store", "tokens cannot be compared"];
    let asking = (0..20).map(|_| {
        let locks = locks.clone();
        tokio::spawn(async move { until_told(&locks, ErrorKind::Corrupt, &words).await })
    });
    for asking in asking.collect::<Vec<_>>() {
        asking.await??;
    }
    assert_ne!(kind(guard.release().await), None);
    let anew = site.locks().await?;
    let guard = anew.acquire("a").wait(LONG).await?;
    assert_ne!(guard.store_id(), before);
    guard.release().await?;
    until_told(&locks, ErrorKind::Corrupt, &words).await
}

/// The client sent nothing while the tables were missing, and still has its connections.
async fn unasked(site: Site) -> Outcome {
    let locks = site.locks().await?;
    by_both(&site, &locks).await?;
    site.drop_tables()?;
    site.make_tables()?;
    assert_eq!(site.connections().await?, 2);
    let granted = locks.try_acquire("a").await;
    assert!(granted.is_err(), "{granted:?}");
    until_told(&locks, ErrorKind::Corrupt, &["now leads to another store"]).await
}

/// What many ask together goes by both connections for requests.
async fn by_both(site: &Site, locks: &Locks) -> Outcome {
    while site.connections().await? < 2 {
        let asking = (0..200).map(|number| {
            let locks = locks.clone();
            tokio::spawn(async move { locks.try_acquire(format!("n{number}").as_str()).await })
        });
        for asking in asking.collect::<Vec<_>>() {
            asking.await??.release().await?;
        }
    }
    Ok(())
}

async fn newer(site: Site) -> Outcome {
    let locks = site.locks().await?;
    let version = |version: i32| {
        let store = format!("cerrojo.{}_store", site.table);
        site.server.superuser_sql(&format!("UPDATE {store} SET version = {version}")).map(drop)
    };
    version(1_000)?;
    let words = ["the store has schema 1000", "use the newer version"];
    refused(&site.url(""), ErrorKind::Invalid, &words).await?;
    site.cut_by_server()?;
    until("no connection", async || Ok(site.connections().await? == 0)).await?;
    until_told(&locks, ErrorKind::Invalid, &words).await?;
    let sql = Postgres::builder("postgres://ignored").table(&site.table).init_sql()?;
    let init = site.server.superuser_sql(&sql).unwrap_err().to_string();
    assert!(init.contains("the store has schema 1000, which is newer"), "{init}");
    version(1)?;
    // Calls share a connection attempt, which may have read the newer version.
    until("a grant", async || match locks.acquire("a").wait(LONG).await {
        Ok(guard) => Ok(guard.release().await.map(|()| true)?),
        Err(error) => check_error(&error, &[ErrorKind::Invalid], &words).map(|()| false),
    })
    .await?;
    works(&locks, "a").await
}

async fn made_again(site: Site) -> Outcome {
    let locks = site.locks().await?;
    let guard = locks.acquire("a").ttl(ttl(9_000)).await?;
    for _ in 0..3 {
        site.make_tables()?;
        works(&locks, "b").await?;
    }
    goes_on(&guard).await?;
    Ok(guard.release().await?)
}
