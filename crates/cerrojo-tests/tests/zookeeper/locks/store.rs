//! The servers themselves: users, other data in the place of the first, members that stand still.

use std::{fs, path::Path, process::Command, time::Duration};

use cerrojo::{ErrorKind, Instant, LeaseState, backend::zookeeper::ZooKeeper};
use cerrojo_testbed::{ZooKeeperEnsemble, ZooKeeperServer};
use cerrojo_tests::{LONG, Outcome, kind_of, ttl, until};

use super::site::{Locks, NAME, Site, opened};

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

/// It has the same id, and would give out the same tokens once more.
// Proves: store-id
pub(crate) async fn data_that_were_put_back_grant_nothing() -> Outcome {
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

/// As the page says: `acceptedEpoch` is set before the servers start.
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
