//! How many round trips, connections and statements the locks cost.

use std::sync::atomic::{AtomicU32, Ordering};

use cerrojo::{
    Locker,
    spi::{Lease, Request},
};
use cerrojo_testbed::steady_round_trips;
use cerrojo_tests::{LONG, Outcome, granted, soon, ttl, until};
use futures_util::future::try_join_all;
use libtest_mimic::Trial;

use crate::site::{LASTING_MS, Site, USUAL, on};

pub(crate) fn tests() -> Vec<Trial> {
    on!(
        USUAL,
        a_free_lock_takes_two_round_trips_and_a_renewal_or_release_one,
        many_tasks_share_eight_connections,
        one_statement_polls_for_all_waiters
    )
}

// Proves: bounded-cost
async fn a_free_lock_takes_two_round_trips_and_a_renewal_or_release_one(site: Site) -> Outcome {
    let (store, other, count) = (site.proxied().await?, site.direct().await?, AtomicU32::new(0));
    let new_name = || {
        Request::new(
            count.fetch_add(1, Ordering::Relaxed).to_string().parse().unwrap(),
            ttl(LASTING_MS),
        )
    };
    for earlier_users in [&[][..], &[&other], &[&store], &[&store, &other]] {
        let acquire = steady_round_trips(2, || async {
            let request = new_name();
            for user in earlier_users {
                let earlier = Request::new(request.name().clone(), request.ttl());
                granted(*user, &earlier).await.unwrap().release().await.unwrap();
            }
            let round_trips = site.proxy.count_round_trips().unwrap();
            granted(&store, &request).await.unwrap();
            round_trips.stop().unwrap()
        });
        assert_eq!(acquire.await, 2);
    }
    for is_release in [false, true] {
        let call = steady_round_trips(1, || async {
            let mut lease = granted(&store, &new_name()).await.unwrap();
            let round_trips = site.proxy.count_round_trips().unwrap();
            if is_release { lease.release().await } else { lease.renew().await }.unwrap();
            round_trips.stop().unwrap()
        });
        assert_eq!(call.await, 1);
    }
    Ok(())
}

// Proves: bounded-cost
async fn many_tasks_share_eight_connections(site: Site) -> Outcome {
    let store = crate::site::open(&(site.url_at(site.proxy.port()) + "&ssl-mode=DISABLED")).await?;
    let locks = Locker::new(store);
    let task = async |number| {
        for _ in 0..5 {
            locks.acquire(format!("name/{number}")).wait(LONG).await?.release().await?;
        }
        cerrojo::Result::<()>::Ok(())
    };
    try_join_all((0..64).map(task)).await?;
    assert!((2..=8).contains(&site.proxy.counts()?.connections_seen), "{:?}", site.proxy.counts()?);
    Ok(())
}

/// A lock on the table stops the polls, so that the server lists them.
// Proves: bounded-cost
async fn one_statement_polls_for_all_waiters(site: Site) -> Outcome {
    let (holder, waiter) = (site.locker().await?, Locker::new(site.proxied().await?));
    let names = Vec::from_iter((0..50).map(|number| format!("name/{number}")));
    let guards = try_join_all(
        names.iter().map(|name| holder.acquire(name).ttl(ttl(LASTING_MS)).into_future()),
    )
    .await?;
    let wait = |(locks, name): (Locker<_>, String)| async move {
        locks.acquire(name).wait(LONG * 3).await
    };
    let waiting =
        tokio::spawn(try_join_all(std::iter::repeat(waiter).zip(names.clone()).map(wait)));
    for name in &names {
        until("it waits", async || Ok(holder.waiters(name).await?.len() == 1)).await?;
    }
    // A poll that names all 50 locks is far longer than a read of one, and nothing else is sent meanwhile.
    let seen = "SELECT COUNT(*) FROM information_schema.processlist WHERE db = DATABASE() AND id <> CONNECTION_ID() AND info IS NOT NULL";
    let blocked = format!(
        "LOCK TABLES cerrojo_lock WRITE; DO SLEEP(0.5); {seen} AND LENGTH(info) > 2000; {seen}"
    );
    until("one statement is under way", async || Ok(site.sql(&blocked)? == "1\n1")).await?;
    try_join_all(guards.into_iter().map(|guard| guard.release())).await?;
    assert_eq!(soon("all enter", waiting).await???.len(), names.len());
    Ok(())
}
