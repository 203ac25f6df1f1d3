//! A cluster that loses a node.

use cerrojo::{ApproximateGuard, ErrorKind, Instant, LeaseState, backend::redis::Redis, clock};
use cerrojo_testbed::{RedisCluster, RedisServer};
use cerrojo_tests::{
    LONG, Outcome, check_error, eventually, goes_on, is_lost, kind, millis, test, ttl, until, works,
};
use libtest_mimic::Trial;

use super::site::{Locks, connect};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test("a_killed_node_of_a_cluster_loses_its_locks_and_no_others", killed_node),
        // Proves: short-outage
        test("a_node_of_a_cluster_that_hangs_keeps_nobody_out", hung_node),
        // Proves: short-outage
        test("a_slot_that_moves_takes_no_lock_away", moving_slot),
        test("locks_are_listed_after_a_failover", listed_after_failover),
        test("locks_are_listed_where_nodes_have_names", listed_by_names),
        test("one_node_of_several_is_refused", one_node),
        test("braces_and_a_foreign_format_are_refused_on_a_cluster", braces),
    ]
}

fn url(cluster: &RedisCluster, options: &str) -> String {
    let addresses: Vec<_> = cluster.nodes().iter().map(RedisServer::address).collect();
    format!("redis+cluster://{}?{options}", addresses.join(","))
}

/// A name whose node is to fail, and those of other nodes.
fn names(cluster: &RedisCluster) -> std::io::Result<(String, Vec<String>)> {
    let port = |name: &str| cluster.node_of(&format!("cerrojo:{{{name}}}")).map(RedisServer::port);
    let first = "a".to_owned();
    let doomed = port(&first)?;
    let mut others = Vec::new();
    for name in ('b'..='z').map(String::from) {
        if port(&name)? != doomed {
            others.push(name);
        }
    }
    Ok((first, others))
}

async fn killed_node() -> Outcome {
    let cluster = RedisCluster::start()?;
    let locks = connect(&url(&cluster, "call_limit_ms=1000")).await?;
    let (doomed, others) = names(&cluster)?;
    let lost = locks.acquire(doomed.as_str()).ttl(ttl(3_000)).await?;
    let mut held = Vec::new();
    for name in &others {
        held.push(locks.acquire(name.as_str()).ttl(ttl(6_000)).await?);
    }
    let node = cluster.node_of(&format!("cerrojo:{{{doomed}}}"))?;
    node.kill()?;
    let until = lost.valid_until().ok_or("lost at once")?;
    is_lost(&lost).await?;
    let late = Instant::now().since(until);
    assert!(late < millis(2_000), "{late:?} after the end of validity");
    let renewed: Vec<_> = held.iter().map(ApproximateGuard::renewals).collect();
    eventually("renewals of all others", || {
        Ok(held.iter().zip(&renewed).all(|(guard, before)| guard.renewals() >= before + 2))
    })
    .await?;
    assert!(held.iter().all(|guard| guard.state() != LeaseState::Lost));
    let refused =
        clock::within(millis(8_000), locks.try_acquire(doomed.as_str()).into_future()).await?;
    let refused = kind(refused);
    assert!(
        matches!(refused, Some(ErrorKind::Unavailable | ErrorKind::Indeterminate)),
        "{refused:?}"
    );
    for guard in held {
        guard.release().await?;
    }
    works(&locks, &others[0]).await?;
    node.restart()?;
    works(&locks, &doomed).await
}

/// A client that connects while a node hangs can use the locks of all other nodes.
async fn hung_node() -> Outcome {
    let cluster = RedisCluster::start()?;
    let ((doomed, others), node) = (names(&cluster)?, cluster.node_of(LOCK)?);
    node.freeze()?;
    let locks = connect(&url(&cluster, "")).await?;
    for name in others {
        locks.acquire(name.as_str()).await?.release().await?;
    }
    node.thaw()?;
    works(&locks, &doomed).await
}

/// The key that decides the slot of the lock `a`.
const LOCK: &str = "cerrojo:{a}";

async fn moving_slot() -> Outcome {
    let cluster = RedisCluster::start()?;
    let (locks, other) = (connect(&url(&cluster, "")).await?, connect(&url(&cluster, "")).await?);
    let held = locks.acquire("a").ttl(ttl(3_000)).await?;
    let moving = cluster.move_slot(LOCK)?;
    // Beside the lock there is no queue: some keys of a script are missing.
    goes_on(&held).await?;
    moving.take(LOCK)?;
    goes_on(&held).await?;
    assert!(other.holder(held.name()).await?.is_some(), "it has no holder");
    assert_eq!(kind(other.try_acquire("a").await), Some(ErrorKind::Contended));
    held.release().await?;
    // Neither node has a key of the lock.
    works(&other, "a").await?;
    let held = locks.acquire("a").await?;
    // A refused client is told the expiry.
    let refusals = || cluster.nodes().each_ref().map(|node| node.info("cmdstat_pttl").ok());
    let before = refusals();
    let waiting = tokio::spawn(async move { other.acquire("a").ttl(ttl(3_000)).wait(LONG).await });
    eventually("a waiter", || Ok(refusals() != before)).await?;
    held.release().await?;
    let entered = waiting.await??;
    goes_on(&entered).await?;
    moving.finish()?;
    goes_on(&entered).await?;
    entered.release().await?;
    works(&locks, "a").await?;
    moving_readers(&cluster, &locks).await
}

/// While their keys are on two nodes, a renewal fails and is no loss.
async fn moving_readers(cluster: &RedisCluster, locks: &Locks) -> Outcome {
    let reader = || locks.try_acquire("b").shared().ttl(ttl(60_000));
    let (first, second) = (reader().await?, reader().await?);
    let renew = || locks.renew(first.name(), first.owner(), ttl(60_000));
    let moving = cluster.move_slot("cerrojo:{b}")?;
    renew().await?;
    moving.take("cerrojo:{b}")?;
    assert_eq!(kind(renew().await), Some(ErrorKind::Unavailable));
    moving.take("cerrojo:{b}:shares")?;
    moving.take("cerrojo:{b}:ends")?;
    renew().await?;
    second.release().await?;
    moving.finish()?;
    assert_eq!(locks.holders("b").await?.len(), 1);
    first.release().await?;
    Ok(locks.try_acquire("b").await?.release().await?)
}

/// With a lock on each node.
async fn are_listed(locks: &Locks) -> Outcome {
    let listed = locks.list(None, 100).await?;
    let names: Vec<_> = listed.iter().map(|holder| holder.name.as_str()).collect();
    assert_eq!(names, ["a", "b", "c", "d", "e", "f"]);
    Ok(())
}

async fn hold_six(locks: &Locks) -> Outcome {
    for name in ["a", "b", "c", "d", "e", "f"] {
        locks.acquire(name).ttl(ttl(120_000)).await?.detach().await?;
    }
    Ok(())
}

async fn listed_after_failover() -> Outcome {
    let cluster = RedisCluster::start()?;
    let locks = connect(&url(&cluster, "")).await?;
    let replica = cluster.add_replica(&RedisServer::builder())?;
    hold_six(&locks).await?;
    are_listed(&locks).await?;
    let [first, ..] = cluster.nodes();
    replica.server().await_sync(first)?;
    first.kill()?;
    replica.await_promotion()?;
    eventually_listed(&locks).await?;
    eventually_listed(&connect(&url(&cluster, "")).await?).await
}

/// Each node has to hear of the promotion.
async fn eventually_listed(locks: &Locks) -> Outcome {
    until("a list", async || Ok(are_listed(locks).await.is_ok())).await
}

async fn listed_by_names() -> Outcome {
    let named = RedisServer::builder()
        .option("cluster-announce-hostname", "localhost")
        .option("cluster-preferred-endpoint-type", "hostname");
    let cluster = RedisCluster::of(&named)?;
    let locks = connect(&url(&cluster, "")).await?;
    hold_six(&locks).await?;
    are_listed(&locks).await
}

async fn one_node() -> Outcome {
    let cluster = RedisCluster::start()?;
    let [first, ..] = cluster.nodes();
    let address = first.address();
    let refused = Redis::connect(&format!("redis://{address}")).await.unwrap_err();
    check_error(&refused, &[ErrorKind::Invalid], &[&format!("redis+cluster://{address}")])?;
    // A node that has all slots has all locks.
    let alone = RedisServer::builder().clustered().start()?;
    alone.add_slots(0..=16_383)?;
    eventually("a cluster of one", || {
        Ok(alone.command(&["CLUSTER", "INFO"])?.to_string().contains("cluster_state:ok"))
    })
    .await?;
    works(&connect(&format!("redis://{}", alone.address())).await?, "a").await
}

async fn braces() -> Outcome {
    let cluster = RedisCluster::start()?;
    let foreign = connect(&url(&cluster, "format=redis-py")).await?;
    for name in ["a{b}", "{", "}"] {
        let refused = foreign.try_acquire(name).await.unwrap_err();
        check_error(&refused, &[ErrorKind::Invalid], &["braces", name])?;
    }
    works(&foreign, "plain").await?;
    let ours = connect(&url(&cluster, "")).await?;
    for name in ["a{b}", "{", "}", "{}", "plain"] {
        works(&ours, name).await?;
    }
    Ok(())
}
