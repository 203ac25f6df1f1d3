//! Breaks that do not reach all nodes at once.

use cerrojo::{Break, ErrorKind, LockName, OwnerId, Share};
use cerrojo_trials::{LONG, Outcome, eventually, kind, trial, ttl};
use libtest_mimic::Trial;

use super::site::{Fleet, Locks, connect, key};

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        // Proves: breaking
        trial("renewals_do_not_outrun_a_slow_break", || outrun(Share::Exclusive, Break::Now)),
        trial("renewals_do_not_outrun_a_slow_break_of_a_reader", || {
            outrun(Share::Shared, Break::Now)
        }),
        trial("renewals_do_not_outrun_a_slow_break_at_expiry", || {
            outrun(Share::Exclusive, Break::AtExpiry)
        }),
        // Proves: unknown-outcome
        trial("a_break_is_unknown_if_it_depends_on_a_node_that_fails", depends_on_a_failure),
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
