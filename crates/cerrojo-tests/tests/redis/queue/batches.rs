//! Concurrent calls are batched, and each gets its own answer.

use cerrojo::{
    ErrorKind, LockName, Result,
    backend::redis::{Redis, RedisLease},
    spi::{Acquired, Backend, Lease, Request},
};
use cerrojo_tests::{Outcome, queue::QueueSite, ttl};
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
