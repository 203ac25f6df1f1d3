//! Nodes that store a vote, and are cut off before they answer.

use std::thread;

use cerrojo::{
    ApproximateGuard, ErrorKind, Instant, Locker, Once, OwnerId, OwnerOrigin, Share,
    backend::redlock::{Redlock, RedlockLease, Status},
    clock,
    conformance::{Call, Fault, Faulty},
    spi::{Acquired, Backend, Lease, Request},
};
use cerrojo_testbed::Direction;
use cerrojo_tests::{
    LONG, Outcome, eventually, faults::overtaken::HOUR_MS, granted, kind, millis, runtime, test,
    ttl,
};
use libtest_mimic::Trial;
use tokio::task::JoinHandle;

use super::site::{Fleet, Node, key, refused};

/// No vote expires and no call times out during a test.
const PATIENT: &str = "ttl_max_ms=3600000&node_limit_ms=30000&call_limit_ms=30000";

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: unknown-outcome
        test("votes_whose_answers_are_lost_are_reported_as_unknown_and_given_back", lost_votes),
        // Proves: unknown-outcome
        test("a_waiter_does_not_wait_for_its_own_votes_whose_answers_were_lost", lost_by_waiter),
        test(
            "an_owner_gets_no_grant_while_the_release_of_its_votes_is_retried",
            owner_is_not_reused,
        ),
        test("one_lost_vote_is_given_back_while_another_node_is_down", lost_vote_and_a_node_down),
        test(
            "the_clean_up_of_a_request_releases_the_votes_of_all_its_rounds",
            give_back_of_a_later_round,
        ),
        test("the_votes_of_a_later_round_are_released_after_its_runtime_has_ended", runtime_ends),
        test("a_later_round_that_its_runtime_did_not_finish_is_released", runtime_ends_in_a_round),
        // Proves: clean-up
        test(
            "a_late_grant_of_a_later_round_is_released_with_its_runtime",
            runtime_ends_in_a_renewal,
        ),
        test("the_lost_votes_of_a_request_are_no_holder_that_refuses_it", refused_by_itself),
        test("a_removed_waiter_releases_its_lost_votes", removed_waiter),
        test("another_holder_refuses_a_request_whose_lost_votes_are_gone", refused_by_another),
        // Proves: unknown-outcome
        test("a_refusal_is_unknown_if_the_lost_votes_cannot_be_released", refused_and_cut_off),
        // Proves: unknown-outcome
        test("a_request_reports_the_lost_votes_of_an_earlier_round", lost_in_an_earlier_round),
        test("lost_votes_that_another_process_has_renewed_stay", taken_over),
        test("lost_votes_of_a_first_round_that_were_renewed_stay", first_round_taken_over),
        test("a_job_reports_lost_votes_although_its_record_cannot_be_read", lost_by_job),
    ]
}

/// A client with a connection to each node.
async fn patient(fleet: &Fleet) -> Outcome<Redlock> {
    let store = Redlock::connect(&fleet.url(PATIENT)).await?;
    warm_up(fleet, &store).await?;
    Ok(store)
}

async fn warm_up(fleet: &Fleet, store: &Redlock) -> Outcome {
    let warm = Locker::new(store.clone()).acquire("b").wait(LONG).await?;
    fleet.held_everywhere("b", &warm).await?;
    warm.release().await?;
    fleet.held_nowhere("b").await
}

/// Cuts these nodes off, and waits until the client has failed to connect to each.
async fn cut_off(store: &Redlock, nodes: &[Node]) -> Outcome {
    nodes.iter().try_for_each(Node::go_down)?;
    let (locks, end) = (Locker::new(store.clone()), Instant::now() + LONG);
    loop {
        let failures = refused(&locks, "b", Status::NoQuorum).await?.failures;
        if failures.iter().all(|failure| failure.why.contains("cannot connect")) {
            return Ok(());
        }
        assert!(Instant::now() < end, "{failures:?}");
        clock::sleep(millis(10)).await;
    }
}

/// All nodes vote for `ask`, and are cut off before they answer.
async fn unheard<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    fleet: &Fleet,
    store: &Redlock,
    ask: impl FnOnce(Redlock) -> F,
) -> Outcome<JoinHandle<T>> {
    fleet.nodes.iter().try_for_each(|node| node.proxy.hold(Direction::ToClient))?;
    let asking = tokio::spawn(ask(store.clone()));
    eventually("all nodes have voted", || Ok(fleet.keys("a") == 3)).await?;
    cut_off(store, &fleet.nodes).await?;
    Ok(asking)
}

/// Leaves a round of this request on all nodes.
async fn fail_unheard(fleet: &Fleet, store: &Redlock, request: Request) -> Outcome {
    let ask = async move |store: Redlock| store.acquire(&request).await;
    assert_eq!(kind(unheard(fleet, store, ask).await?.await?), Some(ErrorKind::Indeterminate));
    Ok(())
}

async fn lost_votes() -> Outcome {
    let fleet = Fleet::start(3)?;
    let ask = async |store: Redlock| Locker::new(store).try_acquire("a").ttl(ttl(HOUR_MS)).await;
    let asking = unheard(&fleet, &patient(&fleet).await?, ask).await?;
    assert_eq!(kind(asking.await?), Some(ErrorKind::Indeterminate));
    fleet.nodes.iter().try_for_each(|node| node.proxy.heal())?;
    fleet.held_nowhere("a").await
}

/// The next round has another owner id, so it does not find these votes as its own.
async fn lost_by_waiter() -> Outcome {
    let fleet = Fleet::start(3)?;
    let ask =
        async |store: Redlock| Locker::new(store).acquire("a").ttl(ttl(HOUR_MS)).wait(LONG).await;
    let asking = unheard(&fleet, &patient(&fleet).await?, ask).await?;
    fleet.nodes.iter().try_for_each(|node| node.proxy.heal())?;
    asking.await??.release().await?;
    fleet.held_nowhere("a").await
}

/// After its last request for the lock, a job reads its record once more.
async fn lost_by_job() -> Outcome {
    let fleet = Fleet::start(3)?;
    let store = patient(&fleet).await?;
    let steps = Locker::new(store.clone()).once("a", &Once::for_key("v1")?).steps()?;
    let ask = async |store: Redlock| Locker::new(store).try_acquire("a").ttl(ttl(HOUR_MS)).await;
    let refusal = unheard(&fleet, &store, ask).await?.await?.err().ok_or("granted")?;
    assert_eq!(kind(steps.check_after(refusal).await), Some(ErrorKind::Indeterminate));
    Ok(())
}

/// The two nodes that are up would be a majority without that vote.
async fn lost_vote_and_a_node_down() -> Outcome {
    let fleet = Fleet::start(3)?;
    fleet.nodes[0].go_down()?;
    let store = Redlock::connect(&fleet.url(PATIENT)).await?;
    let locks = Locker::new(store.clone());
    locks.acquire("b").wait(LONG).await?.release().await?;
    fleet.nodes[1].proxy.hold(Direction::ToClient)?;
    let asking = tokio::spawn(async move { locks.try_acquire("a").ttl(ttl(HOUR_MS)).await });
    eventually("two nodes have voted", || Ok(fleet.keys("a") == 2)).await?;
    cut_off(&store, &fleet.nodes[..2]).await?;
    assert_eq!(kind(asking.await?), Some(ErrorKind::Indeterminate));
    fleet.nodes[1].proxy.heal()?;
    fleet.held_nowhere("a").await
}

/// A request whose next round has another owner.
async fn past_the_first_round(fleet: &Fleet) -> Outcome<(Redlock, Request)> {
    let (store, request) = (patient(fleet).await?, Request::new("a".parse()?, ttl(HOUR_MS)));
    give_back(&store, &request).await;
    Ok((store, request))
}

/// A request that has left a round with another owner on all nodes.
async fn fail_in_later_round(fleet: &Fleet) -> Outcome<(Redlock, Request)> {
    let (store, request) = past_the_first_round(fleet).await?;
    fail_unheard(fleet, &store, request.clone()).await?;
    Ok((store, request))
}

/// Retries until the outcome is known, as the keeper does. `close` waits for that.
async fn give_back(store: &Redlock, request: &Request) {
    let end = Instant::now() + LONG;
    while kind(store.give_back(request.name(), request.owner()).await) != Some(ErrorKind::Lost) {
        assert!(Instant::now() < end, "the outcome stays unknown");
        clock::sleep(millis(1)).await;
    }
}

async fn give_back_of_a_later_round() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (store, request) = fail_in_later_round(&fleet).await?;
    fleet.nodes.iter().try_for_each(|node| node.proxy.heal())?;
    give_back(&store, &request).await;
    assert!(fleet.keys("a") <= 1, "the votes are still on a majority");
    Ok(())
}

/// Runs `work` on a runtime that ends with it, and heals the nodes. Returns the client that cleans up, and the request.
async fn after_the_runtime_of(
    fleet: &Fleet,
    work: impl AsyncFnOnce(&Fleet) -> Outcome<(Redlock, Request)> + Send,
) -> Outcome<(Redlock, Request)> {
    let run = || runtime().block_on(work(fleet)).unwrap();
    let (store, request) = thread::scope(|scope| scope.spawn(run).join()).unwrap();
    fleet.nodes.iter().try_for_each(|node| node.proxy.heal())?;
    assert_eq!(fleet.keys("a"), 3);
    Ok((store.anew().await?.ok_or("no new client")?, request))
}

async fn runtime_ends() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (store, request) = after_the_runtime_of(&fleet, fail_in_later_round).await?;
    give_back(&store, &request).await;
    assert!(fleet.keys("a") <= 1, "the votes are still on a majority");
    Ok(())
}

async fn runtime_ends_in_a_round() -> Outcome {
    let fleet = Fleet::start(3)?;
    let begin_later_round = async |fleet: &Fleet| {
        let (store, request) = past_the_first_round(fleet).await?;
        fleet.nodes.iter().try_for_each(|node| node.proxy.hold(Direction::ToClient))?;
        let (asker, asked) = (store.clone(), request.clone());
        tokio::spawn(async move { asker.acquire(&asked).await });
        eventually("all nodes have voted", || Ok(fleet.keys("a") == 3)).await?;
        Ok((store, request))
    };
    let (store, request) = after_the_runtime_of(&fleet, begin_later_round).await?;
    give_back(&store, &request).await;
    assert!(fleet.keys("a") <= 1, "the votes are still on a majority");
    Ok(())
}

/// The grant has less than half of its TTL left, so it is renewed before anybody gets it.
async fn runtime_ends_in_a_renewal() -> Outcome {
    let fleet = Fleet::start(3)?;
    let get_late_grant = async || {
        let (store, first) = past_the_first_round(&fleet).await?;
        let request = Request::new("a".parse()?, ttl(12_000)).with_owner(first.owner());
        let (store, faults) = Faulty::new(store);
        faults.keep(Call::Acquire, Fault::DelaysReply(millis(6_100)));
        // A real renewal would fail as the runtime ends. The call could then return an error before it is dropped.
        faults.keep(Call::Renew, Fault::Hangs);
        tokio::spawn(
            async move { Locker::new(store).acquire_for(request, OwnerOrigin::New).await },
        );
        eventually("it is renewed", || Ok(faults.count(Call::Renew) > 0)).await
    };
    let run = || runtime().block_on(get_late_grant()).unwrap();
    thread::scope(|scope| scope.spawn(run).join()).unwrap();
    assert!(fleet.keys("a") <= 1, "the grant is still on a majority");
    Ok(())
}

/// Begins a round, and waits until each node has answered. It asks as a reader, since a writer asks each node twice.
async fn ask_as_reader(
    fleet: &Fleet,
    store: Redlock,
    request: Request,
) -> Outcome<JoinHandle<cerrojo::Result<Acquired<RedlockLease>>>> {
    let (before, reader) = (fleet.calls()?, request.with_share(Share::Shared));
    let asking = tokio::spawn(async move { store.acquire(&reader).await });
    let have_answered = || Ok(fleet.calls()?.iter().zip(&before).all(|(now, then)| now > then));
    eventually("all nodes have answered", have_answered).await?;
    Ok(asking)
}

/// The votes are released just after they have refused the round, as the task that retries their release may do.
async fn refused_by_itself() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (store, request) = after_the_runtime_of(&fleet, fail_in_later_round).await?;
    warm_up(&fleet, &store).await?;
    fleet.nodes.iter().try_for_each(|node| node.proxy.hold(Direction::ToClient))?;
    let asking = ask_as_reader(&fleet, store, request).await?;
    for node in &fleet.nodes {
        node.server.command(&["DEL", &key("a")])?;
        node.proxy.heal()?;
    }
    assert_eq!(kind(asking.await?), Some(ErrorKind::Indeterminate));
    Ok(())
}

/// It ends without an error, so the keeper does not clean up.
async fn removed_waiter() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (store, request) = after_the_runtime_of(&fleet, fail_in_later_round).await?;
    let (locks, name) = (Locker::new(patient(&fleet).await?), request.name().clone());
    let asking = tokio::spawn(async move { store.acquire(&request.with_wait(LONG)).await });
    while !asking.is_finished() {
        if let Some(waiter) = locks.waiters(&name).await?.first() {
            locks.break_waiter(&name, &waiter.id).await?;
        }
        clock::sleep(millis(10)).await;
    }
    assert!(matches!(asking.await??, Acquired::Refused(_)));
    assert!(fleet.keys("a") <= 1, "the votes are still on a majority");
    Ok(())
}

/// A request whose lost votes have given way to a holder. The client still lists their round, since its task never ended.
async fn behind_a_holder(fleet: &Fleet) -> Outcome<(Redlock, Request, ApproximateGuard)> {
    let (store, request) = after_the_runtime_of(fleet, fail_in_later_round).await?;
    give_back(&store, &request).await;
    fleet.held_nowhere("a").await?;
    let holder = Locker::new(patient(fleet).await?).try_acquire("a").ttl(ttl(HOUR_MS)).await?;
    fleet.held_everywhere("a", &holder).await?;
    Ok((store, request, holder))
}

async fn refused_by_another() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (store, request, holder) = behind_a_holder(&fleet).await?;
    assert!(matches!(store.acquire(&request).await?, Acquired::Refused(_)));
    assert_eq!(fleet.held_at("a", holder.owner()), 3);
    Ok(())
}

/// The nodes refuse the round, and get no call after that.
async fn refused_and_cut_off() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (store, request, _holder) = behind_a_holder(&fleet).await?;
    warm_up(&fleet, &store).await?;
    fleet.nodes.iter().try_for_each(|node| node.proxy.hold(Direction::ToClient))?;
    let asking = ask_as_reader(&fleet, store, request).await?;
    fleet.nodes.iter().try_for_each(|node| node.proxy.cut_after(Direction::ToServer, 0))?;
    fleet.nodes.iter().try_for_each(|node| node.proxy.refuse())?;
    fleet.nodes.iter().try_for_each(|node| node.proxy.flow(Direction::ToClient))?;
    let error = asking.await?.err().ok_or("no error")?;
    assert_eq!(error.kind(), ErrorKind::Indeterminate);
    assert!(error.to_string().contains("the request to release `a` failed"), "{error}");
    Ok(())
}

/// The last round reaches no node. After `Unavailable`, the keeper would not retry its clean-up.
async fn lost_in_an_earlier_round() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (store, request) = fail_in_later_round(&fleet).await?;
    assert_eq!(kind(store.acquire(&request).await), Some(ErrorKind::Indeterminate));
    Ok(())
}

async fn taken_over() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (store, request) = fail_in_later_round(&fleet).await?;
    renewed_votes_stay(&fleet, &store, &request).await
}

async fn first_round_taken_over() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (store, request) = (patient(&fleet).await?, Request::new("a".parse()?, ttl(HOUR_MS)));
    fail_unheard(&fleet, &store, request.clone()).await?;
    renewed_votes_stay(&fleet, &store, &request).await
}

/// One node stays down, so the client does not forget the round.
async fn renewed_votes_stay(fleet: &Fleet, store: &Redlock, request: &Request) -> Outcome {
    let owner = fleet.nodes[0].owner_of("a")?.parse()?;
    let others = Redlock::connect(&format!(
        "redlock://{},{}?restart_grace_ms=0&{PATIENT}",
        fleet.nodes[1].server.address(),
        fleet.nodes[2].server.address()
    ))
    .await?;
    others.renew(request.name(), owner, ttl(HOUR_MS)).await?;
    fleet.nodes[1..].iter().try_for_each(|node| node.proxy.heal())?;
    give_back(store, request).await;
    assert_eq!(fleet.held_at("a", owner), 3);
    Ok(())
}

/// A retried release would end such a grant. One node stays down, so the retries go on.
async fn owner_is_not_reused() -> Outcome {
    let fleet = Fleet::start(3)?;
    let request = Request::new("a".parse()?, ttl(HOUR_MS));
    let store = patient(&fleet).await?;
    fail_unheard(&fleet, &store, request.clone()).await?;
    // More than the client remembers of its released owners.
    for _ in 0..1_100 {
        assert!(store.release(request.name(), OwnerId::random()).await.is_err());
    }
    fleet.nodes[1..].iter().try_for_each(|node| node.proxy.heal())?;
    eventually("two nodes are free", || Ok(fleet.keys("a") == 1)).await?;
    assert_ne!(granted(&store, &request).await?.owner(), request.owner());
    Ok(())
}
