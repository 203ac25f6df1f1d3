//! A server whose memory is full.

use cerrojo::{
    Break, ErrorKind, LeaseState, LockName,
    backend::redis::Redis,
    spi::{Acquired, Backend, Inspect, Lease, Request},
};
use cerrojo_testbed::RedisServer;
use cerrojo_tests::{
    LONG, Outcome, check_error, eventually, goes_on, is_lost, kind, test, ttl, works,
};
use libtest_mimic::Trial;

use super::site::Site;

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: loss-on-time
        test("a_lock_that_is_evicted_is_lost_with_a_clear_error", evicted),
        test("full_memory_is_told_while_what_is_held_goes_on", full),
        // Proves: short-outage
        test("who_stands_in_line_enters_though_the_memory_is_full", waiting),
        // Proves: short-outage
        test("a_lock_is_broken_though_the_memory_is_full", breaking),
    ]
}

/// Writes other keys until this one is gone.
fn push_out(site: &Site, key: &str) -> Outcome {
    let (mut client, value) = (site.server.client()?, "x".repeat(100_000));
    for number in 0..10_000 {
        client.command(&["SET", &format!("filler-{number}"), &value])?;
        if client.command(&["EXISTS", key])? == "0" {
            return Ok(());
        }
    }
    Err("never full".into())
}

async fn evicted() -> Outcome {
    let builder = RedisServer::builder().option("maxmemory", "8mb");
    let site = Site::of(&builder.option("maxmemory-policy", "allkeys-lru"))?;
    let locks = site.locks().await?;
    let guard = locks.acquire("a").ttl(ttl(15_000)).await?;
    let until = guard.valid_until();
    push_out(&site, "cerrojo:{a}")?;
    let (name, owner) = (guard.name().clone(), guard.owner());
    let refused = locks.resume(&name, owner, ttl(15_000)).await.unwrap_err();
    check_error(&refused, &[ErrorKind::Lost], &["`a`", "not held by this owner any more"])?;
    assert_eq!(guard.valid_until(), until, "its own renewal is yet to come");
    is_lost(&guard).await?;
    assert_eq!(kind(guard.release().await), Some(ErrorKind::Lost));
    site.server.command(&["FLUSHALL"])?;
    works(&locks, "a").await
}

async fn full() -> Outcome {
    let site = Site::start()?;
    let locks = site.locks().await?;
    let held = locks.acquire("held").ttl(ttl(3_000)).await?;
    let given_back = locks.acquire("given-back").ttl(ttl(60_000)).await?;
    let waiting = {
        let locks = site.locks().await?;
        tokio::spawn(async move { locks.acquire("held").ttl(ttl(3_000)).wait(LONG).await })
    };
    eventually("a waiter", || site.has_key("cerrojo:{held}:line")).await?;
    site.server.command(&["CONFIG", "SET", "maxmemory", "500kb"])?;
    let refused = locks.try_acquire("new").await.unwrap_err();
    let words = ["memory is full", "never let it evict locks", &site.proxy.address()];
    check_error(&refused, &[ErrorKind::Unavailable], &words)?;
    goes_on(&held).await?;
    given_back.release().await?;
    held.release().await?;
    let entered = waiting.await??;
    goes_on(&entered).await?;
    site.server.command(&["CONFIG", "SET", "maxmemory", "0"])?;
    assert_eq!(entered.state(), LeaseState::Held);
    entered.release().await?;
    works(&locks, "new").await
}

/// It asks by itself while another one holds the lock, and again when that one's lease has ended. Nobody asks again for it here.
async fn waiting() -> Outcome {
    let site = Site::start()?;
    site.server.command(&["SET", "cerrojo:{a}", "somebody", "PX", "6000"])?;
    let store = Redis::connect(&site.url("")).await?;
    let name: LockName = "a".parse()?;
    let request = Request::new(name.clone(), ttl(20_000)).with_wait(LONG);
    let waiting = {
        let (store, request) = (store.clone(), request.clone());
        tokio::spawn(async move { store.acquire(&request).await })
    };
    eventually("a waiter", || site.has_key("cerrojo:{a}:line")).await?;
    site.server.command(&["CONFIG", "SET", "maxmemory", "500kb"])?;
    let Acquired::Granted(mut lease) = waiting.await?? else { return Err("refused".into()) };
    lease.renew().await?;
    // As a request that crosses the hand-over, and finds no queue any more.
    assert!(matches!(store.acquire(&request).await?, Acquired::Granted(_)));
    lease.release().await?;
    let refused = store.acquire(&Request::new(name, ttl(20_000))).await;
    assert_eq!(kind(refused), Some(ErrorKind::Unavailable));
    Ok(())
}

async fn breaking() -> Outcome {
    let site = Site::start()?;
    let store = Redis::connect(&site.url("")).await?;
    let name: LockName = "a".parse()?;
    let request = Request::new(name.clone(), ttl(20_000));
    let Acquired::Granted(mut lease) = store.acquire(&request).await? else {
        return Err("refused".into());
    };
    site.server.command(&["CONFIG", "SET", "maxmemory", "500kb"])?;
    let broken = store.break_lock(&name, Break::AtExpiry).await?.ok_or("nobody held it")?;
    assert!(broken.broken, "{broken:?}");
    assert_eq!(kind(lease.renew().await), Some(ErrorKind::Lost));
    store.break_lock(&name, Break::Now).await?.ok_or("nobody held it")?;
    assert!(Inspect::holder(&store, &name).await?.is_none());
    Ok(())
}
