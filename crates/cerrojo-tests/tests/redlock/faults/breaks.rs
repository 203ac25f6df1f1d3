//! Breaks that do not reach all nodes at once.

use cerrojo::{Break, ErrorKind, LockName, Locker, OwnerId, Share};
use cerrojo_tests::{LONG, Outcome, eventually, faults::FaultSite, kind, test, ttl};
use libtest_mimic::Trial;

use super::site::{Fleet, Locks, connect, key};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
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

/// A lease of a minute on all nodes, which nobody keeps.
async fn standing(fleet: &Fleet, locks: &Locks, share: Share) -> Outcome<(LockName, OwnerId)> {
    let guard = locks.acquire("a").share(share).ttl(ttl(60_000)).wait(LONG).await?;
    let lease = (guard.name().clone(), guard.owner());
    guard.detach().await?;
    eventually("held everywhere", || Ok(fleet.keys("a") == 3)).await?;
    Ok(lease)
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
