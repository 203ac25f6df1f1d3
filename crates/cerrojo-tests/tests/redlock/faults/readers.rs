//! Readers on nodes that differ: one has lost its data, or has missed a downgrade.

use cerrojo::{ApproximateGuard, ErrorKind, Share};
use cerrojo_tests::{LONG, Outcome, check_error, eventually, kind, test, ttl, until};
use libtest_mimic::Trial;

use super::site::{Fleet, Locks, Node, key};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: short-outage
        test("shares_are_put_back_for_each_reader", put_back),
        test("shares_stay_shares_on_nodes_that_missed_the_downgrade", missed_downgrade),
        // Proves: progress
        test("shares_stand_behind_a_waiting_writer_and_follow_it", writer_between),
        test("shares_of_permits_are_refused_with_the_reason", permits),
    ]
}

async fn reader(locks: &Locks) -> cerrojo::Result<ApproximateGuard> {
    locks.try_acquire("a").shared().ttl(ttl(60_000)).await
}

fn is_reading(node: &Node, guard: &ApproximateGuard) -> Outcome<bool> {
    let (shares, owner) = (format!("{}:shares", key("a")), guard.owner().to_hex());
    Ok(node.server.command(&["HEXISTS", &shares, &owner])? == "1")
}

/// Renews until every node has the reader.
async fn reads_everywhere(fleet: &Fleet, locks: &Locks, guard: &ApproximateGuard) -> Outcome {
    until("a reader on all nodes", async || {
        locks.renew(guard.name(), guard.owner(), ttl(60_000)).await?;
        Ok(fleet.nodes.iter().all(|node| is_reading(node, guard).unwrap_or(false)))
    })
    .await
}

async fn put_back() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (locks, other) = (fleet.locks().await?, fleet.locks().await?);
    let (kept, forgotten) = (reader(&locks).await?, reader(&locks).await?);
    reads_everywhere(&fleet, &other, &forgotten).await?;
    for node in &fleet.nodes[..2] {
        reads_everywhere(&fleet, &other, &kept).await?;
        node.server.command(&["DEL", &key("a"), &format!("{}:shares", key("a"))])?;
    }
    reads_everywhere(&fleet, &other, &kept).await?;
    let renewed = other.renew(forgotten.name(), forgotten.owner(), ttl(60_000)).await;
    assert_eq!(kind(renewed), Some(ErrorKind::Lost), "another reader's majority is not its own");
    assert_eq!(other.holders("a").await?.len(), 1);
    assert_eq!(kind(other.try_acquire("a").await), Some(ErrorKind::Contended));
    drop(forgotten);
    kept.release().await?;
    fleet.held_nowhere("a").await
}

/// Another process makes the downgrade, so the holder learns of it only from the nodes.
async fn missed_downgrade() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (locks, other) = (fleet.locks().await?, fleet.locks().await?);
    let guard = locks.acquire("a").ttl(ttl(3_000)).await?;
    fleet.held_everywhere("a", &guard).await?;
    other.downgrade(guard.name(), guard.owner()).await?;
    let (lock, exclusive) = (key("a"), format!("{} 1 [null,null,null]", guard.owner().to_hex()));
    let changes: [&[&str]; 2] = [&["DEL", &lock], &["SET", &lock, &exclusive, "PX", "60000"]];
    let is_shared = |node: &Node| node.owner_of("a").is_ok_and(|owner| owner == "F".repeat(32));
    for change in changes {
        eventually("shared on all nodes", || Ok(fleet.nodes.iter().all(is_shared))).await?;
        fleet.nodes[0].server.command(change)?;
    }
    eventually("shared on all nodes", || Ok(fleet.nodes.iter().all(is_shared))).await?;
    assert_eq!(other.holder(guard.name()).await?.ok_or("nobody holds it")?.share, Share::Shared);
    Ok(guard.release().await?)
}

async fn writer_between() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (locks, other) = (fleet.locks().await?, fleet.locks().await?);
    let first = reader(&locks).await?;
    reads_everywhere(&fleet, &locks, &first).await?;
    let writing = tokio::spawn(async move { other.acquire("a").ttl(ttl(60_000)).wait(LONG).await });
    until("a waiter", async || Ok(!locks.waiters("a").await?.is_empty())).await?;
    assert_eq!(kind(reader(&locks).await), Some(ErrorKind::Contended));
    first.release().await?;
    let writer = writing.await??;
    // A release by the owner id does not know the writer's place in the queues.
    let (name, owner) = (writer.name().clone(), writer.owner());
    writer.detach().await?;
    locks.release(&name, owner).await?;
    let queue = format!("{}:line", key("a"));
    let has_none = |node: &Node| node.has_key(&queue).is_ok_and(|is_there| !is_there);
    assert!(fleet.nodes.iter().filter(|node| has_none(node)).count() >= 2);
    Ok(locks.acquire("a").shared().wait(LONG).await?.release().await?)
}

async fn permits() -> Outcome {
    let fleet = Fleet::start(1)?;
    let locks = fleet.locks().await?;
    let refused = locks.try_acquire("a").permits(1, 2).await.err().ok_or("granted")?;
    check_error(&refused, &[ErrorKind::Invalid], &["majorities cannot count"])
}
