//! Requests that arrive after they were given up, asked again by another connection, and answered.

use std::{pin::pin, time::Duration};

use cerrojo::{
    Break, ErrorKind, FencedGuard, Instant, LeaseState, LockName, Locker, Share, clock,
    spi::{Acquired, Backend, Lease, Request},
};
use cerrojo_testbed::{Direction, Proxy};

use super::{
    site::{ENDLESS_MS, Site},
    store::{Fenced, Store},
};
use crate::{
    checks::{is_lost, kind},
    test::Outcome,
    time::{LONG, ttl, until},
    waiter::{NAME, Waiter},
};

/// The delay of a request. Its connection ends even later, so the server executes it.
const LATE: Duration = Duration::from_secs(6);
/// A TTL so long that the holder does not renew during the test.
const SELDOM_MS: u64 = 40_000;

/// A route to one server that delays the requests of open connections, but not those of new ones.
pub struct Detour {
    slow: Proxy,
    front: Proxy,
    server: u16,
}

impl Detour {
    pub fn start<S: Store>(site: &Site<S>) -> Outcome<Self> {
        let server = site.ports()[0];
        let slow = Proxy::start(server)?;
        let front = Proxy::start(slow.port())?;
        Ok(Self { slow, front, server })
    }

    pub fn url<S: Store>(&self, site: &Site<S>) -> String {
        site.url_at(&[self.front.port()], "")
    }

    async fn locks<S: Store>(&self, site: &Site<S>) -> Outcome<Locker<S::Backend>> {
        Ok(S::open(&self.url(site)).await?)
    }

    /// Delays the requests of `work` after the first reply: its read passes, and its write is late.
    pub async fn delay_after_a_look<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Outcome<T> {
        self.slow.hold(Direction::ToClient)?;
        let before = self.slow.counts()?;
        let working = tokio::spawn(work);
        self.slow.await_counts(LONG, move |now| {
            now.to_server.passed > before.to_server.passed
                && now.to_client.arrived > before.to_client.arrived
        })?;
        self.delay()?;
        self.slow.flow(Direction::ToClient)?;
        Ok(working.await?)
    }

    /// Delays all further requests.
    pub fn delay(&self) -> Outcome {
        self.slow.delay(Direction::ToServer, LATE)?;
        Ok(self.front.lead_to(self.server)?)
    }

    /// Waits until all that was late has arrived, and has been carried out.
    pub async fn arrived(&self) -> Outcome {
        let arrived = self.slow.counts()?.to_server.arrived;
        self.slow.await_counts(LONG, move |now| now.to_server.passed >= arrived)?;
        clock::sleep(Duration::from_millis(500)).await;
        Ok(())
    }
}

fn name() -> LockName {
    NAME.parse().unwrap()
}

async fn held(locks: &Locker<impl Fenced>, ttl_ms: u64) -> Outcome<FencedGuard> {
    Ok(locks.acquire(NAME).ttl(ttl(ttl_ms)).wait(LONG).await?)
}

/// Checks that the guard is not lost, and that another client is refused.
async fn stands<S: Store>(site: &Site<S>, guard: &FencedGuard) -> Outcome {
    assert!(site.locks().await?.try_acquire(NAME).await.is_err(), "two at once");
    assert_ne!(guard.state(), LeaseState::Lost);
    Ok(())
}

/// The first attempt makes the entry, the second is delayed, and the third finds the entry.
// Proves: unknown-outcome
pub async fn a_repeated_request_that_arrives_after_the_release_makes_no_entry<S: Store>(
    site: Site<S>,
) -> Outcome {
    let detour = Detour::start(&site)?;
    let store = S::connect(&detour.url(&site)).await?;
    let locks = Locker::new(store.clone());
    let _beside = locks.acquire("beside").ttl(ttl(ENDLESS_MS)).await?;
    let request = Request::new(name(), ttl(ENDLESS_MS));
    detour.slow.hold(Direction::ToClient)?;
    assert_eq!(kind(store.acquire(&request).await), Some(ErrorKind::Indeterminate));
    detour.slow.heal()?;
    until("a connection", async || Ok(locks.holder(&name()).await.is_ok_and(|it| it.is_some())))
        .await?;
    detour.delay()?;
    assert_eq!(kind(store.acquire(&request).await), Some(ErrorKind::Indeterminate));
    let granted = async || match store.acquire(&request).await {
        Ok(Acquired::Granted(mut lease)) => Ok(lease.release().await.map(|()| true)?),
        _ => Ok(false),
    };
    until("a grant", granted).await?;
    detour.arrived().await?;
    assert_eq!(site.queue(NAME)?.len(), 0);
    Ok(())
}

/// This many bytes prove that the request for the entry was sent. The driver's pings add up to less.
const ENTRY: u64 = 100;
/// The bytes of the answer to one ping.
const PING: u64 = 20;

/// A client of a store whose sessions each have a connection. The store's own does not lead through `proxy`, but all later ones do.
struct OwnRoute<S: Store> {
    store: S::Backend,
    proxy: Proxy,
    _front: Proxy,
    /// Keeps the session, and the lock's folder.
    reader: FencedGuard,
}

impl<S: Store> OwnRoute<S> {
    async fn start(site: &Site<S>) -> Outcome<Self> {
        let server = site.ports()[0];
        let (proxy, front) = (Proxy::start(server)?, Proxy::start(server)?);
        let store = S::connect(&site.url_at(&[front.port()], "call_limit_ms=4000")).await?;
        let locks = Locker::new(store.clone());
        front.lead_to(proxy.port())?;
        let reader = locks.acquire(NAME).share(Share::Shared).ttl(ttl(ENDLESS_MS)).await?;
        Ok(Self { store, proxy, _front: front, reader })
    }

    /// Drops a second reader's acquire, as a runtime that ends does. Its read has passed, and the proxy holds its request for the entry.
    async fn dropped_acquire(&self) -> Outcome<Request> {
        self.proxy.hold(Direction::ToClient)?;
        let answered = self.proxy.counts()?.to_client.arrived;
        let request = Request::new(name(), ttl(ENDLESS_MS)).with_share(Share::Shared);
        let asking = tokio::spawn({
            let (store, request) = (self.store.clone(), request.clone());
            async move { store.acquire(&request).await.map(drop) }
        });
        let read =
            self.proxy.await_counts(LONG, move |now| now.to_client.arrived > answered + PING)?;
        self.proxy.hold(Direction::ToServer)?;
        self.proxy.flow(Direction::ToClient)?;
        let sent = read.to_server.arrived;
        self.proxy.await_counts(LONG, move |now| now.to_server.arrived > sent + ENTRY)?;
        asking.abort();
        assert!(asking.await.is_err(), "the acquire has ended by itself");
        Ok(request)
    }
}

/// The process exits after the give-back, so nothing may be left for later.
// Proves: unknown-outcome
pub async fn the_give_back_of_a_dropped_acquire_does_not_overtake_it<S: Store>(
    site: Site<S>,
) -> Outcome {
    let route = OwnRoute::start(&site).await?;
    let request = route.dropped_acquire().await?;
    let mut giving = pin!(route.store.give_back(request.name(), request.owner()));
    let early = clock::within(Duration::from_secs(1), &mut giving).await;
    assert!(early.is_err(), "{early:?} before the request has arrived");
    route.proxy.heal()?;
    let given = kind(giving.await);
    assert!(matches!(given, None | Some(ErrorKind::Lost)), "{given:?}");
    assert_eq!(site.queue(NAME)?.len(), 1);
    Ok(())
}

/// After a stall of the machine the store's own session reconnects, and hangs too. So there are several attempts.
// Proves: unknown-outcome
pub async fn a_dropped_acquire_is_given_back_though_its_session_hangs<S: Store>(
    site: Site<S>,
) -> Outcome {
    for _ in 0..3 {
        let route = OwnRoute::start(&site).await?;
        let request = route.dropped_acquire().await?;
        route.proxy.hold(Direction::ToClient)?;
        route.proxy.flow(Direction::ToServer)?;
        site.until_queued(2).await?;
        tokio::select! {
            _ = route.store.give_back(request.name(), request.owner()) => {}
            gone = site.until_queued(1) => gone?,
        }
        if site.queue(NAME)?.len() == 1 {
            return Ok(());
        }
        route.proxy.heal()?;
        drop(route.reader);
        site.until_queued(0).await?;
    }
    Err("the entry stayed while its session hung".into())
}

/// The holder releases between the break's read and its write.
// Proves: breaking
pub async fn a_break_means_who_held_the_lock_when_it_was_asked_for<S: Store>(
    site: Site<S>,
) -> Outcome {
    let proxy = Proxy::start(site.ports()[0])?;
    let breaker = S::open(&site.url_at(&[proxy.port()], "call_limit_ms=4000")).await?;
    for when in [Break::Now, Break::AtExpiry] {
        while !leaves_the_next_one_alone(&site, &proxy, (&breaker, when)).await? {}
    }
    Ok(())
}

/// This many bytes prove that the read was answered. The answers to the driver's pings add up to less.
const LOOK: u64 = 100;

/// Returns false if the attempt proves nothing, because the client has reconnected and repeated its read.
async fn leaves_the_next_one_alone<S: Store>(
    site: &Site<S>,
    proxy: &Proxy,
    (breaker, when): (&Locker<impl Fenced>, Break),
) -> Outcome<bool> {
    site.until_queued(0).await?;
    let locks = site.locks().await?;
    let meant = held(&locks, ENDLESS_MS).await?;
    let next = Waiter::start(&site.locks().await?, ttl(ENDLESS_MS));
    site.until_queued(2).await?;
    proxy.hold(Direction::ToClient)?;
    let before = proxy.counts()?;
    let breaking = tokio::spawn({
        let breaker = breaker.clone();
        async move { breaker.break_lock(&name(), when).await }
    });
    proxy.await_counts(LONG, move |now| now.to_client.arrived > before.to_client.arrived + LOOK)?;
    meant.release().await?;
    let (next, _) = next.entered().await?;
    proxy.heal()?;
    let broken = breaking.await?;
    if proxy.counts()?.connections_seen > before.connections_seen {
        drop(next);
        return Ok(false);
    }
    // On a busy machine the break's outcome may be unknown.
    if let Ok(broken) = broken {
        assert!(broken.is_none(), "{when:?} has broken {broken:?}");
    }
    stands(site, &next).await?;
    let shown = locks.holder(&name()).await?;
    assert!(shown.is_some_and(|holder| !holder.broken), "{when:?} has broken the next one");
    next.release().await?;
    Ok(true)
}

pub async fn a_break_that_is_overtaken_by_its_repetition_breaks_nobody_else<S: Store>(
    site: Site<S>,
) -> Outcome {
    let detour = Detour::start(&site)?;
    let breaker = detour.locks(&site).await?;
    let broken = held(&site.locks().await?, SELDOM_MS).await?;
    let next = Waiter::start(&site.locks().await?, ttl(ENDLESS_MS));
    site.until_queued(2).await?;
    let again = breaker.clone();
    let first = async move { breaker.break_lock(&name(), Break::Now).await };
    assert!(kind(detour.delay_after_a_look(first).await?).is_some(), "it was not late");
    again.break_lock(&name(), Break::Now).await?;
    let (next, _) = next.entered().await?;
    detour.arrived().await?;
    stands(&site, &next).await?;
    drop(broken);
    Ok(next.release().await?)
}

/// The former holder retries until the release is known.
pub async fn a_release_that_is_overtaken_by_its_repetition_frees_nobody_elses_lock<S: Store>(
    site: Site<S>,
) -> Outcome {
    let detour = Detour::start(&site)?;
    let guard = held(&detour.locks(&site).await?, ENDLESS_MS).await?;
    let next = Waiter::start(&site.locks().await?, ttl(ENDLESS_MS));
    site.until_queued(2).await?;
    detour.delay()?;
    drop(guard);
    let (next, _) = next.entered().await?;
    detour.arrived().await?;
    stands(&site, &next).await?;
    Ok(next.release().await?)
}

pub async fn a_release_by_the_owner_id_that_is_overtaken_by_a_renewal_frees_nothing<S: Store>(
    site: Site<S>,
) -> Outcome {
    let detour = Detour::start(&site)?;
    let (locks, releaser) = (site.locks().await?, detour.locks(&site).await?);
    let guard = held(&locks, SELDOM_MS).await?;
    let owner = guard.owner();
    let late = async move { releaser.release(&name(), owner).await };
    assert!(kind(detour.delay_after_a_look(late).await?).is_some(), "it was not late");
    locks.renew(&name(), owner, ttl(SELDOM_MS)).await?;
    detour.arrived().await?;
    stands(&site, &guard).await?;
    Ok(guard.release().await?)
}

/// The holder's own renewals are heartbeats, which leave no trace in its entry. It may lose its lock, but not early.
// Proves: unknown-outcome
pub async fn a_release_or_break_that_is_overtaken_by_heartbeats_ends_no_lease_early<S: Store>(
    site: Site<S>,
) -> Outcome {
    let locks = site.locks().await?;
    let overtaken = async |name: &str, is_break: bool| -> Outcome {
        let (detour, name) = (Detour::start(&site)?, name.parse::<LockName>()?);
        let outsider = detour.locks(&site).await?;
        let guard = locks.acquire(&name).ttl(ttl(15_000)).wait(LONG).await?;
        let (owner, asked) = (guard.owner(), name.clone());
        let late = async move {
            match is_break {
                true => outsider.break_lock(&asked, Break::Now).await.map(drop),
                false => outsider.release(&asked, owner).await,
            }
        };
        assert!(kind(detour.delay_after_a_look(late).await?).is_some(), "it was not late");
        detour.arrived().await?;
        assert!(locks.try_acquire(&name).await.is_err(), "freed within the holder's validity");
        Ok(())
    };
    overtaken("released", false).await?;
    overtaken("broken", true).await
}

/// A release by owner id marks the entry, and then deletes it.
// Proves: unknown-outcome
pub async fn a_release_goes_on_when_the_reply_to_its_mark_is_lost<S: Store>(
    site: Site<S>,
) -> Outcome {
    let (locks, proxy) = (site.locks().await?, Proxy::start(site.ports()[0])?);
    let releaser = S::open(&site.url_at(&[proxy.port()], "call_limit_ms=4000")).await?;
    let guard = held(&locks, SELDOM_MS).await?;
    let owner = guard.owner();
    guard.detach().await?;
    proxy.delay(Direction::ToClient, Duration::from_millis(300))?;
    let releasing = tokio::spawn(async move { releaser.release(&name(), owner).await });
    let is_marked = async || Ok(locks.holder(&name()).await?.is_none_or(|holder| holder.broken));
    until("the mark", is_marked).await?;
    proxy.delay(Direction::ToClient, Duration::ZERO)?;
    proxy.cut()?;
    // On a busy machine the cut may hit the deletion, whose outcome is then unknown.
    let answer = kind(releasing.await?);
    assert!(matches!(answer, None | Some(ErrorKind::Indeterminate)), "{answer:?}");
    Ok(locks.acquire(NAME).wait(Duration::from_millis(SELDOM_MS / 4)).await?.release().await?)
}

pub async fn a_renewal_that_is_overtaken_by_a_longer_one_shortens_nothing<S: Store>(
    site: Site<S>,
) -> Outcome {
    let detour = Detour::start(&site)?;
    let (locks, renewer) = (site.locks().await?, detour.locks(&site).await?);
    let guard = held(&locks, 3_000).await?;
    let owner = guard.owner();
    guard.detach().await?;
    let late = async move { renewer.renew(&name(), owner, ttl(3_000)).await };
    assert!(kind(detour.delay_after_a_look(late).await?).is_some(), "it was not late");
    let begun = Instant::now();
    locks.renew(&name(), owner, ttl(15_000)).await?;
    detour.arrived().await?;
    let next = Waiter::start(&site.locks().await?, ttl(ENDLESS_MS));
    let (next, after) = next.entered_after(begun).await?;
    assert!(after >= Duration::from_secs(15), "free after {after:?}");
    Ok(next.release().await?)
}

/// The late resume neither disturbs the holder nor undoes the renewal.
pub async fn a_resume_that_is_overtaken_by_a_renewal_takes_nothing_away<S: Store>(
    site: Site<S>,
) -> Outcome {
    let detour = Detour::start(&site)?;
    let (locks, taker) = (site.locks().await?, detour.locks(&site).await?);
    let _session = taker.acquire("other").ttl(ttl(6_000)).await?;
    let guard = held(&locks, 6_000).await?;
    let owner = guard.owner();
    let late = async move { taker.resume(&name(), owner, ttl(6_000)).await.map(drop) };
    assert!(kind(detour.delay_after_a_look(late).await?).is_some(), "it was not late");
    locks.renew(&name(), owner, ttl(6_000)).await?;
    detour.arrived().await?;
    let enough = guard.renewals() + 4;
    until("it goes on", async || Ok(guard.renewals() >= enough)).await?;
    stands(&site, &guard).await?;
    locks.break_lock(&name(), Break::Now).await?;
    is_lost(&guard).await
}
