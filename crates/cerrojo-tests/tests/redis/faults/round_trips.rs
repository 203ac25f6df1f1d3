//! How often a client waits for the server.

use cerrojo::{AnyLocker, OwnerId};
use cerrojo_testbed::{RedisServer, steady_round_trips};
use cerrojo_tests::{Outcome, test, works};
use futures_util::future::join_all;
use libtest_mimic::Trial;

use super::site::{Locks, Site};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test("a_warm_acquire_is_one_round_trip", acquire),
        test("a_release_is_one_round_trip_also_if_the_owner_id_was_given_out", release),
        test("many_names_at_once_are_one_round_trip_each_way", many),
        test("a_cold_start_takes_three_round_trips_to_the_grant", cold_start),
    ]
}

impl Site {
    async fn counted<T>(&self, work: impl IntoFuture<Output = T>) -> (u32, T) {
        let round_trips = self.proxy.count_round_trips().unwrap();
        let output = work.await;
        (round_trips.stop().unwrap(), output)
    }
}

async fn warm() -> Outcome<(Site, Locks)> {
    let site = Site::start()?;
    let locks = site.locks().await?;
    works(&locks, "other").await?;
    Ok((site, locks))
}

async fn acquire() -> Outcome {
    let (site, locks) = warm().await?;
    let steady = steady_round_trips(1, || async {
        let (count, guard) = site.counted(locks.acquire("a")).await;
        guard.unwrap().release().await.unwrap();
        count
    });
    assert_eq!(steady.await, 1);
    Ok(())
}

async fn release() -> Outcome {
    let (site, locks) = warm().await?;
    for is_given_out in [false, true] {
        let steady = steady_round_trips(1, || async {
            let guard = locks.acquire("a").await.unwrap();
            let _: Option<OwnerId> = is_given_out.then(|| guard.owner());
            let (count, released) = site.counted(guard.release()).await;
            released.unwrap();
            count
        });
        assert_eq!(steady.await, 1, "{is_given_out}");
    }
    Ok(())
}

async fn many() -> Outcome {
    let (site, locks) = warm().await?;
    let steady = steady_round_trips(2, || async {
        let all = (0..40).map(|number| locks.acquire(format!("job/{number}")).into_future());
        let (to_acquire, guards) = site.counted(join_all(all)).await;
        let all = guards.into_iter().map(|guard| guard.unwrap().release());
        let (to_release, released) = site.counted(join_all(all)).await;
        released.into_iter().for_each(Result::unwrap);
        to_acquire + to_release
    });
    assert_eq!(steady.await, 2);
    Ok(())
}

/// They are TCP's handshake, the login with all checks, and the acquire. The server knows the script from an earlier client.
async fn cold_start() -> Outcome {
    let site = Site::of(&RedisServer::builder().user("locker", "on >p ~* &* +@all"))?;
    works(&site.locks().await?, "other").await?;
    for url in [site.url(""), format!("redis://locker:p@{}/3", site.proxy.address())] {
        let steady = steady_round_trips(3, || async {
            let start = async { AnyLocker::connect(&url).await?.acquire("a").await };
            let (count, guard) = site.counted(start).await;
            guard.unwrap().release().await.unwrap();
            count
        });
        assert_eq!(steady.await, 3, "{url}");
    }
    Ok(())
}
