//! Servers and networks that go away and come back.

use cerrojo::{AnyLocker, ErrorKind, Options, backend::postgres::Postgres};
use cerrojo_tests::{LONG, Outcome, check_error, goes_on, kind, millis, test, ttl, until};
use libtest_mimic::Trial;

use super::site::{Site, waiter};
use crate::server::{OnServer, ROLE, Shared};

pub(crate) fn tests(shared: &Shared) -> Vec<Trial> {
    vec![
        // Proves: short-outage
        test("a_server_killed_and_back_within_the_ttl_loses_nothing", killed_briefly),
        // Proves: short-outage
        test("a_server_restarted_in_order_loses_neither_holder_nor_waiters", restarted),
        shared.test("connections_ended_by_the_server_are_made_anew", ended_by_server),
        test("who_connects_with_patience_waits_for_a_server_that_starts", starts),
        shared.test("who_connects_with_patience_waits_for_a_free_connection", full),
    ]
}

async fn killed_briefly() -> Outcome {
    let site = Site::alone().await?;
    let (locks, others) = (site.locks().await?, site.locks().await?);
    let guard = locks.acquire("a").ttl(ttl(30_000)).await?;
    let waiting = waiter(others, "a", 30_000);
    site.until_waiting("a", 1).await?;
    site.server.kill()?;
    site.server.restart()?;
    assert_eq!(kind(locks.acquire("a").wait(millis(2_000)).await), Some(ErrorKind::Contended));
    // By a connection that nobody has found dead yet it is unknown at first, and asked again.
    drop(guard.release().await);
    Ok(waiting.await??.release().await?)
}

async fn restarted() -> Outcome {
    let site = Site::alone().await?;
    let (locks, others) = (site.locks().await?, site.locks().await?);
    let guard = locks.acquire("a").ttl(ttl(12_000)).await?;
    let waiting = waiter(others, "a", 12_000);
    site.until_waiting("a", 1).await?;
    site.server.restart()?;
    goes_on(&guard).await?;
    assert!(!waiting.is_finished());
    guard.release().await?;
    Ok(waiting.await??.release().await?)
}

async fn ended_by_server(site: Site) -> Outcome {
    let (locks, others) = (site.locks().await?, site.locks().await?);
    let guard = locks.acquire("a").ttl(ttl(6_000)).await?;
    let waiting = waiter(others, "a", 6_000);
    site.until_waiting("a", 1).await?;
    for _ in 0..3 {
        assert!(site.cut_by_server()? > 0);
        goes_on(&guard).await?;
    }
    guard.release().await?;
    let next = waiting.await??;
    goes_on(&next).await?;
    next.release().await?;
    until("six connections at most", async || Ok(site.connections().await? <= 6)).await
}

/// As a job does that is started together with its server.
async fn starts() -> Outcome {
    let site = Site::alone().await?;
    let url = site.url_of(ROLE, &site.server.address(), "");
    site.server.kill()?;
    assert_eq!(kind(Postgres::connect(&url).await), Some(ErrorKind::Unavailable));
    let connecting = connect_patiently(url);
    site.server.restart()?;
    connecting.await?
}

async fn full(site: Site) -> Outcome {
    let role = &site.table;
    site.server.create_role(role, "CONNECTION LIMIT 0")?;
    let url = site.url_of(role, &site.server.address(), "");
    site.server.superuser_sql(&Postgres::builder(&url).grant_to(role).init_sql()?)?;
    let error = Postgres::connect(&url).await.unwrap_err();
    check_error(&error, &[ErrorKind::Unavailable], &["53300", "raise max_connections"])?;
    let connecting = connect_patiently(url);
    site.server.superuser_sql(&format!("ALTER ROLE {role} CONNECTION LIMIT 3"))?;
    connecting.await?
}

/// Ready when a lock has been taken and given back.
pub(crate) fn connect_patiently(url: String) -> tokio::task::JoinHandle<Outcome> {
    let mut options = Options::default();
    options.connect_patience = LONG;
    tokio::spawn(async move {
        match cerrojo::connect(&url, options).await? {
            AnyLocker::Fenced(locks) => Ok(locks.acquire("a").wait(LONG).await?.release().await?),
            _ => Err("approximate".into()),
        }
    })
}
