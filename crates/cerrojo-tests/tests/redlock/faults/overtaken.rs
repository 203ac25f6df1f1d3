//! Requests that arrive at all nodes after they were made again, or after somebody else has acted on the lease: what comes late takes
//! nothing away.

use cerrojo::{
    LeaseState, OwnerId, clock,
    spi::{Break, Request},
};
use cerrojo_tests::{
    LONG, Outcome, eventually,
    faults::{
        FaultSite,
        overtaken::{HOUR_MS, Two, granted},
    },
    millis, test, ttl,
};
use libtest_mimic::Trial;

use super::{child, site::Fleet};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: unknown-outcome
        test("a_grant_that_is_asked_for_again_shortens_nothing", grant),
        // Proves: unknown-outcome
        test("a_release_of_a_renewed_lease_that_comes_late_leaves_a_later_renewal", after_renewal),
        // Proves: breaking
        test("a_break_takes_nothing_from_who_enters_before_a_slow_node_has_answered", slow_break),
        // Proves: unknown-outcome
        test("a_keeper_that_was_frozen_past_its_validity_gives_nothing_back", frozen_keeper),
    ]
}

/// A vote is asked for a second time by the script, which finds the owner's own.
async fn grant() -> Outcome {
    let two = Two::meet(Fleet::start(3)?).await?;
    let direct = two.site.past_proxy().await?;
    let request = Request::new("a".parse()?, ttl(2_000));
    granted(&direct, &request).await?;
    two.others.renew(request.name(), request.owner(), ttl(HOUR_MS)).await?;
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

/// It has seen the holder, who gives the lock back; then it takes it away.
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

/// Somebody else has taken the lease up in time, and relies on it.
async fn frozen_keeper() -> Outcome {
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
