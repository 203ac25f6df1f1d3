//! Concurrent calls are batched, and each gets its own answer.

use cerrojo::{
    ErrorKind, Identity, LockName, Result,
    backend::redis::{Redis, RedisLease},
    spi::{Acquired, Backend, Inspect, Lease, Request},
};
use cerrojo_tests::{
    Outcome,
    queue::QueueSite,
    ttl,
    waiter::{NAME, Waiter},
};
use futures_util::future::join_all;
use tokio::{runtime::Builder, task::spawn_blocking};

use super::site::Site;

/// More names than fit into one batch.
const NAMES: usize = 300;

fn names() -> Vec<LockName> {
    (0..NAMES).map(|number| format!("job/{number}").parse().unwrap()).collect()
}

async fn ask(store: &Redis, name: &LockName) -> Result<Acquired<RedisLease>> {
    store.acquire(&Request::new(name.clone(), ttl(60_000))).await
}

fn granted(answer: Result<Acquired<RedisLease>>) -> Option<RedisLease> {
    match answer.unwrap() {
        Acquired::Granted(lease) => Some(lease),
        Acquired::Refused(_) => None,
    }
}

/// A store whose user is known to have all rights: until then each asks alone.
async fn warm(site: &Site, options: &str) -> Outcome<Redis> {
    let store = Redis::connect(&site.url(options)).await?;
    granted(ask(&store, &"first".parse()?).await).ok_or("taken")?.release().await?;
    Ok(store)
}

fn scripts(site: &Site) -> Outcome<usize> {
    let calls = site.server.info("cmdstat_evalsha")?;
    let calls = calls.split_once("calls=").and_then(|(_, rest)| rest.split_once(','));
    Ok(calls.ok_or("no count")?.0.parse()?)
}

/// It runs on one thread. A second one would send the first calls while the others are still being made.
pub(crate) async fn concurrent_calls_are_batched(site: Site) -> Outcome {
    let on_one_thread =
        || Builder::new_current_thread().enable_all().build()?.block_on(need_few_scripts(site));
    spawn_blocking(on_one_thread).await?
}

async fn need_few_scripts(site: Site) -> Outcome {
    for options in ["", "format=redlock.net"] {
        let (store, names) = (warm(&site, options).await?, names());
        let before = scripts(&site)?;
        let leases = join_all(names.iter().map(|name| ask(&store, name))).await;
        let mut leases: Vec<_> = leases.into_iter().filter_map(granted).collect();
        assert_eq!(leases.len(), NAMES);
        assert_eq!(site.number(&["DBSIZE"])?, i64::try_from(NAMES)?);
        for answer in join_all(leases.iter_mut().map(Lease::renew)).await {
            answer?;
        }
        for answer in join_all(leases.iter_mut().map(Lease::release)).await {
            answer?;
        }
        assert_eq!(site.number(&["DBSIZE"])?, 0);
        let asked = scripts(&site)? - before;
        assert!(asked < NAMES / 4, "{asked} scripts {options}");
    }
    Ok(())
}

pub(crate) async fn a_failed_call_does_not_affect_the_rest_of_its_batch(site: Site) -> Outcome {
    let (store, names) = (warm(&site, "").await?, names());
    let [held, odd, waited] = [7, 77, 277];
    site.ask(&["SET", &format!("cerrojo:{{job/{held}}}"), "another", "PX", "60000"])?;
    site.ask(&["LPUSH", &format!("cerrojo:{{job/{odd}}}"), "no lock"])?;
    site.ask(&["ZADD", &format!("cerrojo:{{job/{waited}}}:line"), "1", "who is gone"])?;
    let answers = join_all(names.iter().map(|name| ask(&store, name))).await;
    for (number, answer) in answers.into_iter().enumerate() {
        match answer {
            Ok(Acquired::Granted(_)) => assert!(number != held && number != odd, "{number}"),
            Ok(Acquired::Refused(refusal)) => {
                let holder = refusal.holder().ok_or("nobody is named")?;
                assert_eq!((number, holder.owner.as_str()), (held, "another"));
            }
            Err(error) => assert_eq!((number, error.kind()), (odd, ErrorKind::Invalid)),
        }
    }
    Ok(())
}

/// An owner that has never held the lock, or has released it already, gets that answer too.
pub(crate) async fn a_batch_does_not_release_a_lease_that_was_renewed_since(site: Site) -> Outcome {
    let (store, others, names) = (warm(&site, "").await?, warm(&site, "").await?, names());
    let leases = join_all(names.iter().map(|name| ask(&store, name))).await;
    let mut leases: Vec<_> = leases.into_iter().filter_map(granted).collect();
    let renewed = |number: &usize| number.is_multiple_of(3);
    for number in (0..NAMES).filter(renewed) {
        others.resume(&names[number], leases[number].owner(), ttl(60_000)).await?;
    }
    for (number, answer) in join_all(leases.iter_mut().map(Lease::abandon)).await.iter().enumerate()
    {
        let kind = answer.as_ref().err().map(cerrojo::Error::kind);
        assert_eq!(kind, renewed(&number).then_some(ErrorKind::Lost), "{number}");
    }
    assert_eq!(site.number(&["DBSIZE"])?, i64::try_from((0..NAMES).filter(renewed).count())?);
    for (number, answer) in join_all(leases.iter_mut().map(Lease::release)).await.iter().enumerate()
    {
        let kind = answer.as_ref().err().map(cerrojo::Error::kind);
        assert_eq!(kind, (!renewed(&number)).then_some(ErrorKind::Lost), "{number}");
    }
    assert_eq!(site.number(&["DBSIZE"])?, 0);
    Ok(())
}

pub(crate) async fn a_dropped_caller_does_not_affect_the_rest_of_its_batch(site: Site) -> Outcome {
    let store = warm(&site, "").await?;
    let start = |name: LockName| {
        let store = store.clone();
        tokio::spawn(async move { ask(&store, &name).await })
    };
    let calls: Vec<_> = names().into_iter().map(start).collect();
    tokio::task::yield_now().await;
    for dropped in calls.iter().skip(1).step_by(2) {
        dropped.abort();
    }
    for call in calls.into_iter().step_by(2) {
        granted(call.await?).ok_or("taken")?;
    }
    Ok(())
}

pub(crate) async fn releases_that_are_refused_together_each_hear_why(site: Site) -> Outcome {
    let (store, names) = (warm(&site, "").await?, names());
    let leases = join_all(names.iter().take(20).map(|name| ask(&store, name))).await;
    let mut leases: Vec<_> = leases.into_iter().filter_map(granted).collect();
    site.ask(&["CONFIG", "SET", "min-replicas-to-write", "1"])?;
    let answers = join_all(leases.iter_mut().map(Lease::release)).await;
    let kinds: Vec<_> = answers.into_iter().map(|answer| answer.unwrap_err().kind()).collect();
    assert_eq!(kinds, [ErrorKind::Unavailable; 20]);
    Ok(())
}

pub(crate) async fn each_call_of_a_batch_keeps_its_own_ttl_and_label(site: Site) -> Outcome {
    let (store, names) = (warm(&site, "").await?, names());
    let terms = |number: usize| ([60_000, 600_000][number % 2], format!("label {}", number % 3));
    let ask = async |(number, name): (usize, &LockName)| {
        let (ttl_ms, label) = terms(number);
        let identity = Identity { label: Some(label), ..Identity::default() };
        store.acquire(&Request::new(name.clone(), ttl(ttl_ms)).with_identity(identity)).await
    };
    let leases = join_all(names.iter().enumerate().map(ask)).await;
    let mut leases: Vec<_> = leases.into_iter().filter_map(granted).collect();
    for _ in 0..2 {
        for (number, name) in names.iter().enumerate() {
            let holder = Inspect::holder(&store, name).await?.ok_or("free")?;
            let (ttl_ms, label) = terms(number);
            assert_eq!(holder.owner, leases[number].owner().short());
            assert_eq!(holder.identity.label, Some(label));
            let left = u64::try_from(holder.ends_in.ok_or("no end")?.as_millis())?;
            assert!((ttl_ms / 2..=ttl_ms + 10).contains(&left), "{number}: {left} ms");
        }
        join_all(leases.iter_mut().map(Lease::renew)).await.into_iter().collect::<Result<()>>()?;
    }
    Ok(())
}

/// The lock's key is gone as after an expiry, and the waiter has not noticed that yet.
// Proves: arrival-order
pub(crate) async fn a_batch_leaves_a_free_lock_to_its_waiter(site: Site) -> Outcome {
    let (store, mut names) = (warm(&site, "").await?, names());
    names.insert(NAMES / 2, NAME.parse()?);
    site.hold_silently(60_000).await?;
    let waiter = Waiter::start(&site.locks().await?, ttl(30_000));
    site.until_waiting(1).await?;
    site.free_by_hand().await?;
    let answers = join_all(names.iter().map(|name| ask(&store, name))).await;
    for (name, answer) in names.iter().zip(answers) {
        assert_eq!(granted(answer).is_none(), name.as_str() == NAME, "{name}");
    }
    waiter.entered().await.map(drop)
}

/// Every second release names the end of its lease, so both kinds are on one list.
// Proves: owner-only
pub(crate) async fn a_batch_of_releases_serves_waiters_and_spares_other_owners(
    site: Site,
) -> Outcome {
    let (store, mut names) = (warm(&site, "").await?, names());
    names.insert(100, NAME.parse()?);
    let leases = join_all(names.iter().map(|name| ask(&store, name))).await;
    let mut leases: Vec<_> = leases.into_iter().filter_map(granted).collect();
    let waiter = Waiter::start(&site.locks().await?, ttl(30_000));
    site.until_waiting(1).await?;
    let taken = [50, 51];
    for number in taken {
        site.ask(&["SET", &format!("cerrojo:{{job/{number}}}"), "another", "PX", "60000"])?;
    }
    let release = async |(number, lease): (usize, &mut RedisLease)| match number % 2 {
        0 => lease.release_private().await,
        _ => lease.release().await,
    };
    let answers = join_all(leases.iter_mut().enumerate().map(release)).await;
    assert!(site.owner().await?.is_some_and(|owner| owner != leases[100].owner().to_hex()));
    for (number, answer) in answers.iter().enumerate() {
        let kind = answer.as_ref().err().map(cerrojo::Error::kind);
        assert_eq!(kind, taken.contains(&number).then_some(ErrorKind::Lost), "{number}");
    }
    waiter.entered().await?.0.release().await?;
    assert_eq!(site.number(&["DBSIZE"])?, 2);
    Ok(())
}
