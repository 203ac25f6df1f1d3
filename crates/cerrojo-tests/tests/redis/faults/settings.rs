//! Settings of a server by which it refuses writes, or may lose locks.

use std::fs;

use cerrojo::{ApproximateGuard, ErrorKind, LeaseState};
use cerrojo_testbed::{RedisCluster, RedisServer};
use cerrojo_tests::{
    Outcome, check_error, eventually, goes_on, test, ttl, warnings::warnings, works,
};
use libtest_mimic::Trial;

use super::site::{Locks, Site, connect};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: short-outage
        test("a_replica_that_is_away_for_a_while_costs_no_lock", without_replica),
        // Proves: short-outage
        test("a_server_that_cannot_save_for_a_while_costs_no_lock", unsaved),
        test("a_cluster_that_announces_what_cannot_be_reached_is_told_of_it", announced),
        Trial::test("a_cluster_that_may_evict_locks_is_warned_of", evicting),
    ]
}

/// Nothing is granted, and what is held is at risk, not lost.
async fn refuses(site: &Site, locks: &Locks, held: &ApproximateGuard, setting: &str) -> Outcome {
    let error = locks.try_acquire("new").await.err().ok_or("granted")?;
    check_error(&error, &[ErrorKind::Unavailable], &[&site.proxy.address(), setting])?;
    eventually("a refused renewal", || Ok(held.state() != LeaseState::Held)).await?;
    assert_eq!(held.state(), LeaseState::AtRisk);
    Ok(())
}

async fn without_replica() -> Outcome {
    let builder = RedisServer::builder().option("min-replicas-to-write", "1");
    let (site, replica) = (Site::of(&builder)?, RedisServer::start()?);
    replica.replica_of(&site.server)?;
    let locks = site.locks().await?;
    eventually("a good replica", || Ok(site.server.info("min_slaves_good_slaves")? == "1")).await?;
    let held = locks.acquire("held").ttl(ttl(15_000)).await?;
    replica.kill()?;
    eventually("no good replica", || Ok(site.server.info("min_slaves_good_slaves")? == "0"))
        .await?;
    refuses(&site, &locks, &held, "`min-replicas-to-write`").await?;
    replica.restart()?;
    goes_on(&held).await?;
    Ok(held.release().await?)
}

async fn unsaved() -> Outcome {
    let site = Site::of(&RedisServer::builder().option("save", "900 1"))?;
    let locks = site.locks().await?;
    let held = locks.acquire("held").ttl(ttl(15_000)).await?;
    // Its file cannot be put where a folder is.
    let folder = site.server.socket().with_file_name("data").join("dump.rdb");
    fs::create_dir(&folder)?;
    save(&site, "err").await?;
    refuses(&site, &locks, &held, "`stop-writes-on-bgsave-error no`").await?;
    fs::remove_dir(&folder)?;
    save(&site, "ok").await?;
    goes_on(&held).await?;
    Ok(held.release().await?)
}

async fn save(site: &Site, outcome: &str) -> Outcome {
    site.server.command(&["BGSAVE"])?;
    eventually("a save", || Ok(site.server.info("rdb_last_bgsave_status")? == outcome)).await
}

fn url(cluster: &RedisCluster) -> String {
    let addresses: Vec<_> = cluster.nodes().iter().map(RedisServer::address).collect();
    format!("redis+cluster://{}", addresses.join(","))
}

async fn announced() -> Outcome {
    let cluster = RedisCluster::of(
        &RedisServer::builder()
            .option("cluster-announce-hostname", "127.0.0.2")
            .option("cluster-preferred-endpoint-type", "hostname"),
    )?;
    eventually("all hosts' names", || {
        let slots = cluster.nodes()[0].command(&["CLUSTER", "SLOTS"])?.to_string();
        Ok(slots.matches("127.0.0.2").count() >= 3)
    })
    .await?;
    let error = connect(&url(&cluster)).await.err().ok_or("connected")?;
    let words = ["the node that the cluster announces as", "127.0.0.2:"];
    check_error(&error, &[ErrorKind::Unavailable], &words)
}

fn evicting() -> Outcome {
    let heard = warnings(|_| async {
        let builder = RedisServer::builder().option("maxmemory", "100mb");
        let cluster = RedisCluster::of(&builder.option("maxmemory-policy", "volatile-lru"))?;
        works(&connect(&url(&cluster)).await?, "a").await
    })?;
    assert!(heard.contains("may evict locks") && heard.contains("volatile-lru"), "{heard}");
    Ok(())
}
