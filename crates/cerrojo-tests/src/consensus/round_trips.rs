//! How many round trips the common steps take.

use std::time::Duration;

use cerrojo::{
    Deadline, Locker, Ttl, clock,
    spi::{Lease, Request},
};
use cerrojo_testbed::{Proxy, steady_round_trips};

use super::{
    site::Site,
    store::{Fenced, Store},
};
use crate::{
    checks::granted,
    test::Outcome,
    time::{LONG, millis, ttl},
    waiter::{NAME, Waiter},
};

/// A TTL that a waiter's own session can have, and a longer one.
const TTLS_MS: [u64; 2] = [5_000, 7_000];

/// A proxy in front of the server, and the URL that leads through it. Held replies must not count as silence.
fn counted<S: Store>(site: &Site<S>, options: &str) -> Outcome<(Proxy, String)> {
    let proxy = Proxy::start(site.ports()[0])?;
    let url = site
        .url_at(&[proxy.port()], format!("call_limit_ms=10000&{options}").trim_end_matches('&'));
    Ok((proxy, url))
}

async fn count<T>(proxy: &Proxy, work: impl Future<Output = T>) -> (u32, T) {
    let round_trips = proxy.count_round_trips().unwrap();
    let done = work.await;
    (round_trips.stop().unwrap(), done)
}

/// Several cycles are counted together, because two requests that leave apart are not always delayed.
pub async fn a_warm_acquire_and_a_release_take_one_round_trip_each<S: Store>(
    site: Site<S>,
) -> Outcome {
    const CYCLES: u32 = 4;
    let (proxy, url) = counted(&site, "")?;
    let locks = S::open(&url).await?;
    for ttl_ms in TTLS_MS {
        let cycles = async || {
            for wait in [Duration::ZERO, LONG].into_iter().cycle().take(CYCLES as usize) {
                let guard = locks.acquire(NAME).ttl(ttl(ttl_ms)).wait(wait).await.unwrap();
                guard.release().await.unwrap();
            }
        };
        cycles().await;
        let steady = steady_round_trips(CYCLES * 2, || async { count(&proxy, cycles()).await.0 });
        assert_eq!(steady.await, CYCLES * 2, "with a TTL of {ttl_ms} ms");
    }
    Ok(())
}

/// The count of one acquire. Its release is not counted.
async fn of_an_acquire(proxy: &Proxy, locks: &Locker<impl Fenced>, length: Ttl) -> u32 {
    let (round_trips, guard) = count(proxy, locks.acquire(NAME).ttl(length).into_future()).await;
    guard.unwrap().release().await.unwrap();
    round_trips
}

/// The count of an acquire whose session needs a new heartbeat, as it does after a twentieth of the TTL.
pub async fn after_a_pause<S: Store>(site: &Site<S>, length: Ttl, expected: u32) -> Outcome<u32> {
    let (proxy, url) = counted(site, "")?;
    let locks = S::open(&url).await?;
    locks.acquire(NAME).ttl(length).await?.release().await?;
    let steady = steady_round_trips(expected, || async {
        clock::sleep(length.get() / 15).await;
        of_an_acquire(&proxy, &locks, length).await
    });
    Ok(steady.await)
}

/// The pause is short, because the tests' ZooKeeper removes the lock's node within a second.
pub async fn an_acquire_after_a_pause_takes_one_round_trip<S: Store>(site: Site<S>) -> Outcome {
    assert_eq!(after_a_pause(&site, ttl(6_000), 1).await?, 1);
    Ok(())
}

/// Just after a wait, a request goes straight to the queue. That must not last.
pub async fn an_acquire_long_after_a_wait_takes_one_round_trip<S: Store>(site: Site<S>) -> Outcome {
    let ((proxy, url), length) = (counted(&site, "")?, ttl(30_000));
    let (holder, locks) = (site.locks().await?, S::open(&url).await?);
    let steady = steady_round_trips(1, || async {
        let held = holder.acquire(NAME).await.unwrap();
        let waiter = Waiter::start(&locks, length);
        site.until_queued(2).await.unwrap();
        clock::sleep(millis(1_100)).await;
        held.release().await.unwrap();
        waiter.entered().await.unwrap().0.release().await.unwrap();
        of_an_acquire(&proxy, &locks, length).await
    });
    assert_eq!(steady.await, 1);
    Ok(())
}

pub async fn a_cold_start_takes_few_round_trips<S: Store>(site: Site<S>) -> Outcome {
    let (proxy, url) = counted(&site, "")?;
    // The first client makes the store.
    site.locks().await?;
    let mut names = (0..).map(|number| format!("job-{number}"));
    let steady = steady_round_trips(S::COLD_START, || {
        let (name, proxy, url) = (names.next().unwrap(), &proxy, &url);
        async move {
            let (round_trips, (locks, guard)) = count(proxy, async {
                let locks = Locker::new(S::connect_for(url, ttl(30_000)).await.unwrap());
                let guard = locks.acquire(name).ttl(ttl(30_000)).await.unwrap();
                (locks, guard)
            })
            .await;
            guard.release().await.unwrap();
            locks.close(Deadline::after(LONG)).await.unwrap();
            round_trips
        }
    });
    assert_eq!(steady.await, S::COLD_START);
    Ok(())
}

/// The count from a release to the grant of a waiter with these options. The wait outlasts a session with the lock's TTL.
pub async fn of_a_hand_off<S: Store>(site: &Site<S>, options: &str, expected: u32) -> Outcome<u32> {
    let ((proxy, url), length) = (counted(site, options)?, ttl(TTLS_MS[1]));
    let (holder, other) = (S::open(&url).await?, S::open(&url).await?);
    let third = site.locks().await?;
    let steady = steady_round_trips(expected, || async {
        let held = holder.acquire(NAME).ttl(length).await.unwrap();
        let waiter = Waiter::start(&other, length);
        site.until_queued(2).await.unwrap();
        let behind = Waiter::start(&third, length);
        clock::sleep(length.get() + millis(500)).await;
        let handing = async { tokio::join!(held.release(), waiter.entered()) };
        let (round_trips, (released, entered)) = count(&proxy, handing).await;
        released.unwrap();
        entered.unwrap().0.release().await.unwrap();
        behind.entered().await.unwrap().0.release().await.unwrap();
        round_trips
    });
    Ok(steady.await)
}

pub async fn a_hand_off_after_a_long_wait_takes_two_round_trips<S: Store>(
    site: Site<S>,
) -> Outcome {
    assert_eq!(of_a_hand_off(&site, S::READY_WAITERS, 2).await?, 2);
    Ok(())
}

pub async fn a_swap_takes_one_round_trip<S: Store>(site: Site<S>) -> Outcome {
    let (proxy, url) = counted(&site, "")?;
    let store = S::connect(&url).await?;
    let request = || Request::new(NAME.parse().unwrap(), ttl(30_000)).with_wait(LONG);
    let steady = steady_round_trips(2, || async {
        let mut lease = granted(&store, &request()).await.unwrap();
        let swaps = async { [lease.swap(&request()).await, lease.swap(&request()).await] };
        let (round_trips, swapped) = count(&proxy, swaps).await;
        assert_eq!(swapped.map(Result::unwrap), [true; 2]);
        lease.release().await.unwrap();
        round_trips
    });
    assert_eq!(steady.await, 2);
    Ok(())
}
