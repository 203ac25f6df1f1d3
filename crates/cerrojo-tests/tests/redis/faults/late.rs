//! Requests and answers that arrive late. They must neither leave a lock behind nor end a newer lease.

use cerrojo::{
    ErrorKind, LeaseState, OwnerId,
    backend::redis::{Redis, RedisLease},
    clock,
    spi::{Acquired, Backend, Break, Lease, Request},
};
use cerrojo_testbed::{Direction, Process, Proxy, Reply};
use cerrojo_tests::{
    LONG, Outcome, eventually,
    faults::{
        FaultSite,
        overtaken::{SLOW_LIMIT, Two},
        redis::calls,
    },
    goes_on, granted, kind, millis, test, ttl,
};
use futures_util::future::join_all;
use libtest_mimic::{Failed, Trial};

use super::{
    child,
    site::{Locks, Site, connect},
};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test("a_request_that_arrives_late_leaves_nothing", late_request),
        // Proves: unknown-outcome
        test("a_request_that_is_repeated_after_a_batch_takes_nothing_late", after_a_batch),
        // Proves: unknown-outcome
        test("a_batch_that_comes_after_its_limit_takes_nothing", late_batch),
        // Proves: unknown-outcome
        test("a_late_release_by_a_guard_leaves_the_next_holder_alone", private_release),
        // Proves: unknown-outcome
        test("a_client_stopped_before_it_reads_is_never_handed_what_has_expired", stopped_client),
        test("a_stopped_client_that_waits_enters_when_the_lock_is_free", stopped_waiter),
        // Proves: unknown-outcome
        test("a_grant_that_is_asked_for_late_shortens_nothing", grant),
        test("a_grant_that_comes_after_its_break_deceives_no_broken_holder", regrant),
        test("a_waiter_that_leaves_the_queue_late_takes_nothing_from_the_next_holder", leave),
        // Proves: unknown-outcome
        test("a_holder_that_was_frozen_past_its_validity_releases_nothing", frozen_holder),
    ]
}

/// Loads only the acquire script. It must not matter that the server lacks the others.
async fn warm() -> Result<(Site, Locks, Locks), Failed> {
    let site = Site::start()?;
    let (locks, others) = (connect(&site.url("call_limit_ms=500")).await?, site.locks().await?);
    drop(others.acquire("other").await?.detach().await);
    Ok((site, locks, others))
}

/// The repeated request has a later deadline than the batch. A relay still has it when its connection breaks.
async fn after_a_batch() -> Outcome {
    let site = Site::start()?;
    let relay = Proxy::start(site.server.port())?;
    site.proxy.lead_to(relay.port())?;
    let locks = connect(&site.url("call_limit_ms=4000")).await?;
    let others = connect(&format!("redis://{}", site.server.address())).await?;
    let names: Vec<_> = (0..16).map(|number| format!("lock-{number}")).collect();
    let try_all = async |locks: &Locks| {
        join_all(names.iter().map(|name| locks.try_acquire(name).ttl(ttl(60_000)).into_future()))
            .await
    };
    locks.try_acquire("other").await?.release().await?;
    let held = try_all(&others).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    // The server then knows the batch's script.
    try_all(&locks).await;
    site.proxy.hold(Direction::ToClient)?;
    let cut = async {
        clock::sleep(millis(2_000)).await;
        let before = relay.counts()?.to_server.arrived;
        relay.strand()?;
        site.proxy.flow(Direction::ToClient)?;
        eventually("the repeats", || Ok(relay.counts()?.to_server.arrived > before)).await?;
        Outcome::Ok(site.proxy.cut()?)
    };
    let (answers, cut) = tokio::join!(try_all(&locks), cut);
    cut?;
    assert!(answers.iter().all(Result::is_err));
    for guard in held {
        guard.release().await?;
    }
    let before = relay.counts()?.to_client.arrived;
    relay.heal()?;
    eventually("their answers", || Ok(relay.counts()?.to_client.arrived > before)).await?;
    assert_eq!(others.list(None, 100).await?, []);
    Ok(())
}

async fn ask_for_many(store: &Redis, count: usize) -> Vec<cerrojo::Result<Acquired<RedisLease>>> {
    let ask = async |number| {
        store.acquire(&Request::new(format!("lock-{number}").parse()?, ttl(60_000))).await
    };
    join_all((0..count).map(ask)).await
}

/// A client for which the server knows the scripts of a batch.
async fn batching(site: &Site) -> Outcome<Redis> {
    let store = site.by_proxy(SLOW_LIMIT).await?;
    for count in [1, 16] {
        for answer in ask_for_many(&store, count).await {
            let Acquired::Granted(mut lease) = answer? else { return Err("refused".into()) };
            lease.release().await?;
        }
    }
    Ok(store)
}

async fn late_batch() -> Outcome {
    let site = Site::start()?;
    let store = batching(&site).await?;
    let before = calls(&site.server, "evalsha")?;
    site.proxy.strand()?;
    assert!(ask_for_many(&store, 16).await.iter().all(Result::is_err));
    site.proxy.heal()?;
    // Three calls go alone.
    eventually("the late batch", || Ok(calls(&site.server, "evalsha")? > before + 3)).await?;
    assert_eq!(site.server.command(&["DBSIZE"])?, "0");
    Ok(())
}

/// The request and its release arrive in order.
async fn late_request() -> Outcome {
    let (site, locks, others) = warm().await?;
    site.proxy.hold(Direction::ToServer)?;
    let answer = kind(locks.try_acquire("a").ttl(ttl(60_000)).await);
    assert!(matches!(answer, Some(ErrorKind::Indeterminate)), "{answer:?}");
    site.proxy.heal()?;
    let guard = others.acquire("a").ttl(ttl(60_000)).wait(LONG).await?;
    Ok(guard.release().await?)
}

/// A child that is stopped after its request has been granted, and before the answer reaches it.
async fn stopped_with_a_grant(site: &Site, request: &str) -> Result<Process, Failed> {
    let mut child = child::talker(&site.url("call_limit_ms=20000"))?;
    // Loads the script first, so that the delayed answer is a grant and not NOSCRIPT.
    assert_eq!(child.ask("acquire other 1500 0", LONG)?, "granted");
    site.proxy.hold(Direction::ToClient)?;
    child.say(request)?;
    eventually("the grant", || site.has_key("cerrojo:{a}")).await?;
    child.freeze()?;
    site.proxy.heal()?;
    Ok(child)
}

async fn stopped_client() -> Outcome {
    let site = Site::start()?;
    let mut child = stopped_with_a_grant(&site, "acquire a 1500 0").await?;
    let locks = site.locks().await?;
    let guard = locks.acquire("a").ttl(ttl(60_000)).wait(LONG).await?;
    child.thaw()?;
    let said = child.line(LONG)?;
    assert!(said.starts_with("error contended") || said.starts_with("error unavailable"), "{said}");
    assert_eq!(guard.state(), LeaseState::Held);
    guard.release().await?;
    assert_eq!(child.ask("acquire a 1500 20000", LONG)?, "granted");
    Ok(())
}

/// The expired grant is not used, even if nobody else holds the lock by then.
async fn stopped_waiter() -> Outcome {
    let site = Site::start()?;
    let mut child = stopped_with_a_grant(&site, "acquire a 1500 60000").await?;
    eventually("the end", || site.has_key("cerrojo:{a}").map(|is_there| !is_there)).await?;
    let locks = site.locks().await?;
    let guard = locks.acquire("a").ttl(ttl(60_000)).wait(LONG).await?;
    child.thaw()?;
    eventually("a place in the queue", || site.has_key("cerrojo:{a}:line")).await?;
    clock::sleep(millis(200)).await;
    assert_eq!(guard.state(), LeaseState::Held);
    guard.release().await?;
    assert_eq!(child.line(LONG)?, "granted");
    let left: u64 = child.ask("left a", LONG)?.parse()?;
    assert!(left > 0, "handed out with nothing left");
    Ok(())
}

const LOCK: &str = "cerrojo:{a}";
const QUEUE: &str = "cerrojo:{a}:line";

async fn grant() -> Outcome {
    let two = Two::meet(Site::start()?).await?;
    let slow = two.site.by_proxy(SLOW_LIMIT).await?;
    let request = Request::new("a".parse()?, ttl(2_000));
    two.is_late(slow.acquire(&request)).await?;
    let direct = two.site.past_proxy().await?;
    granted(&direct, &request).await?;
    two.overtake(request.owner()).await
}

/// Somebody else was at work in between. Without its deadline, the late request would make the lock the same owner's again.
async fn regrant() -> Outcome {
    let two = Two::meet(Site::start()?).await?;
    let slow = two.site.by_proxy(SLOW_LIMIT).await?;
    let request = Request::new("a".parse()?, ttl(60_000));
    two.is_late(slow.acquire(&request)).await?;
    let direct = two.site.past_proxy().await?;
    let mut broken = granted(&direct, &request).await?;
    broken.renew().await?;
    two.others.break_lock(request.name(), Break::Now).await?.ok_or("nobody held it")?;
    two.others.acquire("a").await?.release().await?;
    two.site.arrive().await?;
    assert!(!two.site.has_key(LOCK)?, "granted late");
    assert_eq!(kind(broken.renew().await), Some(ErrorKind::Lost));
    Ok(())
}

/// A waiter that nobody can reach any more is handed the lock for 2 s; the next one has it when the first one's leave arrives.
async fn leave() -> Outcome {
    let two = Two::meet(Site::start()?).await?;
    let holder = two.others.acquire("a").await?;
    let slow = two.slow.clone();
    let waiting = tokio::spawn(async move { slow.acquire("a").wait(millis(1_500)).await });
    eventually("a place", || two.site.has_key(QUEUE)).await?;
    two.site.proxy.strand()?;
    let error = waiting.await?.err().ok_or("entered")?;
    assert_eq!(error.kind(), ErrorKind::Indeterminate, "{error}");
    holder.release().await?;
    let next = two.others.acquire("a").ttl(ttl(3_000)).wait(LONG).await?;
    two.site.proxy.heal()?;
    eventually("the end of the queue", || two.site.has_key(QUEUE).map(|is_there| !is_there))
        .await?;
    goes_on(&next).await?;
    Ok(next.release().await?)
}

/// The owner id has never left the guard, so the release names no end of the lease.
async fn private_release() -> Outcome {
    let two = Two::meet(Site::start()?).await?;
    two.slow.acquire("a").await?.release().await?;
    let guard = two.slow.acquire("a").ttl(ttl(60_000)).await?;
    two.is_late(guard.release()).await?;
    two.others.break_lock(&"a".parse()?, Break::Now).await?;
    let next = two.others.acquire("a").ttl(ttl(60_000)).await?;
    two.site.arrive().await?;
    assert!(two.site.has_key(LOCK)?, "released for another owner");
    Ok(next.release().await?)
}

/// Another process has resumed the lease in time, and relies on it.
async fn frozen_holder() -> Outcome {
    let two = Two::meet(Site::start()?).await?;
    let mut child = child::talker(&two.site.url(""))?;
    assert_eq!(child.ask("acquire a 4000 0", LONG)?, "granted");
    child.freeze()?;
    let owner: OwnerId = match two.site.server.command(&["GET", LOCK])? {
        Reply::Text(value) => value.chars().take(32).collect::<String>().parse()?,
        other => return Err(format!("held by {other}").into()),
    };
    let taken = two.others.resume(&"a".parse()?, owner, ttl(60_000)).await?;
    clock::sleep(millis(4_200)).await;
    child.thaw()?;
    assert_eq!(child.ask("left a", LONG)?, "0");
    clock::sleep(millis(200)).await;
    // This call uses the holder's connection, so it follows any release that the loss has caused.
    assert_eq!(child.ask("acquire b 4000 0", LONG)?, "granted");
    assert!(two.site.left().await?[0] > millis(30_000), "given back by who had lost it");
    assert_eq!(taken.state(), LeaseState::Held);
    Ok(taken.release().await?)
}
