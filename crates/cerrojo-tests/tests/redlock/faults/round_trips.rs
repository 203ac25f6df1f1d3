//! How often a client waits for a node.

use cerrojo_testbed::steady_round_trips;
use cerrojo_tests::{Outcome, test, works};
use libtest_mimic::Trial;

use super::site::Fleet;

pub(crate) fn tests() -> Vec<Trial> {
    vec![test("a_warm_acquire_and_a_release_are_one_round_trip_each", cycle)]
}

/// Of two nodes, a majority needs the one whose round trips are counted.
async fn cycle() -> Outcome {
    let fleet = Fleet::start(2)?;
    let (locks, proxy) = (fleet.locks().await?, &fleet.nodes[0].proxy);
    works(&locks, "other").await?;
    let steady = steady_round_trips(2, || async {
        let round_trips = proxy.count_round_trips().unwrap();
        locks.acquire("a").await.unwrap().release().await.unwrap();
        round_trips.stop().unwrap()
    });
    assert_eq!(steady.await, 2);
    Ok(())
}
