//! A round that fails or arrives late leaves no key behind.

use cerrojo::{ErrorKind, OwnerOrigin, backend::redlock::Status, clock, spi::Request};
use cerrojo_testbed::{Direction, Proxy};
use cerrojo_tests::{LONG, Outcome, check_error, eventually, kind, let_go, millis, test, ttl};
use libtest_mimic::Trial;

use super::site::{Fleet, Node, connect, key, refused};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: clean-up
        test("a_refused_acquisition_leaves_nothing", contended),
        // Proves: clean-up
        test("refused_acquisitions_of_a_crowd_leave_nothing", crowd),
        // Proves: progress
        test("of_three_that_try_a_free_lock_at_once_one_gets_it", split_vote),
        // Proves: unknown-outcome
        test("a_named_owner_stays_the_same_over_all_rounds", named_owner),
        test("votes_that_give_nobody_a_majority_are_an_error_and_no_refusal", no_majority),
        // Proves: clean-up
        test("a_late_grant_of_a_failed_round_is_given_back", late_grant_of_a_failed_round),
        // Proves: clean-up
        test("a_late_grant_of_a_lock_that_was_released_is_given_back", late_grant_of_a_released),
        // Proves: clean-up
        test("a_grant_by_a_connection_that_comes_late_is_given_back", late_connection),
        // Proves: clean-up
        test("a_grant_by_a_script_that_is_sent_again_is_given_back", late_script),
        // Proves: time-limits
        test("connection_refused_is_told_within_the_deadline", refused_in_time),
        // Proves: arrival-order, clean-up
        test("a_waiter_that_is_cancelled_leaves_nothing", cancelled),
    ]
}

/// The loser had two of five before it was refused.
async fn contended() -> Outcome {
    let fleet = Fleet::start(5)?;
    let patient = fleet.url("node_limit_ms=5000&call_limit_ms=5000");
    let (locks, others) = (fleet.locks().await?, connect(&patient).await?);
    fleet.nodes[3..].iter().try_for_each(Node::go_down)?;
    let guard = locks.acquire("a").ttl(ttl(60_000)).await?;
    fleet.nodes[3..].iter().try_for_each(|node| node.proxy.accept())?;
    // So that two have granted before three have refused.
    for node in &fleet.nodes[..3] {
        node.proxy.delay(Direction::ToClient, millis(200))?;
    }
    loop {
        // The client reconnects to the two nodes after a pause.
        let summary = refused(&others, "a", Status::Conflicted).await?;
        assert_eq!(summary.conflicted, 3, "{summary}");
        if summary.acquired == 2 {
            break;
        }
        clock::sleep(millis(50)).await;
    }
    eventually("three keys", || Ok(fleet.keys("a") == 3)).await?;
    assert_eq!(fleet.held_at("a", guard.owner()), 3);
    guard.release().await?;
    fleet.held_nowhere("a").await
}

/// A refusal is returned only after its keys are gone from the nodes that voted.
async fn crowd() -> Outcome {
    let fleet = Fleet::start(3)?;
    for _ in 0..20 {
        let mut all = tokio::task::JoinSet::new();
        for _ in 0..4 {
            let locks = fleet.locks().await?;
            all.spawn(async move { locks.try_acquire("a").ttl(ttl(60_000)).await });
        }
        let answers = all.join_all().await;
        let held: Vec<_> = answers.into_iter().flatten().collect();
        assert!(held.len() <= 1, "{held:?}");
        for guard in held {
            guard.release().await?;
        }
        fleet.held_nowhere("a").await?;
    }
    Ok(())
}

/// Each client is near one node, so the first round gives each one vote.
async fn split_vote() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (mut clients, mut routes) = (Vec::new(), Vec::new());
    for near in 0..3 {
        let proxies = fleet.nodes.iter().map(|node| Proxy::start(node.server.port()));
        let proxies = proxies.collect::<Result<Vec<_>, _>>()?;
        let hosts = Vec::from_iter(proxies.iter().map(Proxy::address)).join(",");
        let options = "restart_grace_ms=0&node_limit_ms=10000&call_limit_ms=10000";
        clients.push(connect(&format!("redlock://{hosts}?{options}")).await?);
        let_go(clients[near].acquire(format!("warm-{near}")).wait(LONG).await?).await?;
        for far in (0..3).filter(|node| *node != near) {
            proxies[far].delay(Direction::ToServer, millis(100))?;
        }
        routes.push(proxies);
    }
    let mut all = tokio::task::JoinSet::new();
    for locks in clients {
        all.spawn(async move { locks.try_acquire("a").ttl(ttl(60_000)).await });
    }
    let answers = all.join_all().await;
    let mut kinds = Vec::from_iter(answers.iter().map(|it| it.as_ref().err().map(|it| it.kind())));
    kinds.sort_by_key(Option::is_some);
    assert_eq!(kinds, [None, Some(ErrorKind::Contended), Some(ErrorKind::Contended)]);
    Ok(())
}

/// The first rounds are split. A repeated request must find the grant by the id that it names.
async fn named_owner() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = fleet.locks().await?;
    for (node, digit) in fleet.nodes.iter().zip(["1", "2"]) {
        node.server.command(&["SET", &key("a"), &digit.repeat(32), "PX", "700"])?;
    }
    let request = Request::new("a".parse()?, ttl(60_000)).with_wait(LONG);
    for _ in 0..2 {
        let lease = locks.acquire_for(request.clone(), OwnerOrigin::Named).await?;
        assert_eq!(lease.owner(), request.owner());
        lease.detach().await?;
    }
    Ok(locks.release(request.name(), request.owner()).await?)
}

/// Two clients have died, each with one vote.
async fn no_majority() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = connect(&fleet.url("node_limit_ms=1000&call_limit_ms=1000")).await?;
    for (node, digit) in fleet.nodes.iter().zip(["1", "2"]) {
        node.server.command(&["SET", &key("a"), &digit.repeat(32), "PX", "60000"])?;
    }
    let error = locks.try_acquire("a").await.err().ok_or("granted")?;
    check_error(&error, &[ErrorKind::Unavailable], &["no client has a majority"])
}

/// Node 2 gets the request when its time is over.
async fn late_grant_of_a_failed_round() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = connect(&fleet.url("node_limit_ms=300")).await?;
    let_go(locks.acquire("b").wait(LONG).await?).await?;
    fleet.held_nowhere("b").await?;
    fleet.nodes[1].go_down()?;
    fleet.nodes[2].proxy.delay(Direction::ToServer, millis(700))?;
    let before = fleet.nodes[2].proxy.counts()?.to_server;
    let summary = refused(&locks, "a", Status::NoQuorum).await?;
    assert_eq!((summary.acquired, summary.failures.len()), (1, 2), "{summary}");
    // The request and the release behind it.
    let arrived = fleet.nodes[2].proxy.await_counts(LONG, move |now| {
        now.to_server.passed > before.passed && now.to_server.passed == now.to_server.arrived
    })?;
    assert!(arrived.to_server.passed > before.passed);
    fleet.held_nowhere("a").await?;
    stays_free(&fleet).await
}

/// Waits long enough for any late request to arrive, but less than the TTL.
async fn stays_free(fleet: &Fleet) -> Outcome {
    clock::sleep(millis(1_500)).await;
    fleet.held_nowhere("a").await
}

/// The majority had granted it before, and it was released before node 2 got the request.
async fn late_grant_of_a_released() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = connect(&fleet.url("node_limit_ms=300")).await?;
    let_go(locks.acquire("b").wait(LONG).await?).await?;
    fleet.held_nowhere("b").await?;
    fleet.nodes[2].proxy.delay(Direction::ToServer, millis(700))?;
    let_go(locks.acquire("a").ttl(ttl(60_000)).wait(LONG).await?).await?;
    fleet.nodes[2].proxy.delay(Direction::ToServer, millis(0))?;
    stays_free(&fleet).await
}

/// Node 2 is being dialed while the others grant and release.
async fn late_connection() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = connect(&fleet.url("node_limit_ms=2000")).await?;
    for _ in 0..10 {
        fleet.nodes[2].proxy.cut()?;
        fleet.nodes[2].proxy.delay(Direction::ToClient, millis(50))?;
        clock::sleep(millis(20)).await;
        locks.acquire("a").ttl(ttl(60_000)).wait(LONG).await?.release().await?;
        fleet.nodes[2].proxy.delay(Direction::ToClient, millis(0))?;
        clock::sleep(millis(400)).await;
        fleet.held_nowhere("a").await?;
    }
    Ok(())
}

/// Node 2 does not know the script of acquire, by which a new client asks first, and says so when the others have granted and released already.
async fn late_script() -> Outcome {
    let fleet = Fleet::start(3)?;
    let_go(fleet.locks().await?.acquire("b").wait(LONG).await?).await?;
    fleet.held_nowhere("b").await?;
    fleet.nodes[2].server.command(&["SCRIPT", "FLUSH"])?;
    let locks = fleet.locks().await?;
    fleet.nodes[2].proxy.delay(Direction::ToClient, millis(200))?;
    locks.acquire("a").ttl(ttl(60_000)).wait(LONG).await?.release().await?;
    fleet.nodes[2].proxy.delay(Direction::ToClient, millis(0))?;
    stays_free(&fleet).await
}

async fn refused_in_time() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = fleet.locks().await?;
    fleet.nodes.iter().try_for_each(Node::go_down)?;
    // The first to ask may find that its connection has just been cut.
    refused(&locks, "a", Status::NoQuorum).await?;
    for wait in [0, 500, 1_500] {
        let start = cerrojo::Instant::now();
        let error = locks.acquire("a").wait(millis(wait)).await.err().ok_or("granted")?;
        let took = cerrojo::Instant::now().since(start);
        check_error(&error, &[ErrorKind::Unavailable], &["no quorum", "cannot connect"])?;
        // The wait may pass its deadline by one call, and by the release that follows it.
        assert!(millis(wait) <= took && took < millis(wait + 4_000), "{took:?}");
    }
    Ok(())
}

async fn cancelled() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (locks, others) = (fleet.locks().await?, fleet.locks().await?);
    let guard = locks.acquire("a").ttl(ttl(60_000)).await?;
    for _ in 0..5 {
        let waiting = others.acquire("a").wait(LONG).into_future();
        drop(clock::within(millis(100), waiting).await);
    }
    let queues = || fleet.nodes.iter().filter(|node| node.has_key("cerrojo:{a}:line").unwrap());
    eventually("no queue", || Ok(queues().count() == 0)).await?;
    guard.release().await?;
    fleet.held_nowhere("a").await?;
    assert_eq!(kind(others.try_acquire("a").await.map(drop)), None);
    Ok(())
}
