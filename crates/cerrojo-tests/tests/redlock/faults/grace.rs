//! Delayed restart: a node that may have forgotten what it granted has no vote until all of that has ended.

use cerrojo::{
    ApproximateGuard, ErrorKind, Instant, LeaseState,
    backend::redlock::{Status, Summary},
};
use cerrojo_testbed::{RedisBuilder, RedisServer, Reply, Sentinels};
use cerrojo_tests::{LONG, Outcome, eventually, goes_on, kind, millis, test, ttl};
use libtest_mimic::{Failed, Trial};

use super::site::{Fleet, Locks, Node, connect, key, refused};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: one-holder
        test("without_a_grace_a_restarted_node_gives_a_second_holder_the_lock", two_holders),
        // Proves: one-holder
        test("a_restarted_node_has_no_vote_for_who_saw_it", seen_restart),
        // Proves: one-holder
        test("a_restarted_node_has_no_vote_for_who_has_just_come", unseen_restart),
        // Proves: one-holder
        test("a_node_that_syncs_every_write_votes_at_once", synced),
        // Proves: one-holder
        test("a_node_that_syncs_only_since_it_came_up_empty_has_no_vote", synced_too_late),
        // Proves: one-holder
        test("a_node_that_did_not_sync_before_its_power_loss_has_no_vote", tail_lost),
        // Proves: one-holder
        test("a_node_that_does_not_sync_while_it_rewrites_has_no_vote", hole_in_rewrite),
        // Proves: one-holder
        test("a_node_with_an_older_state_than_it_had_has_no_vote", older_state),
        // Proves: one-holder
        test("the_longest_grace_of_all_clients_counts_for_each", longest_grace),
        // Proves: one-holder
        test("a_promoted_replica_has_no_vote_even_when_first_seen", || promoted("everysec")),
        // Proves: one-holder
        test("a_promoted_replica_that_syncs_may_lack_what_had_not_reached_it", || {
            promoted("always")
        }),
        // Proves: one-holder
        test("a_promotion_under_a_running_client_is_seen", promoted_meanwhile),
        test("a_node_that_was_promoted_long_ago_votes_for_who_has_just_come", promoted_long_ago),
        // Proves: one-holder
        test("a_node_whose_data_were_flushed_has_no_vote", flushed),
        // Proves: one-holder
        test("a_flushed_node_has_no_vote_for_who_has_just_come", flushed_unseen),
        test("nodes_that_nobody_asked_for_a_month_vote", unasked),
        test("all_that_stands_at_a_node_has_an_expiry", expiries),
        test("a_replica_that_sentinels_promote_has_no_vote", failed_over),
        // Proves: one-holder
        test("a_node_in_quarantine_takes_renewals_and_put_backs", put_back),
        // Proves: progress
        test("a_waiter_enters_a_cold_deployment_once_the_grace_has_passed", cold),
        // Proves: progress
        test("a_waiter_does_not_sleep_through_the_return_of_another_node", sleeper),
    ]
}

/// Longer than a test takes.
const GRACE: &str = "restart_grace_ms=60000";
/// By so much the clocks of the nodes are put forward: they look as old as that.
const AGE_NANOS: i64 = 3_600_000_000_000;

/// Three nodes that have been up for an hour, by their own clocks.
async fn aged(builder: RedisBuilder) -> Result<Fleet, Failed> {
    let fleet = Fleet::of(3, &builder.clock_skew())?;
    for node in &fleet.nodes {
        node.server.set_clock_nanos(AGE_NANOS)?;
        let uptime = || node.server.info("uptime_in_seconds");
        eventually("an hour", || Ok(uptime()?.parse::<u64>().is_ok_and(|secs| secs > 3_000)))
            .await?;
    }
    Ok(fleet)
}

/// Waits until the client is connected to each node, and has read its mark. A grant alone does not wait for the slowest.
async fn reach_all(fleet: &Fleet, locks: &Locks) -> Outcome {
    let guard = locks.acquire("b").ttl(ttl(3_000)).wait(LONG).await?;
    fleet.held_everywhere("b", &guard).await?;
    Ok(guard.release().await?)
}

/// A has the lock at nodes 0 and 1; node 1 has forgotten it, and node 2 is there again.
async fn forgotten(fleet: &Fleet, options: &str) -> Result<(ApproximateGuard, Locks), Failed> {
    let (locks, others) =
        (connect(&fleet.url(options)).await?, connect(&fleet.url(options)).await?);
    fleet.nodes[2].go_down()?;
    let guard = locks.acquire("a").ttl(ttl(60_000)).wait(LONG).await?;
    fleet.nodes[1].server.restart_empty()?;
    fleet.nodes[2].proxy.accept()?;
    Ok((guard, others))
}

/// Node 1 abstains, and says until when.
fn check_quarantine(summary: &Summary, node: &Node) -> Outcome {
    let place = node.proxy.address();
    let failure = summary.failures.iter().find(|failure| failure.node == place);
    let failure = failure.ok_or_else(|| format!("{place} is missing in {summary}"))?;
    let until = failure.quarantined_until.ok_or_else(|| format!("no end in {failure:?}"))?;
    let left = until.remaining();
    assert!(millis(20_000) < left && left <= millis(60_000), "{left:?}");
    assert!(failure.why.contains("restarted"), "{failure:?}");
    Ok(())
}

async fn two_holders() -> Outcome {
    let fleet = aged(RedisServer::builder()).await?;
    let (guard, others) = forgotten(&fleet, "restart_grace_ms=0").await?;
    let second = others.acquire("a").wait(LONG).await?;
    assert_eq!((guard.state(), second.state()), (LeaseState::Held, LeaseState::Held));
    Ok(())
}

async fn seen_restart() -> Outcome {
    let fleet = aged(RedisServer::builder()).await?;
    let (guard, others) = forgotten(&fleet, GRACE).await?;
    // The client must count on its own clock, because the node reports an hour of uptime again.
    let error = others.acquire("a").wait(millis(2_000)).await.err().ok_or("two holders")?;
    // One vote does not show a holder.
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    let summary = super::site::summary(&error)?;
    assert_eq!((summary.acquired, summary.conflicted), (1, 1), "{summary}");
    check_quarantine(&summary, &fleet.nodes[1])?;
    assert_eq!(guard.state(), LeaseState::Held);
    assert_eq!(fleet.held_at("a", guard.owner()), 1);
    Ok(())
}

async fn unseen_restart() -> Outcome {
    let fleet = aged(RedisServer::builder()).await?;
    let (guard, _) = forgotten(&fleet, GRACE).await?;
    let newcomer = connect(&fleet.url(GRACE)).await?;
    let summary = refused(&newcomer, "a", Status::Conflicted).await?;
    assert_eq!((summary.acquired, summary.conflicted), (1, 1), "{summary}");
    check_quarantine(&summary, &fleet.nodes[1])?;
    assert_eq!(guard.state(), LeaseState::Held);
    Ok(())
}

/// The settings with which a node syncs every write.
fn syncing() -> RedisBuilder {
    RedisServer::builder().option("appendonly", "yes").option("appendfsync", "always")
}

/// Nodes that sync forget nothing in a restart.
async fn synced() -> Outcome {
    let fleet = aged(syncing()).await?;
    let (locks, others) = (connect(&fleet.url(GRACE)).await?, connect(&fleet.url(GRACE)).await?);
    let guard = locks.acquire("a").ttl(ttl(30_000)).wait(LONG).await?;
    fleet.held_everywhere("a", &guard).await?;
    for node in &fleet.nodes {
        node.server.kill()?;
        node.server.restart()?;
    }
    let refused = kind(others.acquire("a").wait(millis(2_000)).await);
    assert_eq!(refused, Some(ErrorKind::Contended));
    assert_eq!(fleet.held_at("a", guard.owner()), 3);
    guard.release().await?;
    Ok(others.acquire("a").wait(LONG).await?.release().await?)
}

/// A has the lock at nodes 0 and 1; node 1 is restarted, and node 2 is there again.
async fn held_and_restarted(
    fleet: &Fleet,
    options: &str,
    restart: impl AsyncFnOnce(&Node) -> Outcome,
) -> Result<ApproximateGuard, Failed> {
    let locks = connect(&fleet.url(options)).await?;
    locks.acquire("b").wait(LONG).await?.release().await?;
    fleet.nodes[2].go_down()?;
    let guard = locks.acquire("a").ttl(ttl(60_000)).wait(LONG).await?;
    restart(&fleet.nodes[1]).await?;
    fleet.nodes[2].proxy.accept()?;
    Ok(guard)
}

/// A new client asks for the lock that A has: node 1 has forgotten it, and abstains.
async fn has_no_vote(fleet: &Fleet, guard: &ApproximateGuard) -> Outcome {
    assert_eq!(fleet.held_at("a", guard.owner()), 1, "node 1 has forgotten nothing");
    let newcomer = connect(&fleet.url(GRACE)).await?;
    let summary = refused(&newcomer, "a", Status::Conflicted).await?;
    assert_eq!((summary.acquired, summary.conflicted), (1, 1), "{summary}");
    check_quarantine(&summary, &fleet.nodes[1])?;
    assert_eq!(guard.state(), LeaseState::Held);
    Ok(())
}

/// Changes the node's configuration file.
fn configure(node: &Node, settings: &[(&str, &str)]) -> Outcome {
    for (name, value) in settings {
        node.server.command(&["CONFIG", "SET", name, value])?;
    }
    Ok(node.server.command(&["CONFIG", "REWRITE"]).map(drop)?)
}

/// As when the settings are changed in the file, and the server is restarted: there is no append-only file yet.
async fn synced_too_late() -> Outcome {
    let fleet = aged(RedisServer::builder()).await?;
    let guard = held_and_restarted(&fleet, GRACE, async |node| {
        configure(node, &[("appendfsync", "always"), ("appendonly", "yes")])?;
        Ok(node.server.restart_empty()?)
    });
    has_no_vote(&fleet, &guard.await?).await
}

/// The node syncs according to its configuration file, but did not when it granted the lock.
async fn tail_lost() -> Outcome {
    let fleet = aged(syncing().power_loss()).await?;
    for node in &fleet.nodes {
        node.server.command(&["CONFIG", "SET", "appendfsync", "no"])?;
    }
    let guard = held_and_restarted(&fleet, GRACE, async |node| {
        node.server.lose_power()?;
        Ok(node.server.restart()?)
    });
    has_no_vote(&fleet, &guard.await?).await
}

/// The rewrite takes a second for each key, so it still runs when the lock is granted.
async fn hole_in_rewrite() -> Outcome {
    let builder = syncing().option("no-appendfsync-on-rewrite", "yes").power_loss();
    let fleet = aged(builder).await?;
    let node = &fleet.nodes[1].server;
    for key in 0..60 {
        node.command(&["SET", &format!("other{key}"), "x"])?;
    }
    node.command(&["CONFIG", "SET", "rdb-key-save-delay", "1000000"])?;
    node.command(&["BGREWRITEAOF"])?;
    eventually("a rewrite", || Ok(node.info("aof_rewrite_in_progress")? == "1")).await?;
    let guard = held_and_restarted(&fleet, GRACE, async |node| {
        assert_eq!(node.server.info("aof_rewrite_in_progress")?, "1");
        node.server.lose_power()?;
        Ok(node.server.restart()?)
    });
    has_no_vote(&fleet, &guard.await?).await
}

/// The node's files are restored to their state before the grant. A client that has seen a later mark notices that.
async fn older_state() -> Outcome {
    let fleet = aged(syncing()).await?;
    let node = &fleet.nodes[1].server;
    let data = node.command(&["CONFIG", "GET", "dir"])?.to_string();
    let data = std::path::PathBuf::from(data.trim_start_matches("dir "));
    let (now, before) = (data.join("appendonlydir"), data.join("before"));
    copy(&now, &before)?;
    let guard = held_and_restarted(&fleet, GRACE, async |node| {
        node.server.kill()?;
        std::fs::remove_dir_all(&now)?;
        copy(&before, &now)?;
        Ok(node.server.restart()?)
    });
    has_no_vote(&fleet, &guard.await?).await
}

/// The files of a folder without folders.
fn copy(from: &std::path::Path, to: &std::path::Path) -> Outcome {
    std::fs::create_dir(to)?;
    for file in std::fs::read_dir(from)? {
        let file = file?;
        std::fs::copy(file.path(), to.join(file.file_name()))?;
    }
    Ok(())
}

/// B's own grace period would have passed, but the longest one applies.
async fn longest_grace() -> Outcome {
    let fleet = aged(RedisServer::builder()).await?;
    let short = "ttl_max_ms=1500";
    let others = connect(&fleet.url(short).replace("restart_grace_ms=0", "")).await?;
    let guard =
        held_and_restarted(&fleet, GRACE, async |node| Ok(node.server.restart_empty()?)).await?;
    let newcomer = connect(&fleet.url(short).replace("restart_grace_ms=0", "")).await?;
    for locks in [others, newcomer] {
        let asked = locks.acquire("a").ttl(ttl(1_000)).wait(millis(3_000));
        let error = asked.await.err().ok_or("two holders")?;
        check_quarantine(&super::site::summary(&error)?, &fleet.nodes[1])?;
    }
    assert_eq!(guard.state(), LeaseState::Held);
    Ok(())
}

/// Node 1 gets another history; what it writes from now on, and what it had of the other one, is on its disk at once.
fn promote(node: &Node) -> Outcome {
    let master = RedisServer::start()?;
    node.server.replica_of(&master)?;
    Ok(node.server.promote()?)
}

async fn promoted(appendfsync: &'static str) -> Outcome {
    let builder = RedisServer::builder().option("appendonly", "yes");
    let fleet = aged(builder.option("appendfsync", appendfsync)).await?;
    promote(&fleet.nodes[1])?;
    let locks = connect(&fleet.url(GRACE)).await?;
    abstains(&fleet, &locks).await
}

/// With one node down, node 1 would make the majority.
async fn abstains(fleet: &Fleet, locks: &Locks) -> Outcome {
    fleet.nodes[2].go_down()?;
    let summary = refused(locks, "a", Status::NoQuorum).await?;
    assert_eq!((summary.acquired, summary.failures.len()), (1, 2), "{summary}");
    check_quarantine(&summary, &fleet.nodes[1])
}

/// A promoted node keeps its run id.
async fn promoted_meanwhile() -> Outcome {
    let builder = RedisServer::builder().option("appendonly", "yes");
    let fleet = aged(builder.option("appendfsync", "always")).await?;
    let locks = connect(&fleet.url(GRACE)).await?;
    reach_all(&fleet, &locks).await?;
    let before = fleet.nodes[1].server.info("run_id")?;
    promote(&fleet.nodes[1])?;
    fleet.nodes[1].proxy.cut()?;
    reach_all(&fleet, &locks).await?;
    assert_eq!(fleet.nodes[1].server.info("run_id")?, before);
    abstains(&fleet, &locks).await
}

/// INFO shows that the node was promoted, but only the mark says when.
async fn promoted_long_ago() -> Outcome {
    let short = "restart_grace_ms=4000&ttl_max_ms=4000";
    let fleet = aged(RedisServer::builder()).await?;
    promote(&fleet.nodes[1])?;
    let first = connect(&fleet.url(short)).await?;
    fleet.nodes[2].go_down()?;
    first.acquire("a").ttl(ttl(4_000)).wait(LONG).await?.release().await?;
    let newcomer = connect(&fleet.url(short)).await?;
    Ok(newcomer.try_acquire("a").ttl(ttl(4_000)).await?.release().await?)
}

async fn flushed() -> Outcome {
    let fleet = aged(RedisServer::builder()).await?;
    let locks = connect(&fleet.url(GRACE)).await?;
    reach_all(&fleet, &locks).await?;
    fleet.nodes[1].server.command(&["FLUSHALL"])?;
    // The mark is checked on the next connection.
    fleet.nodes[1].proxy.cut()?;
    reach_all(&fleet, &locks).await?;
    abstains(&fleet, &locks).await
}

/// The other nodes' marks are much older than the one that the flushed node is given then.
async fn flushed_unseen() -> Outcome {
    let fleet = aged(RedisServer::builder()).await?;
    let _first = connect(&fleet.url(GRACE)).await?;
    eventually("all marked", || Ok(fleet.nodes.iter().all(is_marked))).await?;
    for node in &fleet.nodes {
        node.server.set_clock_nanos(2 * AGE_NANOS)?;
    }
    fleet.nodes[1].server.command(&["FLUSHALL"])?;
    abstains(&fleet, &connect(&fleet.url(GRACE)).await?).await
}

fn is_marked(node: &Node) -> bool {
    node.has_key("cerrojo:kept").unwrap_or(false)
}

/// No client asks the nodes for a long time, as when a program takes a lock once a month.
async fn unasked() -> Outcome {
    const MONTH_NANOS: i64 = 31 * 24 * AGE_NANOS;
    let fleet = aged(RedisServer::builder()).await?;
    let locks = connect(&fleet.url(GRACE)).await?;
    locks.acquire("b").wait(LONG).await?.release().await?;
    for node in &fleet.nodes {
        node.server.set_clock_nanos(AGE_NANOS + MONTH_NANOS)?;
        // The mark is checked on the next connection.
        node.proxy.cut()?;
    }
    Ok(locks.acquire("b").wait(LONG).await?.release().await?)
}

/// The mark, the lock, and the name of its renewal.
async fn expiries() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = fleet.locks().await?;
    let guard = locks.acquire("a").ttl(ttl(30_000)).await?;
    fleet.held_everywhere("a", &guard).await?;
    locks.renew(guard.name(), guard.owner(), ttl(30_000)).await?;
    let keys = |node: &Node| node.server.client()?.command(&["KEYS", "*"]);
    for node in &fleet.nodes {
        eventually("three keys", || match keys(node)? {
            Reply::List(keys) => Ok(keys.len() == 3),
            _ => Ok(false),
        })
        .await?;
        for key in ["cerrojo:kept", "cerrojo:{a}", "cerrojo:{a}:line:version"] {
            let left = node.server.command(&["PTTL", key])?;
            assert!(matches!(left, Reply::Integer(1..)), "{key}: {left}");
        }
    }
    guard.release().await?;
    let is_mark_alone = |node| Ok(keys(node)? == "cerrojo:kept");
    eventually("the mark alone", || {
        fleet
            .nodes
            .iter()
            .map(is_mark_alone)
            .try_fold(true, |all, one: std::io::Result<bool>| Ok(all && one?))
    })
    .await
}

/// One node is a master with a replica.
async fn failed_over() -> Outcome {
    let fleet = aged(RedisServer::builder()).await?;
    let group = Sentinels::start()?;
    let hosts: Vec<_> = group.sentinels().iter().map(RedisServer::address).collect();
    let sentinels = format!("redis%2Bsentinel://{}/{}", hosts.join(","), Sentinels::NAME);
    let two = [&fleet.nodes[0], &fleet.nodes[1]].map(|node| node.proxy.address());
    let rest = format!("{GRACE}&node_limit_ms=1000&nodes={sentinels}");
    let locks = connect(&format!("redlock://{}?{rest}", two.join(","))).await?;
    let [master, replica] = group.servers();
    replica.await_sync(master)?;
    let before = Instant::now();
    master.kill()?;
    group.await_failover(&master.address())?;
    fleet.nodes[0].go_down()?;
    // As long as the group is being connected it has no quarantine to tell.
    let error = locks.acquire("a").wait(millis(4_000)).await.err().ok_or("granted")?;
    let summary = super::site::summary(&error)?;
    let ends: Vec<_> = summary.failures.iter().filter_map(|one| one.quarantined_until).collect();
    assert_eq!((summary.acquired, ends.len()), (1, 1), "{summary}");
    // The grace period counts from the failover, not from the start of the servers.
    assert!(ends[0] > before + millis(60_000), "{summary}");
    Ok(())
}

async fn put_back() -> Outcome {
    let fleet = aged(RedisServer::builder()).await?;
    let locks = connect(&fleet.url(GRACE)).await?;
    let guard = locks.acquire("a").ttl(ttl(3_000)).wait(LONG).await?;
    fleet.held_everywhere("a", &guard).await?;
    fleet.nodes[1].server.restart_empty()?;
    fleet.held_everywhere("a", &guard).await?;
    // Node 1 has a part in the majority of renewals.
    fleet.nodes[2].go_down()?;
    goes_on(&guard).await?;
    assert_eq!(guard.state(), LeaseState::Held);
    let summary = refused(&locks, "b", Status::NoQuorum).await?;
    check_quarantine(&summary, &fleet.nodes[1])?;
    guard.release().await?;
    // Only the node that is down may still have the lock.
    assert!(!fleet.nodes[..2].iter().any(|node| node.has_key(&key("a")).unwrap()));
    Ok(())
}

/// A waiter wakes at the end of the grace period, and nobody enters before.
async fn cold() -> Outcome {
    let before = Instant::now();
    let fleet = Fleet::start(3)?;
    let locks = connect(&fleet.url("ttl_max_ms=3000&restart_grace_ms=3000")).await?;
    let refusal = locks.try_acquire("a").ttl(ttl(1_000)).await;
    let waiting = locks.acquire("a").ttl(ttl(1_000)).wait(LONG).await?;
    let waited = Instant::now().since(before);
    assert!(waited >= millis(3_000), "{waited:?}");
    // On a very slow machine, the grace period may have passed by now.
    if let Err(error) = refusal {
        assert_eq!(super::site::summary(&error)?.status, Status::NoQuorum);
    }
    Ok(waiting.release().await?)
}

/// One node is in quarantine for long; another, which is down, is enough for a majority once it is back.
async fn sleeper() -> Outcome {
    let fleet = aged(RedisServer::builder()).await?;
    let locks = connect(&fleet.url(GRACE)).await?;
    fleet.nodes[1].server.restart_empty()?;
    fleet.nodes[1].proxy.cut()?;
    fleet.nodes[2].go_down()?;
    let waiting = tokio::spawn({
        let locks = locks.clone();
        async move { locks.acquire("a").wait(LONG).await }
    });
    refused(&locks, "b", Status::NoQuorum).await?;
    fleet.nodes[2].proxy.accept()?;
    Ok(waiting.await??.release().await?)
}
