//! The cluster itself: restores, logins, elections and frozen members.

use std::{fs, time::Duration};

use cerrojo::{ErrorKind, Instant, LeaseState, Locker, Options, backend::etcd::Etcd};
use cerrojo_testbed::{EtcdCluster, EtcdServer, Proxy};
use cerrojo_tests::{LONG, Outcome, connected, kind_of, soon, ttl, until};

use super::{site::NAME, tools::gateway};

fn url(server: &EtcdServer) -> String {
    format!("etcd://{}", server.address())
}

/// Goes back to the snapshot, in place: with the same flags it has the same cluster id as before.
fn restore(server: &EtcdServer, snapshot: &str) -> Outcome {
    let members = server.etcdctl(&["member", "list"])?;
    let peer =
        members.split(", ").nth(3).ok_or("a member has an address for its peers")?.to_owned();
    server.stop()?;
    let data = server.folder().join("data");
    fs::remove_dir_all(&data)?;
    let data = data.display().to_string();
    let cluster = format!("node-0={peer}");
    let flags = ["--name", "node-0", "--initial-cluster", &cluster];
    let words = ["snapshot", "restore", snapshot, "--data-dir", &data];
    let peers = ["--initial-advertise-peer-urls", peer.as_str()];
    server.etcdctl(&[&words[..], &flags, &peers].concat())?;
    Ok(server.restart()?)
}

// Proves: store-id
pub(crate) async fn a_restored_cluster_is_another_store() -> Outcome {
    let server = EtcdServer::builder().fast().start()?;
    let url = url(&server);
    let locks = Locker::new(connected(|| Etcd::connect(&url)).await?);
    for _ in 0..20 {
        locks.acquire(NAME).await?.release().await?;
    }
    let snapshot = server.folder().join("snapshot").display().to_string();
    server.etcdctl(&["snapshot", "save", &snapshot])?;
    let before = locks.acquire(NAME).await?;
    restore(&server, &snapshot)?;
    until("a client of the old store grants nothing", async || {
        Ok(kind_of(&locks.try_acquire(NAME).await) == Some(ErrorKind::Corrupt))
    })
    .await?;
    let locks = Locker::new(connected(|| Etcd::connect(&url)).await?);
    let after = locks.acquire(NAME).wait(LONG).await?;
    assert_ne!(after.store_id(), before.store_id());
    let again = Locker::new(connected(|| Etcd::connect(&url)).await?).acquire("other").await?;
    assert_eq!(after.store_id(), again.store_id());
    Ok(())
}

/// After the restore, other programs write until the log index is as far ahead of the revision as before.
pub(crate) async fn whoever_has_seen_a_later_revision_tells_all_that_a_cluster_was_restored()
-> Outcome {
    let server = EtcdServer::builder().fast().start()?;
    let proxy = Proxy::start(server.port())?;
    let old = format!("etcd://{}", proxy.address());
    let locks = Locker::new(connected(|| Etcd::connect(&old)).await?);
    locks.acquire(NAME).await?.release().await?;
    let snapshot = server.folder().join("snapshot").display().to_string();
    server.etcdctl(&["snapshot", "save", &snapshot])?;
    for _ in 0..20 {
        locks.acquire(NAME).await?.release().await?;
    }
    let before = locks.acquire(NAME).await?;
    proxy.refuse()?;
    proxy.reset()?;
    restore(&server, &snapshot)?;
    for _ in 0..100 {
        gateway(&server.address(), "lease/grant", "{\"TTL\":60}")?;
    }
    proxy.heal()?;
    until("a client of the old store grants nothing", async || {
        Ok(kind_of(&locks.try_acquire(NAME).await) == Some(ErrorKind::Corrupt))
    })
    .await?;
    let url = url(&server);
    let after = Locker::new(connected(|| Etcd::connect(&url)).await?).acquire("other").await?;
    assert_ne!(after.store_id(), before.store_id());
    Ok(())
}

/// Follows the restore steps of docs/backends/etcd.md.
pub(crate) async fn a_restored_cluster_without_the_stores_key_is_another_store() -> Outcome {
    let server = EtcdServer::builder().fast().start()?;
    let url = url(&server);
    let connect = || Etcd::connect(&url);
    let before = Locker::new(connected(connect).await?).acquire(NAME).await?.store_id();
    let snapshot = server.folder().join("snapshot").display().to_string();
    server.etcdctl(&["snapshot", "save", &snapshot])?;
    restore(&server, &snapshot)?;
    for _ in 0..100 {
        gateway(&server.address(), "lease/grant", "{\"TTL\":60}")?;
    }
    server.etcdctl(&["del", "cerrojo/!store"])?;
    let after = Locker::new(connected(connect).await?).acquire("other").await?;
    assert_ne!(after.store_id(), before);
    Ok(())
}

pub(crate) async fn a_token_that_has_expired_is_renewed() -> Outcome {
    let server = EtcdServer::builder().fast().option("auth-token-ttl", "1").auth().start()?;
    let (url, password) = (url(&server), EtcdServer::ROOT_PASSWORD);
    let wrong = || Etcd::builder(&url).login("root", "wrong").connect();
    assert_eq!(kind_of(&connected(wrong).await), Some(ErrorKind::Invalid));
    let nobody = connected(|| Etcd::connect(&url)).await;
    assert_eq!(kind_of(&nobody), Some(ErrorKind::Invalid));
    let right = || Etcd::builder(&url).login("root", password).connect();
    let locks = Locker::new(connected(right).await?);
    for _ in 0..2 {
        locks.try_acquire(NAME).ttl(ttl(60_000)).await?.release().await?;
        cerrojo::clock::sleep(Duration::from_secs(3)).await;
    }
    Ok(())
}

/// A job may start while the cluster's machines are still booting.
pub(crate) async fn a_cluster_that_has_no_leader_yet_is_waited_for() -> Outcome {
    let cluster = EtcdCluster::of(&EtcdServer::builder().fast())?;
    let url = format!("etcd://{}", cluster.endpoints().join(","));
    let [_, second, third] = cluster.nodes();
    second.kill()?;
    third.kill()?;
    for _ in 0..4 {
        let error = Etcd::connect(&url).await.map(drop).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    }
    let mut options = Options::default();
    options.connect_patience = LONG * 2;
    let waiting = tokio::spawn(async move { cerrojo::connect(&url, options).await });
    cluster.restart()?;
    soon("a connection", waiting).await???;
    Ok(())
}

/// Each member is frozen once.
// Proves: short-outage
pub(crate) async fn a_frozen_member_is_soon_left() -> Outcome {
    let cluster = EtcdCluster::of(&EtcdServer::builder().fast())?;
    let url = format!("etcd://{}", cluster.endpoints().join(","));
    let locks = Locker::new(connected(|| Etcd::connect(&url)).await?);
    let guard = locks.acquire("kept").ttl(ttl(10_000)).await?;
    for node in cluster.nodes() {
        node.freeze()?;
        let frozen = Instant::now();
        locks.acquire(NAME).wait(LONG).await?.release().await?;
        let late = Instant::now().since(frozen);
        node.thaw()?;
        // An election may take another second.
        assert!(late < Duration::from_secs(4), "{late:?}");
        assert_ne!(guard.state(), LeaseState::Lost);
        cluster.leader()?;
    }
    Ok(guard.release().await?)
}
