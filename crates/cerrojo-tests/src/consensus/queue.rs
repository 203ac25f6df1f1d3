//! Waiters who go before their turn has come, from the middle of the queue, with and without a connection at that moment.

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

/// A holder, one that will go, and one that stays.
struct ThreeClients {
    held: FencedGuard,
    last: Waiter<FencingToken>,
    /// By which the one in the middle has come.
    route: Route,
}

impl ThreeClients {
    /// With the one in the middle, as it has come.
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

    /// The last one waits for the holder now, and for nobody else; nothing remains of the waiter that left. The route is still open.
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

/// A locker whose session lives on, whoever else goes: it holds something.
async fn busy<S: Store>(url: &str) -> Outcome<(Locker<S::Backend>, FencedGuard)> {
    let locks = S::open(url).await?;
    let held = locks.acquire("beside").ttl(ttl(ENDLESS_MS)).await?;
    Ok((locks, held))
}

/// This holds even if the waiter has no connection at that moment. The other waiters keep their order.
// Proves: arrival-order, clean-up
pub async fn a_waiter_whose_time_is_up_leaves_nothing<S: Store>(site: Site<S>) -> Outcome {
    for is_cut in [false, true] {
        let (line, (middle, beside)) = ThreeClients::start(&site, async |url| {
            let (locks, beside) = busy::<S>(&url).await?;
            let wait = Duration::from_secs(10);
            let middle = async move { locks.acquire(NAME).ttl(ttl(ENDLESS_MS)).wait(wait).await };
            Ok((tokio::spawn(middle), beside))
        })
        .await?;
        line.cut_if(is_cut)?;
        middle.await?.unwrap_err();
        let _way = line.moves_up(&site).await?;
        beside.release().await?;
    }
    Ok(())
}

// Proves: arrival-order, clean-up
pub async fn a_waiter_that_is_cancelled_leaves_nothing<S: Store>(site: Site<S>) -> Outcome {
    for is_cut in [false, true] {
        let (line, (middle, beside)) = ThreeClients::start(&site, async |url| {
            let (locks, beside) = busy::<S>(&url).await?;
            Ok((Waiter::start(&locks, ttl(ENDLESS_MS)), beside))
        })
        .await?;
        line.cut_if(is_cut)?;
        let before = line.route.sent()?;
        middle.abort();
        until("its last request is on its route", async || Ok(line.route.sent()? > before)).await?;
        let _way = line.moves_up(&site).await?;
        beside.release().await?;
    }
    Ok(())
}

/// Its session ends by itself, and soon, whatever the TTL that it wants.
// Proves: arrival-order, clean-up
pub async fn a_waiter_that_is_killed_leaves_nothing<S: Store>(site: Site<S>) -> Outcome {
    for is_cut in [false, true] {
        let (line, mut middle) = ThreeClients::start(&site, async |url| {
            let mut child = Child::open(&url)?;
            child.wait_for_lock(ENDLESS_MS)?;
            Ok(child)
        })
        .await?;
        line.cut_if(is_cut)?;
        middle.0.kill()?;
        line.moves_up(&site).await?;
    }
    Ok(())
}

/// So soon it does not watch its own entry yet.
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

/// Its session is ended in the store: it comes anew, behind the others, and enters in its turn.
// Proves: progress
pub async fn a_waiter_whose_session_has_ended_queues_anew<S: Store>(site: Site<S>) -> Outcome {
    let (line, middle) = ThreeClients::start(&site, async |url| {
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
    line.held.release().await?;
    let (guard, _) = line.last.entered().await?;
    assert!(middle.is_waiting(), "two at once");
    guard.release().await?;
    let (guard, _) = middle.entered().await?;
    guard.release().await?;
    site.until_queued(0).await
}

/// Its turn comes while it cannot run: it is passed over when its session has ended, and comes anew.
// Proves: progress
pub async fn a_waiter_that_is_frozen_holds_others_up_for_its_ttl_at_most<S: Store>(
    site: Site<S>,
) -> Outcome {
    const TTL: Duration = Duration::from_secs(3);
    let (line, mut middle) = ThreeClients::start(&site, async |url| {
        let mut child = Child::open(&url)?;
        child.wait_for_lock(TTL.as_secs() * 1_000)?;
        Ok(child)
    })
    .await?;
    middle.0.freeze()?;
    let released = Instant::now();
    line.held.release().await?;
    let (guard, delay) = line.last.entered_after(released).await?;
    assert!(delay < TTL + SLACK, "entered after {delay:?}");
    middle.0.thaw()?;
    site.until_queued(2).await?;
    let left = Instant::now();
    guard.release().await?;
    assert!(middle.granted()?.at > left, "two at once");
    middle.release()?;
    site.until_queued(0).await
}
