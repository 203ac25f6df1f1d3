//! The servers themselves: their settings and limits, logins, restored data and frozen members.

use std::{collections::HashMap, fs, path::Path, process::Command, time::Duration};

use cerrojo::{
    Deadline, ErrorKind, FencedLocker, Instant, LeaseState, Locker, Options, Ttl,
    backend::zookeeper::ZooKeeper,
};
use cerrojo_testbed::{Proxy, ZooKeeperEnsemble, ZooKeeperServer};
use cerrojo_tests::{LONG, Outcome, kind_of, ttl, until};
use futures_util::future::try_join_all;

use super::site::{Locks, NAME, Site, opened};

/// What a server can read in one piece.
const MAX: usize = 1024 * 1024;

/// The end of a session logs all its paths in one transaction, which a starting server must be able to read.
pub(crate) async fn servers_restart_after_the_sessions_of_many_locks_have_ended() -> Outcome {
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
pub(crate) async fn more_jobs_than_connections_all_get_the_lock() -> Outcome {
    let server = ZooKeeperServer::builder().fast().option("maxClientCnxns", "6").start()?;
    let url = format!("zookeeper://{}", server.address());
    let first = patiently(&url, None).await?;
    let guard = first.acquire(NAME).ttl(ttl(60_000)).await?;
    let jobs = try_join_all((0..9).map(|number| job(&url, number)));
    // The holder keeps two connections to the end, and one stays free for the next holder.
    let holder = async {
        until("three waiters", async || Ok(first.waiters(NAME).await?.len() >= 3)).await?;
        Ok(guard.release().await?)
    };
    tokio::try_join!(holder, jobs).map(drop)
}

/// As `cerrojo release` and `cerrojo renew`, which ask once, while a waiter has the last connection for a moment.
pub(crate) async fn connect_outlasts_a_moment_without_a_free_connection() -> Outcome {
    let server = ZooKeeperServer::builder().fast().option("maxClientCnxns", "1").start()?;
    let other = patiently(&format!("zookeeper://{}", server.address()), None).await?;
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

async fn patiently(url: &str, first_ttl: Option<Ttl>) -> Outcome<FencedLocker> {
    let mut options = Options::default();
    (options.connect_patience, options.first_ttl) = (LONG, first_ttl);
    Ok(cerrojo::connect(url, options).await?.into_fenced()?)
}

/// As `cerrojo run`, or as `cerrojo acquire`, whose lease needs one more session. The first two do not name their TTL when they connect.
async fn job(url: &str, number: u32) -> Outcome {
    let locks = patiently(url, (number > 1).then_some(ttl(60_000))).await?;
    let guard = locks.acquire(NAME).ttl(ttl(60_000)).wait(LONG).await?;
    assert!(guard.remaining().as_secs() > 6, "held in the session for waiters");
    if number.is_multiple_of(2) {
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

/// A wrong password is reported when connecting, and no error shows it.
// Proves: safe-setup
pub(crate) async fn a_user_keeps_others_out(site: Site) -> Outcome {
    let url = |login: &str| format!("zookeeper://{login}{}{}", site.server.address(), site.root);
    let (_, locks) = opened(&url("ann:s3same@")).await?;
    let guard = locks.acquire(NAME).await?;
    for login in ["ann:0ther@", "bob:s3same@", ""] {
        let error = ZooKeeper::connect(&url(login)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().contains("password"), "{error}");
        assert!(!format!("{error:?}").contains("0ther"), "{error:?}");
    }
    let entry = format!("{}/{}", site.lock(), "x");
    assert!(site.client().await?.get_data(&entry).await.is_err(), "anybody may look");
    guard.release().await?;
    let (_, again) = opened(&url("ann:s3same@")).await?;
    Ok(again.acquire(NAME).await?.release().await?)
}

async fn grants_nothing(locks: &Locks) -> Outcome {
    until("a client of the old store grants nothing", async || {
        let answer = locks.try_acquire(NAME).ttl(ttl(5_000)).await;
        Ok(kind_of(&answer) == Some(ErrorKind::Corrupt))
    })
    .await
}

// Proves: store-id
pub(crate) async fn an_emptied_store_is_another_one() -> Outcome {
    let server = ZooKeeperServer::builder().fast().start()?;
    let url = format!("zookeeper://{}", server.address());
    let (_, locks) = opened(&url).await?;
    let before = locks.acquire(NAME).await?;
    server.restart_empty()?;
    grants_nothing(&locks).await?;
    let (_, locks) = opened(&url).await?;
    let after = locks.acquire(NAME).wait(LONG).await?;
    assert_ne!(after.store_id(), before.store_id());
    Ok(after.release().await?)
}

fn copy(from: &Path, to: &Path) -> Outcome {
    let copied = Command::new("cp").arg("-r").args([from, to]).status()?;
    copied.success().then_some(()).ok_or_else(|| "not copied".into())
}

/// The restored store has the same id, and would issue the same tokens again.
// Proves: store-id
pub(crate) async fn a_running_client_grants_nothing_after_a_restore() -> Outcome {
    let server = ZooKeeperServer::builder().fast().start()?;
    let (data, saved) = (server.folder().join("data"), server.folder().join("saved"));
    let (_, locks) = opened(&format!("zookeeper://{}", server.address())).await?;
    locks.acquire(NAME).await?.release().await?;
    server.stop()?;
    copy(&data, &saved)?;
    server.restart()?;
    for _ in 0..50 {
        locks.acquire(NAME).wait(LONG).await?.release().await?;
    }
    server.stop()?;
    fs::remove_dir_all(&data)?;
    fs::rename(&saved, &data)?;
    server.restart()?;
    grants_nothing(&locks).await
}

/// Follows the restore steps of docs/backends/zookeeper.md.
pub(crate) async fn tokens_go_on_after_a_restore_with_a_later_epoch() -> Outcome {
    const EPOCH: u64 = 496_000;
    let ensemble = ZooKeeperEnsemble::of(&ZooKeeperServer::builder().fast())?;
    let url = format!("zookeeper://{}", ensemble.endpoints().join(","));
    let (_, locks) = opened(&url).await?;
    let before = locks.acquire(NAME).wait(LONG).await?;
    let store = before.store_id();
    for node in ensemble.nodes() {
        copy(&node.folder().join("data"), &node.folder().join("saved"))?;
    }
    before.release().await?;
    for node in ensemble.nodes() {
        let [data, saved] = ["data", "saved"].map(|name| node.folder().join(name));
        node.kill()?;
        fs::remove_dir_all(&data)?;
        fs::rename(&saved, &data)?;
        fs::write(data.join("version-2/acceptedEpoch"), EPOCH.to_string())?;
    }
    ensemble.nodes().iter().try_for_each(ZooKeeperServer::restart)?;
    ensemble.await_complete()?;
    let restored = opened(&url).await?.1.acquire(NAME).wait(LONG).await?;
    assert_eq!(restored.store_id(), store);
    let epoch = restored.token().get() >> 32;
    assert!(epoch > EPOCH, "the epoch is {epoch}");
    Ok(restored.release().await?)
}

// Proves: short-outage
pub(crate) async fn a_frozen_member_is_left_within_five_seconds() -> Outcome {
    let ensemble = ZooKeeperEnsemble::of(&ZooKeeperServer::builder().fast())?;
    let (_, locks) = opened(&format!("zookeeper://{}", ensemble.endpoints().join(","))).await?;
    let guard = locks.acquire(NAME).ttl(ttl(60_000)).await?;
    let leader = ensemble.leader()?;
    for node in (0..3).filter(|node| *node != leader) {
        let node = &ensemble.nodes()[node];
        node.freeze()?;
        let frozen = Instant::now();
        locks.acquire("other").ttl(ttl(60_000)).wait(LONG).await?.release().await?;
        let late = Instant::now().since(frozen);
        node.thaw()?;
        ensemble.await_complete()?;
        assert!(late < Duration::from_secs(5), "acquired after {late:?}");
    }
    assert_eq!(guard.state(), LeaseState::Held);
    Ok(guard.release().await?)
}
