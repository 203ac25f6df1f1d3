//! Concurrent calls are batched, and each gets its own answer.

use cerrojo::{
    ErrorKind, LockName,
    backend::redlock::{Redlock, RedlockLease},
    spi::{Acquired, Backend, Lease, Request},
};
use cerrojo_testbed::Direction;
use cerrojo_tests::{Outcome, eventually, test, ttl};
use futures_util::future::join_all;
use libtest_mimic::Trial;

use super::site::{Fleet, key};

const NAMES: usize = 200;

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test("locks_of_the_same_moment_are_taken_renewed_and_given_back_together", all),
        test("releases_by_guards_take_the_versions_of_their_renewals_along", private),
        test("a_release_with_others_leaves_what_was_renewed_since", renewed_since),
        test("a_release_with_others_frees_a_slow_node_where_somebody_waits", slow_node),
    ]
}

/// A store whose user is known to have all rights, and locks that were all asked for at once.
async fn held(fleet: &Fleet) -> Outcome<(Redlock, Vec<LockName>, Vec<RedlockLease>)> {
    let store = Redlock::connect(&fleet.url("node_limit_ms=2000")).await?;
    let names: Vec<LockName> = (0..=NAMES).map(|n| format!("job/{n}").parse().unwrap()).collect();
    let ask =
        async |name: &LockName| match store.acquire(&Request::new(name.clone(), ttl(60_000))).await
        {
            Ok(Acquired::Granted(lease)) => lease,
            other => panic!("{name}: {other:?}"),
        };
    ask(&names[NAMES]).await.release().await?;
    let leases = join_all(names[..NAMES].iter().map(ask)).await;
    has_keys(fleet, NAMES).await?;
    Ok((store, names, leases))
}

/// So many keys of locks, sooner or later, at every node.
async fn has_keys(fleet: &Fleet, count: usize) -> Outcome {
    const COUNT: &str = "return #redis.call('KEYS', 'cerrojo:{*')";
    let count = count.to_string();
    for node in &fleet.nodes {
        let has_so_many = || Ok(node.server.command(&["EVAL", COUNT, "0"])? == count.as_str());
        eventually("the locks", has_so_many).await?;
    }
    Ok(())
}

async fn all() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (_store, _, mut leases) = held(&fleet).await?;
    for answer in join_all(leases.iter_mut().map(Lease::renew)).await {
        answer?;
    }
    for answer in join_all(leases.iter_mut().map(Lease::release)).await {
        answer?;
    }
    has_keys(&fleet, 0).await
}

async fn private() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (_store, _, mut leases) = held(&fleet).await?;
    for lease in leases.iter_mut().take(NAMES / 10) {
        lease.renew().await?;
    }
    for answer in join_all(leases.iter_mut().map(Lease::release_private)).await {
        answer?;
    }
    has_keys(&fleet, 0).await
}

async fn renewed_since() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (store, names, mut leases) = held(&fleet).await?;
    let renewed = |number: &usize| number.is_multiple_of(3);
    for number in (0..NAMES).filter(renewed) {
        store.resume(&names[number], leases[number].owner(), ttl(60_000)).await?;
    }
    for (number, answer) in join_all(leases.iter_mut().map(Lease::abandon)).await.iter().enumerate()
    {
        let kind = answer.as_ref().err().map(cerrojo::Error::kind);
        assert_eq!(kind, renewed(&number).then_some(ErrorKind::Lost), "{number}");
    }
    join_all(leases.iter_mut().map(Lease::release)).await;
    has_keys(&fleet, 0).await
}

/// The answers of one node come when nobody waits for them any more: what it was sent has to be the whole release.
async fn slow_node() -> Outcome {
    let fleet = Fleet::start(3)?;
    let (_store, names, mut leases) = held(&fleet).await?;
    let slow = &fleet.nodes[2];
    let lock = key(names[NAMES / 2].as_str());
    slow.server.command(&["ZADD", &format!("{lock}:line"), "1", "a waiter"])?;
    slow.proxy.hold(Direction::ToClient)?;
    for answer in join_all(leases.iter_mut().map(Lease::release)).await {
        answer?;
    }
    has_keys(&fleet, 0).await
}
