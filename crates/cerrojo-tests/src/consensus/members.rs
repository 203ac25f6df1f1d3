//! The failure of one server of three, and of two.

use std::{io, time::Duration};

use cerrojo::{Break, ErrorKind, Instant, LeaseState, Locker, clock};

use super::{
    site::{ENDLESS_MS, SLACK, Site, in_time},
    store::{Fenced, Store},
};
use crate::{
    checks::{kind, works},
    faults::{Breakable, lost_on_time},
    test::Outcome,
    time::{LONG, millis, ttl, until},
    waiter::{NAME, Waiter},
};

/// The time in which other servers answer a call that a frozen server has received. It includes an election.
const LEFT: Duration = Duration::from_secs(5);

/// Runs `cycles` acquisitions and releases, and returns the time of the slowest.
async fn slowest(locks: &Locker<impl Fenced>, cycles: u32) -> Outcome<Duration> {
    let mut slowest = Duration::ZERO;
    for cycle in 0..cycles {
        let start = Instant::now();
        // Each cycle has its own name, so that an unknown outcome does not delay the next one.
        let name = format!("cycle-{cycle}-{}", start.as_nanos());
        let guard = locks.acquire(name.as_str()).ttl(ttl(ENDLESS_MS)).wait(LONG).await?;
        let released = kind(guard.release().await);
        assert!(matches!(released, None | Some(ErrorKind::Indeterminate)), "{released:?}");
        slowest = slowest.max(Instant::now().since(start));
    }
    Ok(slowest)
}

/// Freezes each server once. The client leaves it within 5 s, and holders and waiters are not disturbed.
// Proves: short-outage
pub async fn a_frozen_server_is_left_while_the_others_serve<S: Store>(site: Site<S>) -> Outcome {
    let [holder, waiting, locks] = [site.locks().await?, site.locks().await?, site.locks().await?];
    let held = holder.acquire(NAME).ttl(ttl(30_000)).await?;
    let waiter = Waiter::start(&waiting, ttl(30_000));
    site.until_queued(2).await?;
    in_time(LEFT, async || slowest_while_one_is_frozen(&site, &locks).await).await?;
    until("a renewal", async || Ok(held.state() == LeaseState::Held)).await?;
    assert!(waiter.is_waiting(), "two at once");
    held.release().await?;
    Ok(waiter.entered().await?.0.release().await?)
}

async fn slowest_while_one_is_frozen<S: Store>(
    site: &Site<S>,
    locks: &Locker<impl Fenced>,
) -> Outcome<Duration> {
    let mut longest = Duration::ZERO;
    for server in site.servers.nodes() {
        server.freeze()?;
        longest = longest.max(slowest(locks, 20).await?);
        server.thaw()?;
        site.until_complete().await?;
    }
    Ok(longest)
}

type Fault<M> = fn(&M) -> io::Result<()>;

/// A wait ends by its deadline plus one call, as unavailable or unknown. Held locks are lost when their validity
/// ends. With a majority, locks work again.
// Proves: loss-on-time, time-limits
pub async fn without_a_majority_waits_end_in_time_and_locks_are_lost_on_time<S: Store>(
    site: Site<S>,
) -> Outcome {
    let restart: Fault<S::Server> = |server| server.restart();
    for (ends, heals) in
        [(S::Server::kill as Fault<S::Server>, restart), (S::Server::freeze, S::wake)]
    {
        away(&site, ends, heals).await?;
    }
    Ok(())
}

async fn away<S: Store>(
    site: &Site<S>,
    ends: Fault<S::Server>,
    heals: Fault<S::Server>,
) -> Outcome {
    let (locks, others) = (site.locks().await?, site.locks().await?);
    let held = locks.acquire("held").ttl(ttl(5_000)).await?;
    let long = locks.acquire("long").ttl(ttl(ENDLESS_MS)).await?;
    let [.., second, third] = site.servers.nodes() else { panic!("there are three") };
    ends(second)?;
    ends(third)?;
    let (lost, given_up) = tokio::join!(lost_on_time(&held), gives_up(&others));
    lost?;
    given_up?;
    heals(second)?;
    heals(third)?;
    for name in ["new", "held"] {
        works(&locks, name).await?;
        works(&others, name).await?;
    }
    assert_eq!(long.state(), LeaseState::Held);
    Ok(long.release().await?)
}

async fn gives_up(locks: &Locker<impl Fenced>) -> Outcome {
    let (one, other) =
        tokio::join!(ends_with_its_deadline(locks, "new"), ends_with_its_deadline(locks, "long"));
    one.and(other)?;
    let known = locks.break_lock(&"long".parse()?, Break::Now).await;
    assert!(is_unknown(kind(known)), "broken without a majority");
    Ok(())
}

/// After the deadline, one more call and its clean-up may still run.
async fn ends_with_its_deadline(locks: &Locker<impl Fenced>, name: &str) -> Outcome {
    let (wait, start) = (millis(2_000), Instant::now());
    let answer = locks.acquire(name).wait(wait).await;
    let took = Instant::now().since(start);
    assert!((wait..wait + LEFT + SLACK).contains(&took), "{name}: {took:?}");
    let kind = kind(answer);
    assert!(is_unknown(kind), "{name}: {kind:?}");
    Ok(())
}

fn is_unknown(kind: Option<ErrorKind>) -> bool {
    matches!(kind, Some(ErrorKind::Unavailable | ErrorKind::Indeterminate))
}

/// A server that was frozen has missed a grant, and its stale data must not cause a second one.
// Proves: one-holder
pub async fn a_server_that_lags_behind_grants_nothing_that_is_taken<S: Store>(
    site: Site<S>,
) -> Outcome {
    let [one, ..] = site.servers.nodes() else { panic!("there are three") };
    let there = S::open(&site.url_at(&[one.port()], "")).await?;
    there.acquire("warm").await?.release().await?;
    let others: Vec<_> = site.ports().into_iter().skip(1).collect();
    let locks = S::open(&site.url_at(&others, "")).await?;
    one.freeze()?;
    let held = locks.acquire("x").ttl(ttl(ENDLESS_MS)).wait(LONG).await?;
    one.thaw()?;
    let end = Instant::now() + LEFT;
    while Instant::now() < end {
        assert!(there.try_acquire("x").await.is_err(), "granted twice");
        clock::sleep(millis(5)).await;
    }
    let name = "x".parse()?;
    until("the holder is seen", async || Ok(there.holder(&name).await?.is_some())).await?;
    held.release().await?;
    Ok(there.acquire("x").wait(LONG).await?.release().await?)
}
