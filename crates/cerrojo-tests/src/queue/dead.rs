//! Waiters that are stopped or cut off when the lock is handed to them.

use std::time::Duration;

use cerrojo::{Guard, Instant};
use cerrojo_testbed::{Direction, Proxy};

use super::site::{PROVISIONAL, QueueSite, SLACK};
use crate::{test::Outcome, time::ttl, waiter::NAME, waiter_process::Child};

/// The TTL of all clients: far longer than any delay that is allowed.
const TTL_MS: u64 = 30_000;

/// Starts a holder, and one waiting process for each URL, in order. None of them will poll for a while.
pub async fn queued<S: QueueSite>(
    site: &S,
    urls: &[String],
) -> Outcome<(Guard<S::Token>, Vec<Child>)> {
    let guard = site.locks().await?.acquire(NAME).ttl(ttl(TTL_MS)).await?;
    let mut children = Vec::new();
    for (before, url) in (1..).zip(urls) {
        let mut child = Child::open(url)?;
        child.wait_for_lock(TTL_MS)?;
        site.until_waiting(before).await?;
        children.push(child);
    }
    site.until_at_rest().await?;
    Ok((guard, children))
}

/// Releases, and says how much later the child entered.
pub async fn hand_over<S: QueueSite>(guard: Guard<S::Token>, next: &Child) -> Outcome<Duration> {
    let (released, token) = (Instant::now(), S::token_of(&guard));
    guard.release().await?;
    let entered = next.granted()?;
    assert!(entered.at >= released, "entered before the release");
    assert!(entered.remaining > PROVISIONAL / 10, "{entered:?}");
    assert!(entered.token > token || token == 0, "{entered:?} after {token}");
    Ok(entered.at.since(released))
}

/// The first child, which was passed over, enters behind the others, and not together with them.
pub async fn enters_last<S: QueueSite>(site: &S, children: &mut [Child]) -> Outcome {
    site.until_waiting(2).await?;
    children[1].release()?;
    children[2].granted()?;
    let before = Instant::now();
    children[2].release()?;
    let entered = children[0].granted()?;
    assert!(entered.at >= before, "two at once");
    assert!(entered.remaining > PROVISIONAL / 10, "{entered:?}");
    children[0].release()
}

pub fn same<S: QueueSite>(site: &S, count: usize) -> Vec<String> {
    vec![site.url(""); count]
}

// Proves: progress
pub async fn a_stopped_head_delays_the_rest_by_two_seconds_and_enters_last<S: QueueSite>(
    site: S,
) -> Outcome {
    let (guard, mut children) = queued(&site, &same(&site, 3)).await?;
    children[0].0.freeze()?;
    let delay = hand_over::<S>(guard, &children[1]).await?;
    assert!(delay < PROVISIONAL + SLACK, "{delay:?}");
    // The thawed child reads the notification of a grant that has already expired.
    children[0].0.thaw()?;
    enters_last(&site, &mut children).await
}

// Proves: progress
pub async fn a_head_that_is_cut_off_delays_the_rest_by_two_seconds<S: QueueSite>(
    site: S,
) -> Outcome {
    let proxy = Proxy::start(site.port())?;
    let mut urls = same(&site, 3);
    urls[0] = site.url_at(proxy.port(), "");
    let (guard, mut children) = queued(&site, &urls).await?;
    proxy.hold(Direction::ToClient)?;
    proxy.hold(Direction::ToServer)?;
    let delay = hand_over::<S>(guard, &children[1]).await?;
    assert!(delay < PROVISIONAL + SLACK, "{delay:?}");
    proxy.heal()?;
    enters_last(&site, &mut children).await
}

// Proves: progress
pub async fn two_stopped_heads_delay_the_rest_by_four_seconds<S: QueueSite>(site: S) -> Outcome {
    let (guard, mut children) = queued(&site, &same(&site, 3)).await?;
    children[0].0.freeze()?;
    children[1].0.freeze()?;
    let delay = hand_over::<S>(guard, &children[2]).await?;
    assert!(delay < PROVISIONAL * 2 + SLACK, "{delay:?}");
    children[2].release()
}
