//! Waiters that leave from the middle of the queue, with and without a connection at that moment.

use std::time::Duration;

use cerrojo::{FencedGuard, FencingToken, Instant, Locker};

use super::{
    site::{ENDLESS_MS, Route, SLACK, Site},
    store::Store,
};
use crate::{
    test::Outcome,
    time::{LONG, ttl, until},
    waiter::{NAME, Waiter},
    waiter_process::Child,
};

/// A holder, a middle waiter that will leave, and a last waiter that stays.
struct ThreeClients {
    held: FencedGuard,
    last: Waiter<FencingToken>,
    /// The route of the middle waiter.
    route: Route,
}

impl ThreeClients {
    /// Builds the queue. `middle` gets a URL and starts the middle waiter, which is returned too.
    async fn start<M, S: Store>(
        site: &Site<S>,
        middle: impl AsyncFnOnce(String) -> Outcome<M>,
    ) -> Outcome<(Self, M)> {
        let route = Route::start(site)?;
        let held = site.locks().await?.acquire(NAME).ttl(ttl(ENDLESS_MS)).await?;
        let middle = middle(route.url(site)).await?;
        site.until_queued(2).await?;
        let last = Waiter::start(&site.locks().await?, ttl(ENDLESS_MS));
        site.until_queued(3).await?;
        Ok((Self { held, last, route }, middle))
    }

    fn cut_if(&self, is_cut: bool) -> Outcome {
        if is_cut { self.route.hold() } else { Ok(()) }
    }

    /// Checks that the middle waiter has left nothing, and that the last one follows the holder. Returns the open
    /// route.
    async fn moves_up<S: Store>(self, site: &Site<S>) -> Outcome<Route> {
        self.route.heal()?;
        site.until_queued(2).await?;
        assert!(self.last.is_waiting(), "two at once");
        let released = Instant::now();
        self.held.release().await?;
        let (guard, delay) = self.last.entered_after(released).await?;
        assert!(delay < SLACK, "entered after {delay:?}");
        guard.release().await?;
        site.until_queued(0).await?;
        Ok(self.route)
    }
}

/// A locker that holds another lock, so that its session outlives its waiter.
async fn busy<S: Store>(url: &str) -> Outcome<(Locker<S::Backend>, FencedGuard)> {
    let locks = S::open(url).await?;
    let held = locks.acquire("beside").ttl(ttl(ENDLESS_MS)).await?;
    Ok((locks, held))
}

/// Releases the lock of [`busy`]. The waiter's entry can end with its session before the client has reconnected, so the first try may fail.
async fn let_go<S: Store>(site: &Site<S>, beside: FencedGuard) -> Outcome {
    drop(beside);
    until("the release of the other lock", async || Ok(site.queue("beside")?.is_empty())).await
}

/// The entry is removed even if the waiter has no connection at its deadline. The other waiters keep their order.
// Proves: arrival-order, clean-up
pub async fn a_waiter_whose_time_is_up_leaves_nothing<S: Store>(site: Site<S>) -> Outcome {
    for is_cut in [false, true] {
        let (clients, (middle, beside)) = ThreeClients::start(&site, async |url| {
            let (locks, beside) = busy::<S>(&url).await?;
            let wait = Duration::from_secs(10);
            let middle = async move { locks.acquire(NAME).ttl(ttl(ENDLESS_MS)).wait(wait).await };
            Ok((tokio::spawn(middle), beside))
        })
        .await?;
        clients.cut_if(is_cut)?;
        middle.await?.unwrap_err();
        let _route = clients.moves_up(&site).await?;
        let_go(&site, beside).await?;
    }
    Ok(())
}

// Proves: arrival-order, clean-up
pub async fn a_waiter_that_is_cancelled_leaves_nothing<S: Store>(site: Site<S>) -> Outcome {
    for is_cut in [false, true] {
        let (clients, (middle, beside)) = ThreeClients::start(&site, async |url| {
            let (locks, beside) = busy::<S>(&url).await?;
            Ok((Waiter::start(&locks, ttl(ENDLESS_MS)), beside))
        })
        .await?;
        clients.cut_if(is_cut)?;
        let before = clients.route.sent()?;
        middle.abort();
        until("its last request is on its route", async || Ok(clients.route.sent()? > before))
            .await?;
        let _route = clients.moves_up(&site).await?;
        let_go(&site, beside).await?;
    }
    Ok(())
}

/// The waiter's session expires soon, whatever TTL it has asked for.
// Proves: arrival-order, clean-up
pub async fn a_waiter_that_is_killed_leaves_nothing<S: Store>(site: Site<S>) -> Outcome {
    for is_cut in [false, true] {
        let (clients, mut middle) = ThreeClients::start(&site, async |url| {
            let mut child = Child::open(&url)?;
            child.wait_for_lock(ENDLESS_MS)?;
            Ok(child)
        })
        .await?;
        clients.cut_if(is_cut)?;
        middle.0.kill()?;
        clients.moves_up(&site).await?;
    }
    Ok(())
}

/// The waiter is removed before it has begun to watch its own entry.
// Proves: reasons
pub async fn a_removed_waiter_does_not_enter_when_the_holder_leaves_at_once<S: Store>(
    site: Site<S>,
) -> Outcome {
    let locks = site.locks().await?;
    for ttl_ms in [5_000, ENDLESS_MS] {
        let (held, others) = (locks.acquire(NAME).await?, site.locks().await?);
        let waiting =
            tokio::spawn(async move { others.acquire(NAME).ttl(ttl(ttl_ms)).wait(LONG).await });
        site.until_queued(2).await?;
        for listed in locks.waiters(NAME).await? {
            locks.break_waiter(held.name(), &listed.id).await?;
        }
        held.release().await?;
        let ended = waiting.await?;
        assert!(ended.as_ref().is_err_and(cerrojo::Error::is_waiter_removed), "{ended:?}");
    }
    site.until_queued(0).await
}

/// The waiter joins the queue again at the end.
// Proves: progress
pub async fn a_waiter_whose_session_has_ended_queues_anew<S: Store>(site: Site<S>) -> Outcome {
    let (clients, middle) = ThreeClients::start(&site, async |url| {
        Ok(Waiter::start(&S::open(&url).await?, ttl(ENDLESS_MS)))
    })
    .await?;
    let before = site.queue(NAME)?;
    site.end_session(before[1].session)?;
    until("it is last in the queue", async || {
        let now = site.queue(NAME)?;
        Ok(now.len() == 3 && now[1].session == before[2].session)
    })
    .await?;
    clients.held.release().await?;
    let (guard, _) = clients.last.entered().await?;
    assert!(middle.is_waiting(), "two at once");
    guard.release().await?;
    let (guard, _) = middle.entered().await?;
    guard.release().await?;
    site.until_queued(0).await
}

/// The frozen waiter becomes first in the queue. It is skipped when its session expires, and queues again when it
/// wakes.
// Proves: progress
pub async fn a_waiter_that_is_frozen_holds_others_up_for_its_ttl_at_most<S: Store>(
    site: Site<S>,
) -> Outcome {
    const TTL: Duration = Duration::from_secs(3);
    let (clients, mut middle) = ThreeClients::start(&site, async |url| {
        let mut child = Child::open(&url)?;
        child.wait_for_lock(TTL.as_secs() * 1_000)?;
        Ok(child)
    })
    .await?;
    middle.0.freeze()?;
    let released = Instant::now();
    clients.held.release().await?;
    let (guard, delay) = clients.last.entered_after(released).await?;
    assert!(delay < TTL + SLACK, "entered after {delay:?}");
    middle.0.thaw()?;
    site.until_queued(2).await?;
    let left = Instant::now();
    guard.release().await?;
    assert!(middle.granted()?.at > left, "two at once");
    middle.release()?;
    site.until_queued(0).await
}
