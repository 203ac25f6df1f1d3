//! Requests that arrive late, and breaks that do not reach all nodes at once.

use cerrojo::{
    Break, ErrorKind, LeaseState, LockName, Locker, OwnerId, Share, clock, spi::Request,
};
use cerrojo_testbed::Direction;
use cerrojo_tests::{
    LONG, Outcome, eventually,
    faults::{
        FaultSite,
        overtaken::{HOUR_MS, Two},
    },
    granted, kind, millis, test, ttl,
};
use libtest_mimic::Trial;

use super::{
    child,
    site::{Fleet, Locks, connect, key},
};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: unknown-outcome
        test("a_grant_that_is_asked_for_again_shortens_nothing", grant),
        // Proves: unknown-outcome
        test("a_release_of_a_renewed_lease_that_comes_late_leaves_a_later_renewal", after_renewal),
        // Proves: breaking
        test("a_break_takes_nothing_from_who_enters_before_a_slow_node_has_answered", slow_break),
        // Proves: unknown-outcome
        test("a_holder_that_was_frozen_past_its_validity_releases_nothing", frozen_holder),
        test("one_of_two_releases_at_once_succeeds_if_all_three_nodes_have_the_lease", || {
            two_releases(3, None)
        }),
        test("two_releases_that_each_free_a_minority_are_both_lost_and_end_the_lease", || {
            two_releases(2, Some(ErrorKind::Lost))
        }),
        // Proves: breaking
        test("renewals_do_not_outrun_a_slow_break", || outrun(Share::Exclusive, Break::Now)),
        test("renewals_do_not_outrun_a_slow_break_of_a_reader", || {
            outrun(Share::Shared, Break::Now)
        }),
        test("renewals_do_not_outrun_a_slow_break_at_expiry", || {
            outrun(Share::Exclusive, Break::AtExpiry)
        }),
        // Proves: unknown-outcome
        test("a_break_is_unknown_if_it_depends_on_a_node_that_fails", depends_on_a_failure),
        test("a_break_is_unknown_if_the_majority_depends_on_a_node_that_is_down", hidden_holder),
        test(
            "a_break_of_one_holder_is_unknown_if_its_majority_depends_on_a_node_that_is_down",
            hidden_by_id,
        ),
        test(
            "a_break_does_not_skip_a_reader_whose_majority_depends_on_a_node_that_is_down",
            hidden_reader,
        ),
    ]
}

/// A vote is asked for a second time by the script, which finds the owner's own. A grant returns at a majority, so the test waits
/// for the last node: there the renewal could overtake the first vote.
async fn grant() -> Outcome {
    let two = Two::meet(Fleet::start(3)?).await?;
    let direct = two.site.past_proxy().await?;
    let request = Request::new("a".parse()?, ttl(60_000));
    granted(&direct, &request).await?;
    two.site.until_held_everywhere("a", request.owner()).await?;
    two.others.renew(request.name(), request.owner(), ttl(HOUR_MS)).await?;
    two.stands().await?;
    granted(&direct, &request).await?;
    two.stands().await
}

/// The first answer says that it was renewed; the second request names that renewal.
async fn after_renewal() -> Outcome {
    let two = Two::meet(Fleet::start(3)?).await?;
    let (name, owner) = two.standing().await?;
    two.others.renew(&name, owner, ttl(60_000)).await?;
    let (slow, of) = (two.slow.clone(), name.clone());
    two.is_late_after(1, async move { slow.release(&of, owner).await }).await?;
    two.overtake(owner).await
}

/// The break reads the holder, the holder releases, and only then the break arrives.
async fn slow_break() -> Outcome {
    let two = Two::meet(Fleet::start(3)?).await?;
    let (name, owner) = two.standing().await?;
    let (slow, of) = (two.slow.clone(), name.clone());
    let mut heard = two.slow_down()?;
    let breaking = tokio::spawn(async move { slow.break_lock(&of, Break::Now).await });
    two.await_answers(&mut heard)?;
    two.others.release(&name, owner).await?;
    let next = two.others.acquire("a").ttl(ttl(30_000)).await?;
    two.site.held_everywhere("a", &next).await?;
    breaking.await??;
    assert_eq!(two.site.held_at("a", next.owner()), 3);
    Ok(next.release().await?)
}

/// Another process has resumed the lease in time, and relies on it.
async fn frozen_holder() -> Outcome {
    let two = Two::meet(Fleet::start(3)?).await?;
    let mut child = child::talker(&two.site.url(""))?;
    assert_eq!(child.ask("acquire a 4000", LONG)?, "granted");
    eventually("held everywhere", || Ok(two.site.keys("a") == 3)).await?;
    child.freeze()?;
    let owner: OwnerId = two.site.nodes[0].owner_of("a")?.parse()?;
    let taken = two.others.resume(&"a".parse()?, owner, ttl(6_000)).await?;
    // Longer than its own TTL, so that its keeper has renewed it meanwhile.
    clock::sleep(millis(6_500)).await;
    let before: Vec<_> = two.site.calls()?;
    child.thaw()?;
    eventually("the frozen one's word", || {
        let calls = two.site.calls()?;
        Ok(calls.iter().zip(&before).all(|(now, before)| now > before))
    })
    .await?;
    clock::sleep(millis(300)).await;
    assert_eq!(two.site.held_at("a", owner), 3, "given back by who had lost it");
    assert_eq!(taken.state(), LeaseState::Held);
    Ok(taken.release().await?)
}

/// A lease of a minute on all nodes, which nobody keeps.
async fn standing(fleet: &Fleet, locks: &Locks, share: Share) -> Outcome<(LockName, OwnerId)> {
    let guard = locks.acquire("a").share(share).ttl(ttl(60_000)).wait(LONG).await?;
    let lease = (guard.name().clone(), guard.owner());
    guard.detach().await?;
    eventually("held everywhere", || Ok(fleet.keys("a") == 3)).await?;
    Ok(lease)
}

/// The lease is on `nodes` of the three. The slow release frees the first node, and the quick one frees the rest.
async fn two_releases(nodes: usize, quick_gets: Option<ErrorKind>) -> Outcome {
    let fleet = Fleet::start(3)?;
    let slow = connect(&fleet.url("node_limit_ms=30000&call_limit_ms=30000")).await?;
    let quick = Locker::new(fleet.past_proxy().await?);
    let (name, owner) = standing(&fleet, &slow, Share::Exclusive).await?;
    for node in &fleet.nodes[nodes..] {
        node.server.command(&["DEL", &key("a")])?;
    }
    fleet.nodes[1..].iter().try_for_each(|node| node.proxy.hold(Direction::ToServer))?;
    let of = name.clone();
    let releasing = tokio::spawn(async move { slow.release(&of, owner).await });
    eventually("the first node is free", || Ok(fleet.keys("a") == nodes - 1)).await?;
    assert_eq!(kind(quick.release(&name, owner).await), quick_gets);
    fleet.held_nowhere("a").await?;
    fleet.nodes.iter().try_for_each(|node| node.proxy.flow(Direction::ToServer))?;
    assert_eq!(kind(releasing.await?), Some(ErrorKind::Lost));
    Ok(quick.try_acquire("a").await?.release().await?)
}

/// Each breaker has only one of the nodes, so the test decides when the break arrives there.
async fn outrun(share: Share, when: Break) -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = fleet.locks().await?;
    let (name, owner) = standing(&fleet, &locks, share).await?;
    let mut renewals = Vec::new();
    for node in &fleet.nodes[..2] {
        let url = format!("redlock://{}?restart_grace_ms=0", node.server.address());
        assert!(connect(&url).await?.break_lock(&name, when).await?.is_some());
        // As at its expiry.
        node.server.command(&["DEL", &key("a")])?;
        renewals.push(kind(locks.renew(&name, owner, ttl(60_000)).await));
    }
    assert_eq!(renewals, [None, Some(ErrorKind::Lost)]);
    Ok(())
}

/// The holder has two nodes, and one of them cannot write. A renewal may have filled in the third one meanwhile.
async fn depends_on_a_failure() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = fleet.locks().await?;
    let (name, _) = standing(&fleet, &locks, Share::Exclusive).await?;
    fleet.nodes[0].server.command(&["DEL", &key("a")])?;
    fleet.nodes[1].server.command(&["ACL", "SETUSER", "default", "-set", "-del"])?;
    assert_eq!(kind(locks.break_lock(&name, Break::Now).await), Some(ErrorKind::Indeterminate));
    Ok(())
}

/// A lease on two of the three nodes, of which one is down.
async fn hidden(fleet: &Fleet, locks: &Locks, share: Share) -> Outcome<(LockName, OwnerId)> {
    let lease = standing(fleet, locks, share).await?;
    fleet.nodes[0].server.command(&["DEL", &key("a")])?;
    fleet.nodes[1].go_down()?;
    Ok(lease)
}

async fn hidden_holder() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = fleet.locks().await?;
    let (name, _) = hidden(&fleet, &locks, Share::Exclusive).await?;
    for when in [Break::AtExpiry, Break::Now] {
        assert_eq!(kind(locks.break_lock(&name, when).await), Some(ErrorKind::Indeterminate));
    }
    assert_eq!(locks.break_lock(&name, Break::Now).await?, None);
    Ok(())
}

async fn hidden_by_id() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = fleet.locks().await?;
    let (name, owner) = hidden(&fleet, &locks, Share::Exclusive).await?;
    let broken = locks.break_holder(&name, &owner.short(), Break::Now).await;
    assert_eq!(kind(broken), Some(ErrorKind::Indeterminate));
    assert_eq!(fleet.keys("a"), 1);
    Ok(())
}

async fn hidden_reader() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = fleet.locks().await?;
    let (name, owner) = hidden(&fleet, &locks, Share::Shared).await?;
    let other = locks.acquire("a").share(Share::Shared).ttl(ttl(60_000)).wait(LONG).await?;
    other.detach().await?;
    assert_eq!(kind(locks.break_lock(&name, Break::Now).await), Some(ErrorKind::Indeterminate));
    let healed = Locker::new(fleet.past_proxy().await?);
    assert_eq!(kind(healed.renew(&name, owner, ttl(60_000)).await), Some(ErrorKind::Lost));
    Ok(())
}
