//! Keys that are not locks: guarded writes to them, and lists of locks that have to pass many of them.

use std::time::Duration;

use cerrojo::{
    ErrorKind, Locker,
    backend::etcd::{Etcd, HeldKey, Writes},
    clock,
};
use cerrojo_testbed::{Direction, Proxy};
use cerrojo_tests::{LONG, Outcome, check_error, connected, kind, millis, until, works};

use super::site::{NAME, Site};

fn value(site: &Site, key: &str) -> Outcome<String> {
    Ok(site.server.etcdctl(&["get", "--print-value-only", key])?)
}

// Proves: guarded-write
pub(crate) async fn the_holder_writes_all_or_nothing(site: Site) -> Outcome {
    let (store, locks) = site.locks().await?;
    let [one, two] = ["one", "two"].map(|key| format!("{}{key}", site.prefix));
    let guard = locks.acquire(NAME).await?;
    let held = store.held_key(&guard).await?;
    held.write(Writes::new().put(&one, "1").put(&two, "2")).await?;
    held.write(Writes::new().delete(&one).put(&two, "3")).await?;
    assert_eq!((value(&site, &one)?.as_str(), value(&site, &two)?.as_str()), ("", "3"));
    let twice = Writes::new().put(&one, "4").put(&two, "4").put(&one, "5");
    assert_eq!(kind(held.write(twice).await), Some(ErrorKind::Invalid));
    assert_eq!((value(&site, &one)?.as_str(), value(&site, &two)?.as_str()), ("", "3"));
    Ok(guard.release().await?)
}

/// `HeldKey` tells the key and the revision that another client needs for its own transaction.
pub(crate) async fn another_client_can_compare_the_key(site: Site) -> Outcome {
    let (store, locks) = site.locks().await?;
    let guard = locks.acquire(NAME).await?;
    let held = store.held_key(&guard).await?;
    assert_eq!(u64::try_from(held.create_revision())?, guard.token().get());
    let key = String::from_utf8(held.key().to_vec())?;
    assert_eq!(site.queue()?, [key]);
    Ok(guard.release().await?)
}

/// The first size exceeds etcd's request limit, and the second also the limit of its gRPC server.
pub(crate) async fn a_guarded_write_that_is_too_large_is_invalid(site: Site) -> Outcome {
    let (store, locks) = patient(&site).await?;
    let guard = locks.acquire(NAME).await?;
    let held = store.held_key(&guard).await?;
    let key = format!("{}data", site.prefix);
    for size in [1_800_000, 2_500_000] {
        let error = held.write(Writes::new().put(&key, vec![b'x'; size])).await.unwrap_err();
        check_error(&error, &[ErrorKind::Invalid], &["--max-request-bytes"])?;
    }
    held.write(Writes::new().put(&key, "small")).await?;
    Ok(guard.release().await?)
}

/// The number of writes in one transaction.
const AT_ONCE: usize = 100;

/// Keys of another program's, between those of locks whose names begin with `l` and with `n`.
async fn neighbours(site: &Site, held: &HeldKey, count: usize, bytes: usize) -> Outcome {
    let at_once = AT_ONCE.min(1_000_000 / bytes);
    for first in (0..count).step_by(at_once) {
        let keys = (first..count.min(first + at_once)).map(|it| format!("{}m{it:07}", site.prefix));
        let writes = keys.fold(Writes::new(), |all, key| all.put(key, vec![b'x'; bytes]));
        held.write(writes).await?;
    }
    Ok(())
}

/// A store with a long call limit, for large requests on a busy machine.
async fn patient(site: &Site) -> Outcome<(Etcd, Locker<Etcd>)> {
    let url = format!("{}?call_limit_ms=10000", site.url());
    let store = connected(|| Etcd::connect(&url)).await?;
    Ok((store.clone(), Locker::new(store)))
}

pub(crate) async fn a_list_passes_large_neighbours(site: Site) -> Outcome {
    let (store, locks) = patient(&site).await?;
    let (first, last) = (locks.acquire("l").await?, locks.acquire("n").await?);
    let held = store.held_key(&first).await?;
    neighbours(&site, &held, 1_050, 5_000).await?;
    neighbours(&site, &held, 1, 900_000).await?;
    until("a list of both", async || {
        let listed = locks.list(None, 10).await?;
        Ok(listed.iter().map(|it| &it.name).eq([first.name(), last.name()]))
    })
    .await?;
    first.release().await?;
    Ok(last.release().await?)
}

/// One of two locks is held at any time, at the one end or at the other.
pub(crate) async fn a_long_list_is_of_one_moment(site: Site) -> Outcome {
    let (store, locks) = patient(&site).await?;
    let guard = locks.acquire(NAME).await?;
    neighbours(&site, &store.held_key(&guard).await?, 4_500, 1).await?;
    let slow = Proxy::start(site.server.port())?;
    slow.delay(Direction::ToClient, millis(20))?;
    let url = format!("etcd://{}/{}?call_limit_ms=10000", slow.address(), site.prefix);
    let reader = Locker::new(connected(|| Etcd::connect(&url)).await?);
    let mut first = locks.acquire("l").await?;
    let moving = tokio::spawn(async move {
        loop {
            let last = locks.acquire("n").wait(LONG).await?;
            first.release().await?;
            first = locks.acquire("l").wait(LONG).await?;
            last.release().await?;
        }
        #[allow(unreachable_code, reason = "says what fails")]
        Ok::<_, cerrojo::Error>(())
    });
    for _ in 0..40 {
        // A list that has timed out proves nothing.
        let Ok(held) = reader.list(None, 10).await else { continue };
        assert!(held.iter().any(|it| it.name != *guard.name()), "neither of two: {held:?}");
    }
    assert!(!moving.is_finished(), "{:?}", moving.await);
    moving.abort();
    Ok(guard.release().await?)
}

/// Some versions of etcd crash when a read-only transaction is cancelled.
pub(crate) async fn a_reader_who_gives_up_harms_no_server(site: Site) -> Outcome {
    let (store, locks) = site.locks().await?;
    let guard = locks.acquire(NAME).await?;
    neighbours(&site, &store.held_key(&guard).await?, 20_000, 100).await?;
    let before = site.server.id();
    for tenths in 0..60 {
        let reader = Locker::new(site.locks().await?.0);
        // Whether it is done in time makes no difference.
        drop(clock::within(Duration::from_micros(500 * tenths), reader.list(None, 10)).await);
    }
    works(&locks, "other").await?;
    site.server.etcdctl(&["endpoint", "health"])?;
    assert_eq!(site.server.id(), before);
    Ok(guard.release().await?)
}
