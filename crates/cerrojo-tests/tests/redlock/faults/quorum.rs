//! What a majority is, and what is said when there is none.

use cerrojo::{ErrorKind, Locker, backend::redlock::Status, clock::Instant};
use cerrojo_testbed::Direction;
use cerrojo_tests::{
    LONG, Outcome, check_error, eventually,
    faults::{FaultSite, outage::tries_after_a_rest},
    goes_on, kind, millis, test, ttl, works,
};
use libtest_mimic::Trial;

use super::site::{Fleet, Node, connect, key, refused, summary};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: one-holder
        test("three_of_five_are_a_majority", three_of_five),
        // Proves: one-holder
        test("three_of_six_are_no_quorum", three_of_six),
        // Proves: time-limits
        test("with_all_nodes_down_there_is_no_quorum", all_down),
        // Proves: progress
        test("the_first_tries_long_after_an_outage_of_all_nodes_succeed", long_after),
        // Proves: time-limits
        test("a_second_holder_conflicts_with_the_first", conflict),
        // Proves: loss-on-time
        test("a_grant_that_took_too_long_is_expired", expired),
        // Proves: one-holder
        test("one_nodes_error_does_not_abort_the_round", one_error),
        // Proves: loss-on-time
        test("a_ttl_that_leaves_nothing_is_invalid", short_ttl),
        test("a_ttl_longer_than_the_longest_is_invalid", long_ttl),
        // Proves: loss-on-time
        test("validity_with_slow_nodes_is_counted_from_before_the_request", slow_validity),
        test("a_release_on_a_minority_can_bring_the_end_forward", released_in_part),
        test("a_node_that_missed_a_renewal_does_not_decide_the_end_that_is_shown", missed_renewal),
        test("the_holder_is_described_by_a_node_that_knows_it", described),
    ]
}

async fn three_of_five() -> Outcome {
    let fleet = Fleet::start(5)?;
    let locks = fleet.locks().await?;
    fleet.nodes[3].server.kill()?;
    fleet.nodes[4].go_down()?;
    let guard = locks.try_acquire("a").ttl(ttl(3_000)).await?;
    goes_on(&guard).await?;
    assert_eq!(fleet.held_at("a", guard.owner()), 3);
    guard.release().await?;
    works(&locks, "a").await
}

/// Also when more than the half have answered, but not granted.
async fn three_of_six() -> Outcome {
    let fleet = Fleet::start(6)?;
    let locks = fleet.locks().await?;
    fleet.nodes[3..].iter().try_for_each(Node::go_down)?;
    let summary = refused(&locks, "a", Status::NoQuorum).await?;
    assert_eq!((summary.acquired, summary.conflicted, summary.failures.len()), (3, 0, 3));
    fleet.held_nowhere("a").await?;
    fleet.nodes[3].proxy.accept()?;
    works(&locks, "a").await
}

async fn long_after() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = connect(&fleet.url("node_limit_ms=5000&call_limit_ms=5000")).await?;
    fleet.nodes.iter().try_for_each(Node::go_down)?;
    // The first may still find its connections open.
    for _ in 0..2 {
        refused(&locks, "a", Status::NoQuorum).await?;
    }
    fleet.nodes.iter().try_for_each(|node| node.proxy.accept())?;
    tries_after_a_rest(&locks).await
}

/// Each node is named with its reason.
async fn all_down() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = fleet.locks().await?;
    fleet.nodes.iter().try_for_each(Node::go_down)?;
    // The first may still be sent on the old connections. Then its outcome is unknown.
    refused(&locks, "b", Status::NoQuorum).await?;
    let error = locks.try_acquire("a").await.err().ok_or("granted")?;
    check_error(&error, &[ErrorKind::Unavailable], &["there is no quorum, since no node voted"])?;
    let summary = summary(&error)?;
    assert_eq!((summary.status, summary.acquired), (Status::NoQuorum, 0));
    for place in fleet.nodes.iter().map(|node| node.proxy.address()) {
        let failure = summary.failures.iter().find(|failure| failure.node == place);
        let failure = failure.ok_or_else(|| format!("{place} is missing in {summary}"))?;
        assert!(failure.why.starts_with(&format!("redis at {place}: ")), "{failure:?}");
        assert_eq!(failure.quarantined_until, None);
    }
    Ok(())
}

async fn conflict() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (locks, others) = (fleet.locks().await?, fleet.locks().await?);
    let guard = locks.acquire("a").await?;
    fleet.held_everywhere("a", &guard).await?;
    let error = others.try_acquire("a").await.err().ok_or("granted")?;
    assert_eq!(error.kind(), ErrorKind::Contended);
    let holder = error.holder().ok_or("nobody is named")?;
    assert_eq!(holder.owner, guard.owner().short());
    let summary = summary(&error)?;
    assert_eq!((summary.status, summary.acquired), (Status::Conflicted, 0));
    // A refused client need not hear all.
    assert!(summary.conflicted >= 2 && summary.failures.is_empty(), "{summary}");
    guard.release().await?;
    Ok(others.acquire("a").await?.release().await?)
}

/// All nodes grant, but the work could no longer be done in what is left: none keeps it.
async fn expired() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks =
        connect(&fleet.url("operation_time_ms=29000&node_limit_ms=5000&call_limit_ms=5000"))
            .await?;
    // The grant and the release wait for a majority only.
    let first = locks.acquire("a").ttl(ttl(30_000)).await?;
    fleet.held_everywhere("a", &first).await?;
    first.release().await?;
    fleet.held_nowhere("a").await?;
    for node in &fleet.nodes {
        node.proxy.delay(Direction::ToClient, millis(800))?;
    }
    let summary = refused(&locks, "a", Status::Expired).await?;
    assert_eq!((summary.conflicted, summary.failures.len()), (0, 0));
    assert!(summary.acquired >= 2, "{summary}");
    fleet.held_nowhere("a").await
}

/// The key of a lock holds something else, a user may not do it, a node is full: the others decide.
async fn one_error() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = fleet.locks().await?;
    fleet.nodes[0].server.command(&["CONFIG", "SET", "maxmemory", "1"])?;
    works(&locks, "a").await?;
    fleet.nodes[1].server.command(&["RPUSH", "cerrojo:{b}", "x"])?;
    let summary = refused(&locks, "b", Status::NoQuorum).await?;
    assert_eq!((summary.acquired, summary.failures.len()), (1, 2));
    let said = summary.to_string();
    assert!(said.contains("WRONGTYPE") && said.contains("OOM"), "{said}");
    fleet.nodes[0].server.command(&["CONFIG", "SET", "maxmemory", "0"])?;
    works(&locks, "b").await
}

async fn short_ttl() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = fleet.locks().await?;
    for millis in [10, 15, 22] {
        assert_eq!(kind(locks.acquire("a").ttl(ttl(millis)).await), Some(ErrorKind::Invalid));
    }
    assert_eq!(fleet.keys("a"), 0);
    // Slower than the TTL: no panic, no grant with a validity from nowhere.
    for node in &fleet.nodes {
        node.proxy.delay(Direction::ToClient, millis(100))?;
    }
    for _ in 0..5 {
        let answer = kind(locks.try_acquire("a").ttl(ttl(60)).await);
        assert_eq!(answer, Some(ErrorKind::Unavailable));
    }
    Ok(())
}

async fn long_ttl() -> Outcome {
    let fleet = Fleet::start(1)?;
    let locks = connect(&fleet.url("ttl_max_ms=2000")).await?;
    let error = locks.acquire("a").ttl(ttl(2_001)).await.err().ok_or("granted")?;
    check_error(&error, &[ErrorKind::Invalid], &["2.001s", "ttl_max", "2s"])?;
    Ok(locks.acquire("a").ttl(ttl(2_000)).await?.release().await?)
}

async fn slow_validity() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = fleet.locks().await?;
    for node in &fleet.nodes {
        node.proxy.delay(Direction::ToClient, millis(300))?;
    }
    for ttl_ms in [1_500, 3_000, 6_000] {
        let guard = locks.acquire("a").ttl(ttl(ttl_ms)).wait(LONG).await?;
        let left = guard.remaining();
        assert!(left <= millis(ttl_ms - 300), "{left:?} of {ttl_ms} ms");
        guard.release().await?;
    }
    Ok(())
}

/// The judge allows this after a release in doubt.
async fn released_in_part() -> Outcome {
    let (fleet, long_ms, short_ms) = (Fleet::start(3)?, 3_600_000, 600_000);
    let locks = Locker::new(fleet.by_proxy(millis(2_000)).await?);
    let guard = locks.acquire("a").ttl(ttl(long_ms)).await?;
    fleet.held_everywhere("a", &guard).await?;
    let (name, owner) = (guard.name(), guard.owner());
    fleet.nodes[2].server.command(&["DEL", &key("a")])?;
    locks.renew(name, owner, ttl(short_ms)).await?;
    fleet.held_everywhere("a", &guard).await?;
    assert_eq!(fleet.left().await?.iter().filter(|left| **left > millis(short_ms)).count(), 2);

    fleet.nodes[1..].iter().try_for_each(Node::go_down)?;
    assert_eq!(kind(locks.release(name, owner).await), Some(ErrorKind::Indeterminate));
    eventually("one node releases", || Ok(fleet.keys("a") == 2)).await?;
    // Only a read that hears the first node in time knows of the release.
    let (reader, end) = (Locker::new(fleet.past_proxy().await?), Instant::now() + LONG);
    while reader.holder(name).await?.and_then(|it| it.ends_in).ok_or("free")? > millis(short_ms) {
        assert!(Instant::now() < end, "the long end is still shown");
    }
    Ok(())
}

/// The two nodes that answer agree on the owner, but not on the end.
async fn missed_renewal() -> Outcome {
    let (fleet, long_ms, short_ms) = (Fleet::start(3)?, 3_600_000, 600_000);
    let locks = Locker::new(fleet.by_proxy(millis(4_000)).await?);
    let guard = locks.acquire("a").ttl(ttl(short_ms)).await?;
    fleet.held_everywhere("a", &guard).await?;
    fleet.nodes[2].go_down()?;
    locks.renew(guard.name(), guard.owner(), ttl(long_ms)).await?;

    let (far, near) = (&fleet.nodes[0].proxy, |at: usize| fleet.nodes[at].server.address());
    let hosts = [far.address(), near(1), near(2)].join(",");
    // A read that waited for the silent node would fail, by the locker's own limit of 5 s.
    let options = "restart_grace_ms=0&call_limit_ms=60000";
    let reader = connect(&format!("redlock://{hosts}?{options}")).await?;
    far.delay(Direction::ToClient, millis(60_000))?;
    let holder = reader.holder(guard.name()).await?.ok_or("free")?;
    assert!(holder.ends_in > Some(millis(short_ms)), "{holder:?}");
    Ok(())
}

/// A renewal by owner id fills in the first node, without the holder's identity.
async fn described() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = Locker::new(fleet.by_proxy(millis(4_000)).await?);
    let guard = locks.acquire("a").ttl(ttl(3_600_000)).await?;
    fleet.held_everywhere("a", &guard).await?;
    fleet.nodes[0].server.command(&["DEL", &key("a")])?;
    locks.renew(guard.name(), guard.owner(), ttl(600_000)).await?;
    fleet.held_everywhere("a", &guard).await?;
    fleet.nodes[2].go_down()?;
    let holder = locks.holder(guard.name()).await?.ok_or("free")?;
    assert_eq!(holder.identity.pid, Some(std::process::id()), "{holder:?}");
    Ok(())
}
