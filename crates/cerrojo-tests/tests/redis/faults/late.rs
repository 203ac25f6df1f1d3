//! Answers that come when nobody can use them any more.

use cerrojo::{ErrorKind, LeaseState, clock};
use cerrojo_testbed::{Direction, Process, Proxy};
use cerrojo_tests::{LONG, Outcome, eventually, kind, millis, test, ttl};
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
        test("a_client_stopped_before_it_reads_is_never_handed_what_has_expired", stopped_client),
        test("a_stopped_client_that_waits_enters_in_its_turn", stopped_waiter),
    ]
}

/// A server that knows the script of acquire: that it does not know another one must not matter.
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

/// Request and giving back arrive in order.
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
    // The server knows the script then: that it does not would be an answer too.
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

/// Also when nobody else has it by then.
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
