//! Settings that make a server refuse writes or lose locks, including a memory limit.

use std::fs;

use cerrojo::{
    ApproximateGuard, Break, ErrorKind, LeaseState, LockName,
    backend::redis::Redis,
    spi::{Acquired, Backend, Inspect, Lease, Request},
};
use cerrojo_testbed::{RedisCluster, RedisServer};
use cerrojo_tests::{
    LONG, Outcome, check_error, eventually, goes_on, is_lost, kind, test, ttl, warnings::warnings,
    works,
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
        // Proves: loss-on-time
        test("a_lock_that_is_evicted_is_lost_with_a_clear_error", evicted),
        test("full_memory_is_told_while_what_is_held_goes_on", full),
        // Proves: short-outage
        test("a_queued_waiter_enters_though_the_memory_is_full", waiting),
        // Proves: short-outage
        test("a_lock_is_broken_though_the_memory_is_full", breaking),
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
    // Saving fails, because a folder has the name of the server's file.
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

fn cluster_url(cluster: &RedisCluster) -> String {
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
    let error = connect(&cluster_url(&cluster)).await.err().ok_or("connected")?;
    let words = ["the node that the cluster announces as", "127.0.0.2:"];
    check_error(&error, &[ErrorKind::Unavailable], &words)
}

fn evicting() -> Outcome {
    let heard = warnings(|_| async {
        let builder = RedisServer::builder().option("maxmemory", "100mb");
        let cluster = RedisCluster::of(&builder.option("maxmemory-policy", "volatile-lru"))?;
        works(&connect(&cluster_url(&cluster)).await?, "a").await
    })?;
    assert!(heard.contains("may evict locks") && heard.contains("volatile-lru"), "{heard}");
    Ok(())
}

/// Writes other keys until this one is gone.
fn push_out(site: &Site, key: &str) -> Outcome {
    let (mut client, value) = (site.server.client()?, "x".repeat(100_000));
    for number in 0..10_000 {
        client.command(&["SET", &format!("filler-{number}"), &value])?;
        if client.command(&["EXISTS", key])? == "0" {
            return Ok(());
        }
    }
    Err("never full".into())
}

async fn evicted() -> Outcome {
    let builder = RedisServer::builder().option("maxmemory", "8mb");
    let site = Site::of(&builder.option("maxmemory-policy", "allkeys-lru"))?;
    let locks = site.locks().await?;
    let guard = locks.acquire("a").ttl(ttl(15_000)).await?;
    let until = guard.valid_until();
    push_out(&site, "cerrojo:{a}")?;
    let (name, owner) = (guard.name().clone(), guard.owner());
    let refused = locks.resume(&name, owner, ttl(15_000)).await.unwrap_err();
    check_error(&refused, &[ErrorKind::Lost], &["`a`", "not held by this owner any more"])?;
    assert_eq!(guard.valid_until(), until, "its own renewal is yet to come");
    is_lost(&guard).await?;
    assert_eq!(kind(guard.release().await), Some(ErrorKind::Lost));
    site.server.command(&["FLUSHALL"])?;
    works(&locks, "a").await
}

async fn full() -> Outcome {
    let site = Site::start()?;
    let locks = site.locks().await?;
    let held = locks.acquire("held").ttl(ttl(3_000)).await?;
    let given_back = locks.acquire("given-back").ttl(ttl(60_000)).await?;
    let waiting = {
        let locks = site.locks().await?;
        tokio::spawn(async move { locks.acquire("held").ttl(ttl(3_000)).wait(LONG).await })
    };
    eventually("a waiter", || site.has_key("cerrojo:{held}:line")).await?;
    site.server.command(&["CONFIG", "SET", "maxmemory", "500kb"])?;
    let refused = locks.try_acquire("new").await.unwrap_err();
    let words = ["memory is full", "never let it evict locks", &site.proxy.address()];
    check_error(&refused, &[ErrorKind::Unavailable], &words)?;
    goes_on(&held).await?;
    given_back.release().await?;
    held.release().await?;
    let entered = waiting.await??;
    goes_on(&entered).await?;
    site.server.command(&["CONFIG", "SET", "maxmemory", "0"])?;
    assert_eq!(entered.state(), LeaseState::Held);
    entered.release().await?;
    works(&locks, "new").await
}

/// The waiter polls while the lock is held, and again when the lease has ended. No keeper retries for it here.
async fn waiting() -> Outcome {
    let site = Site::start()?;
    site.server.command(&["SET", "cerrojo:{a}", "somebody", "PX", "6000"])?;
    let store = Redis::connect(&site.url("")).await?;
    let name: LockName = "a".parse()?;
    let request = Request::new(name.clone(), ttl(20_000)).with_wait(LONG);
    let waiting = {
        let (store, request) = (store.clone(), request.clone());
        tokio::spawn(async move { store.acquire(&request).await })
    };
    eventually("a waiter", || site.has_key("cerrojo:{a}:line")).await?;
    site.server.command(&["CONFIG", "SET", "maxmemory", "500kb"])?;
    let Acquired::Granted(mut lease) = waiting.await?? else { return Err("refused".into()) };
    lease.renew().await?;
    // As a request that crosses the hand-over, and finds no queue any more.
    assert!(matches!(store.acquire(&request).await?, Acquired::Granted(_)));
    lease.release().await?;
    let refused = store.acquire(&Request::new(name, ttl(20_000))).await;
    assert_eq!(kind(refused), Some(ErrorKind::Unavailable));
    Ok(())
}

async fn breaking() -> Outcome {
    let site = Site::start()?;
    let store = Redis::connect(&site.url("")).await?;
    let name: LockName = "a".parse()?;
    let request = Request::new(name.clone(), ttl(20_000));
    let Acquired::Granted(mut lease) = store.acquire(&request).await? else {
        return Err("refused".into());
    };
    site.server.command(&["CONFIG", "SET", "maxmemory", "500kb"])?;
    let broken = store.break_lock(&name, Break::AtExpiry).await?.ok_or("nobody held it")?;
    assert!(broken.broken, "{broken:?}");
    assert_eq!(kind(lease.renew().await), Some(ErrorKind::Lost));
    store.break_lock(&name, Break::Now).await?.ok_or("nobody held it")?;
    assert!(Inspect::holder(&store, &name).await?.is_none());
    Ok(())
}
