//! Servers that are set otherwise than most, and what is asked of them at once.

use std::collections::HashMap;

use cerrojo::{Deadline, ErrorKind, FencedLocker, Locker, Options, backend::zookeeper::ZooKeeper};
use cerrojo_testbed::{Proxy, ZooKeeperEnsemble, ZooKeeperServer};
use cerrojo_tests::{LONG, Outcome, ttl, until};
use futures_util::future::try_join_all;

use super::site::{NAME, opened};

/// What a server can read in one piece.
const MAX: usize = 1024 * 1024;

/// The paths of all that goes with a session are one transaction in the servers' log, which they read when they start.
pub(crate) async fn who_has_held_many_locks_leaves_servers_that_start_again() -> Outcome {
    let server = ZooKeeperServer::builder().fast().start()?;
    let url = format!("zookeeper://{}/{}", server.address(), "long".repeat(1_000));
    let (store, locks) = opened(&url).await?;
    let mut held = Vec::new();
    for number in 0..400 {
        held.push(locks.acquire(format!("{number}")).ttl(ttl(60_000)).wait(LONG).await?);
    }
    let mut sizes = HashMap::<_, usize>::new();
    for (session, path) in server.ephemerals()? {
        *sizes.entry(session).or_default() += path.len();
    }
    assert!(sizes.values().sum::<usize>() > MAX);
    assert!(sizes.values().all(|size| *size < MAX * 2 / 3), "{sizes:?}");
    for session in sizes.into_keys() {
        server.close_session(session)?;
    }
    drop((held, locks, store));
    server.restart()?;
    let (_, locks) = opened(&url).await?;
    Ok(locks.acquire("1").wait(LONG).await?.release().await?)
}

pub(crate) async fn a_login_is_enough_where_the_servers_want_one_before_all_else() -> Outcome {
    let server = ZooKeeperServer::builder().fast();
    let server = server.option("enforce.auth.enabled", "true");
    let server = server.option("enforce.auth.schemes", "digest").start()?;
    let (_, locks) = opened(&format!("zookeeper://ann:s3same@{}", server.address())).await?;
    locks.acquire(NAME).await?.release().await?;
    let error = ZooKeeper::connect(&format!("zookeeper://{}", server.address())).await;
    let error = error.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert!(error.to_string().contains("the login is refused or missing"), "{error}");
    Ok(())
}

pub(crate) async fn too_many_connections_are_told_by_the_name_of_the_setting() -> Outcome {
    let server = ZooKeeperServer::builder().fast().option("maxClientCnxns", "4").start()?;
    let url = format!("zookeeper://{}", server.address());
    let mut open = Vec::new();
    // On a busy machine the server may take so long to hang up that it seems to be silent.
    until("an error that names the setting", async || {
        let error = match ZooKeeper::connect(&url).await {
            Ok(store) => {
                open.push(Locker::new(store));
                return Ok(false);
            }
            Err(error) => error,
        };
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        Ok(error.to_string().contains("maxClientCnxns"))
    })
    .await?;
    assert!(open.len() < 5, "there is no limit");
    Ok(())
}

/// Each job has a store of its own, as a process has.
pub(crate) async fn more_jobs_than_connections_each_get_their_turn() -> Outcome {
    let server = ZooKeeperServer::builder().fast().option("maxClientCnxns", "6").start()?;
    let url = format!("zookeeper://{}", server.address());
    let first = patiently(&url).await?;
    let guard = first.acquire(NAME).ttl(ttl(60_000)).await?;
    let jobs = try_join_all((0..9).map(|number| job(&url, number % 2 == 0)));
    // The holder keeps two connections to the end, and one stays free for the waiter whose turn comes.
    let holder = async {
        until("three waiters", async || Ok(first.waiters(NAME).await?.len() >= 3)).await?;
        Ok(guard.release().await?)
    };
    tokio::try_join!(holder, jobs).map(drop)
}

/// As `cerrojo release` and `cerrojo renew`, which ask once, while a waiter has the last connection for a moment.
pub(crate) async fn connect_outlasts_a_moment_without_a_free_connection() -> Outcome {
    let server = ZooKeeperServer::builder().fast().option("maxClientCnxns", "1").start()?;
    let other = patiently(&format!("zookeeper://{}", server.address())).await?;
    let proxy = Proxy::start(server.port())?;
    let url = format!("zookeeper://{}", proxy.address());
    let leaving = async {
        // The attempt, and the probe that finds out why it has failed.
        until("a refusal", async || Ok(proxy.counts()?.connections_seen >= 2)).await?;
        Outcome::Ok(other.close(Deadline::after(LONG)).await?)
    };
    let (connected, left) = tokio::join!(ZooKeeper::connect(&url), leaving);
    connected?;
    left
}

async fn patiently(url: &str) -> Outcome<FencedLocker> {
    let mut options = Options::default();
    options.connect_patience = LONG;
    Ok(cerrojo::connect(url, options).await?.into_fenced()?)
}

/// As `cerrojo run`, or as `cerrojo acquire`, whose lease needs one more session.
async fn job(url: &str, detaches: bool) -> Outcome {
    let locks = patiently(url).await?;
    let guard = locks.acquire(NAME).ttl(ttl(60_000)).wait(LONG).await?;
    assert!(guard.remaining().as_secs() > 6, "held in the session for waiters");
    if detaches {
        let (name, owner) = (guard.name().clone(), guard.owner());
        guard.detach().await?;
        until("a release", async || Ok(locks.release(&name, owner).await.is_ok())).await?;
    } else {
        guard.release().await?;
    }
    Ok(locks.close(Deadline::after(LONG)).await?)
}

pub(crate) async fn local_sessions_are_refused_by_the_name_of_the_setting() -> Outcome {
    let member = ZooKeeperServer::builder().fast().option("localSessionsEnabled", "true");
    let ensemble = ZooKeeperEnsemble::of(&member)?;
    let (_, locks) = opened(&format!("zookeeper://{}", ensemble.endpoints().join(","))).await?;
    let error = locks.acquire(NAME).wait(LONG).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert!(error.to_string().contains("localSessionsUpgradingEnabled"), "{error}");
    Ok(())
}
