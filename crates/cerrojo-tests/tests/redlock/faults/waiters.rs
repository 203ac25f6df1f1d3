//! Many waiters for one lock: one at a time, everybody in the end, and nobody is kept up by a stopped waiter.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use cerrojo::{Deadline, Instant, clock};
use cerrojo_testbed::Direction;
use cerrojo_tests::{LONG, Outcome, eventually, goes_on, let_go, millis, rounds, test, ttl};
use libtest_mimic::{Failed, Trial};

use super::{
    child,
    site::{Fleet, Locks, Node, key},
};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: progress
        test("five_processes_take_turns_and_lose_no_update", processes),
        // Proves: progress
        test("two_nodes_are_not_split_for_ever", || take_turns(2)),
        // Proves: progress
        test("four_nodes_are_not_split_for_ever", || take_turns(4)),
        // Proves: progress
        test("waiters_on_nodes_at_unlike_distances_take_turns", distances),
        // Proves: progress
        test("a_stopped_waiter_keeps_nobody_up", stopped_waiter),
        // Proves: progress
        test("a_stopped_holder_keeps_others_up_for_its_ttl", stopped_holder),
        test("a_queued_waiter_enters_though_all_memory_is_full", full),
        test("a_wait_in_vain_names_who_has_the_lock_by_then", in_vain),
        // Proves: progress
        test("waiters_outlive_a_node_that_hangs", hung_node),
        // Proves: progress
        test("a_node_that_hangs_costs_contending_waiters_its_limit_once", hung_for_long),
    ]
}

/// How often each entered; nobody far more seldom than another.
fn nobody_starves(entered: &[u64]) {
    let (fewest, most) = (entered.iter().min().unwrap(), entered.iter().max().unwrap());
    assert!(*fewest >= 3 && most / fewest <= 20, "{entered:?}");
}

/// How long they contend: the short form, or the long one with `CERROJO_TEST_LONG`.
fn length_ms() -> u64 {
    if std::env::var_os("CERROJO_TEST_LONG").is_some() { 10_000 } else { 4_000 }
}

async fn processes() -> Outcome {
    let fleet = Fleet::start(3)?;
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("counter");
    fs::write(&file, "0")?;
    let path = file.to_str().ok_or("no UTF-8")?;
    let start = |_| child::counter(&fleet.url(""), path, length_ms());
    let mut children = (0..5).map(start).collect::<Result<Vec<_>, Failed>>()?;
    for child in &mut children {
        child.say("go")?;
    }
    let mut entered = Vec::new();
    for child in &mut children {
        let said = child.line(LONG)?;
        entered.push(said.parse().map_err(|_| said)?);
    }
    let counted: u64 = fs::read_to_string(&file)?.parse()?;
    assert_eq!(counted, entered.iter().sum::<u64>(), "a lost update: {entered:?}");
    nobody_starves(&entered);
    Ok(())
}

/// Waits until somebody stands in the queue on each node.
async fn waits_everywhere(fleet: &Fleet, name: &str) -> Outcome {
    let queue = format!("{}:line", key(name));
    eventually("a waiter on each node", || {
        let there = fleet.nodes.iter().map(|node| node.has_key(&queue));
        Ok(there.collect::<Result<Vec<_>, _>>()?.iter().all(|is_there| *is_there))
    })
    .await
}

fn tell_all(fleet: &Fleet, command: &[&str]) -> Outcome {
    Ok(fleet.nodes.iter().try_for_each(|node| node.server.command(command).map(drop))?)
}

async fn full() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (locks, other) = (fleet.locks().await?, fleet.locks().await?);
    let held = locks.acquire("a").ttl(ttl(20_000)).await?;
    let waiting = tokio::spawn(async move { other.acquire("a").ttl(ttl(6_000)).wait(LONG).await });
    waits_everywhere(&fleet, "a").await?;
    tell_all(&fleet, &["CONFIG", "SET", "maxmemory", "500kb"])?;
    held.release().await?;
    let entered = waiting.await??;
    goes_on(&entered).await?;
    assert!(locks.try_acquire("new").await.is_err(), "granted without room");
    Ok(entered.release().await?)
}

async fn in_vain() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = fleet.locks().await?;
    for seconds in [3, 6, 12, 24] {
        tell_all(&fleet, &["SET", &key("a"), "somebody", "PX", "60000"])?;
        let (locks, wait) = (locks.clone(), Duration::from_secs(seconds));
        let waiting = tokio::spawn(async move { locks.acquire("a").wait(wait).await });
        waits_everywhere(&fleet, "a").await?;
        tell_all(&fleet, &["SET", &key("a"), "another", "PX", "60000"])?;
        let was_in_time = !waiting.is_finished();
        let refused = waiting.await?.err().ok_or("two hold it")?;
        if was_in_time {
            assert_eq!(refused.holder().ok_or("nobody is named")?.owner, "another");
            return Ok(());
        }
    }
    Err("the machine is too slow".into())
}

/// Four clients contend, each with its own connections.
async fn take_turns(nodes: usize) -> Outcome {
    contend(&Fleet::start(nodes)?).await
}

/// The near nodes of each waiter are the far nodes of another.
async fn distances() -> Outcome {
    let fleet = Fleet::start(3)?;
    for (node, delay) in fleet.nodes.iter().zip([0, 2, 5]) {
        node.proxy.delay(Direction::ToServer, millis(delay))?;
    }
    contend(&fleet).await
}

async fn contend(fleet: &Fleet) -> Outcome {
    let (entries, end) = (rounds(200, 1_000), Instant::now() + LONG);
    nobody_starves(&counted(four(fleet).await?, entries, end).await?);
    Ok(())
}

async fn four(fleet: &Fleet) -> cerrojo::Result<Vec<Locks>> {
    let mut all = Vec::new();
    for _ in 0..4 {
        all.push(fleet.locks().await?);
    }
    Ok(all)
}

/// How often each entered until they had so many entries in all, or the time was over.
async fn counted(all: Vec<Locks>, enough: u64, end: Instant) -> Result<Vec<u64>, Failed> {
    let counter = Arc::new(AtomicU64::new(0));
    let counts = all.into_iter().map(|locks| count(locks, Arc::clone(&counter), enough, end));
    let entered = counts.collect::<tokio::task::JoinSet<_>>().join_all().await;
    let entered = entered.into_iter().collect::<Result<Vec<u64>, _>>()?;
    assert_eq!(counter.load(Ordering::Relaxed), entered.iter().sum::<u64>(), "a lost update");
    Ok(entered)
}

/// Reads, waits, and writes: only a lock makes that right.
async fn count(
    locks: Locks,
    counter: Arc<AtomicU64>,
    enough: u64,
    end: Instant,
) -> cerrojo::Result<u64> {
    let mut entered = 0;
    while Instant::now() < end && counter.load(Ordering::Relaxed) < enough {
        let asked = locks.acquire("job").ttl(ttl(5_000)).wait(Deadline::at(end));
        let Ok(guard) = asked.await else { break };
        let before = counter.load(Ordering::Relaxed);
        clock::sleep(millis(1)).await;
        counter.store(before + 1, Ordering::Relaxed);
        entered += 1;
        let_go(guard).await?;
    }
    Ok(entered)
}

/// Longer than a place in the queue is looked after, far shorter than the TTL.
const SOON: Duration = Duration::from_millis(4_500);

async fn stopped_waiter() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (locks, others) = (fleet.locks().await?, fleet.locks().await?);
    let guard = locks.acquire("a").ttl(ttl(60_000)).await?;
    let mut child = child::talker(&fleet.url(""))?;
    child.say("acquire a 60000")?;
    until_queued(&fleet, 1).await?;
    child.freeze()?;
    let next = tokio::spawn(async move { others.acquire("a").ttl(ttl(60_000)).wait(LONG).await });
    until_queued(&fleet, 2).await?;
    let start = Instant::now();
    guard.release().await?;
    let guard = next.await??;
    let took = Instant::now().since(start);
    assert!(took < SOON, "after {took:?}");
    child.thaw()?;
    clock::sleep(millis(300)).await;
    guard.release().await?;
    assert_eq!(child.line(LONG)?, "granted");
    Ok(())
}

/// Waits until each node's queue has so many waiters.
async fn until_queued(fleet: &Fleet, waiters: u32) -> Outcome {
    let waiters = waiters.to_string();
    let counts = |node: &Node| node.server.command(&["ZCARD", "cerrojo:{a}:line"]);
    let has_them = |node: &Node| counts(node).is_ok_and(|there| there == waiters.as_str());
    eventually("waiters", || Ok(fleet.nodes.iter().all(has_them))).await
}

async fn stopped_holder() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = fleet.locks().await?;
    let mut child = child::talker(&fleet.url(""))?;
    assert_eq!(child.ask("acquire a 2000", LONG)?, "granted");
    child.freeze()?;
    let start = Instant::now();
    let guard = locks.acquire("a").ttl(ttl(60_000)).wait(LONG).await?;
    let took = Instant::now().since(start);
    assert!(took < millis(2_000) + SOON, "after {took:?}");
    child.thaw()?;
    clock::sleep(millis(300)).await;
    // The stopped holder has seen its loss by now, and has not released our lock.
    assert!(fleet.held_at("a", guard.owner()) >= 2);
    Ok(guard.release().await?)
}

async fn hung_node() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = fleet.locks().await?;
    let guard = locks.acquire("a").ttl(ttl(60_000)).await?;
    let mut waiting = tokio::task::JoinSet::new();
    for _ in 0..5 {
        let others = fleet.locks().await?;
        waiting.spawn(async move {
            others.acquire("a").ttl(ttl(60_000)).wait(LONG).await?.release().await
        });
    }
    until_queued(&fleet, 5).await?;
    fleet.nodes[0].server.freeze()?;
    guard.release().await?;
    for released in waiting.join_all().await {
        released?;
    }
    Ok(())
}

/// Clients that split the votes of two nodes wait for the hanging third, and block the lock meanwhile. If they waited each time,
/// hardly anybody would enter. The node's limit here is a second.
async fn hung_for_long() -> Outcome {
    let fleet = Fleet::start(3)?;
    let all = four(&fleet).await?;
    fleet.nodes[0].server.freeze()?;
    let entered = counted(all, 100, Instant::now() + LONG).await?;
    assert!(entered.iter().sum::<u64>() >= 100, "{entered:?}");
    Ok(())
}
