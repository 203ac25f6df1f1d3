//! How often a client waits for the server, without TLS and without a password.

use cerrojo::{
    Locker,
    backend::postgres::Postgres,
    spi::{Lease, Request},
};
use cerrojo_testbed::{Proxy, steady_round_trips};
use cerrojo_tests::{Outcome, granted, queue::QueueSite, ttl, waiter::NAME};

use super::site::{PATIENT, Site};
use crate::server::connect;

async fn counted<T>(proxy: &Proxy, work: impl Future<Output = T>) -> (u32, T) {
    let round_trips = proxy.count_round_trips().unwrap();
    let output = work.await;
    (round_trips.stop().unwrap(), output)
}

// Proves: bounded-cost
pub(crate) async fn a_warm_acquire_and_a_release_take_one_round_trip_each(site: Site) -> Outcome {
    let proxy = Proxy::start(site.server.port())?;
    let store = connect(&site.url_at(proxy.port(), PATIENT)).await?;
    let locks = Locker::new(store.clone());
    let cycle = steady_round_trips(2, || async {
        let (acquiring, guard) = counted(&proxy, locks.acquire(NAME).into_future()).await;
        let (releasing, released) = counted(&proxy, guard.unwrap().release()).await;
        released.unwrap();
        assert!(acquiring > 0 && releasing > 0);
        acquiring + releasing
    });
    assert_eq!(cycle.await, 2);
    let with_successors = steady_round_trips(1, || async {
        let request = Request::new(NAME.parse().unwrap(), ttl(60_000)).with_successors(9);
        let (acquiring, lease) = counted(&proxy, granted(&store, &request)).await;
        let mut lease = lease.unwrap();
        assert!(lease.pass());
        lease.release_private().await.unwrap();
        acquiring
    });
    assert_eq!(with_successors.await, 1);
    Ok(())
}

/// TCP's handshake, the login, the greeting and the acquire.
// Proves: bounded-cost
pub(crate) async fn a_cold_start_takes_four_round_trips_to_the_grant(site: Site) -> Outcome {
    let steady = steady_round_trips(4, || async {
        let proxy = Proxy::start(site.server.port()).unwrap();
        let url = site.url_at(proxy.port(), PATIENT);
        let start = async { Locker::new(Postgres::connect(&url).await?).acquire(NAME).await };
        let (count, guard) = counted(&proxy, start).await;
        guard.unwrap().release().await.unwrap();
        count
    });
    assert_eq!(steady.await, 4);
    Ok(())
}
