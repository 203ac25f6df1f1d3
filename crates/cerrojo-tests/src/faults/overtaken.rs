//! Requests that arrive after their own retry, or after another client has changed the lease. They must do no harm.

use std::time::Duration;

use cerrojo::{
    Deadline, ErrorKind, LockName, Locker, OwnerId, clock,
    spi::{Acquired, Backend, Break, Lease, Request},
};
use cerrojo_testbed::{Direction, Proxy};
use libtest_mimic::Trial;

use super::{FaultSite, hold, site::is_released};
use crate::{LONG, Outcome, eventually, goes_on, granted, kind, millis, ttl, until, waiter::NAME};

pub const HOUR_MS: u64 = 3_600_000;
/// The limit of the slow client's calls.
pub const SLOW_LIMIT: Duration = Duration::from_secs(3);
/// The delay of each answer. It gives a busy machine time to hold back the next request.
const ANSWER: Duration = Duration::from_millis(1_500);

pub fn tests<S: FaultSite>(shared: &S::Shared) -> Vec<Trial> {
    vec![
        // Proves: unknown-outcome
        S::test(shared, "a_renewal_that_comes_late_shortens_nothing", renewal),
        // Proves: unknown-outcome
        S::test(shared, "a_late_release_leaves_what_was_renewed_since", release),
        // Proves: unknown-outcome
        S::test(shared, "a_late_release_of_a_resumed_lease_leaves_a_later_renewal", resumed),
        // Proves: unknown-outcome
        S::test(shared, "a_late_release_by_an_owner_id_leaves_what_was_renewed_since", by_owner),
        // Proves: breaking
        S::test(shared, "a_late_break_leaves_the_next_holder_alone", |site| {
            broken(site, Break::Now)
        }),
        // Proves: breaking
        S::test(shared, "a_late_break_at_expiry_leaves_the_next_holder_alone", |site| {
            broken(site, Break::AtExpiry)
        }),
        // Proves: unknown-outcome
        S::test(shared, "an_acquire_that_comes_after_its_limit_takes_nothing", acquire),
        // Proves: progress
        S::test(shared, "a_wait_that_ends_in_an_outage_is_no_refusal", wait_into_an_outage),
        // Proves: breaking, detached-lease
        S::test(shared, "a_broken_guard_that_is_dropped_leaves_a_longer_promise", broken_holder),
        S::test(shared, "a_holder_with_a_shorter_ttl_keeps_a_longer_promise", shorter_holder),
    ]
}

/// A client whose requests can be held back, and one that reaches the servers all the same.
pub struct Two<S: FaultSite> {
    pub site: S,
    pub slow: Locker<S::Backend>,
    pub others: Locker<S::Backend>,
}

impl<S: FaultSite> Two<S> {
    pub async fn meet(site: S) -> Outcome<Self> {
        let slow = Locker::new(site.by_proxy(SLOW_LIMIT).await?);
        let others = Locker::new(site.past_proxy().await?);
        // Opens the connections and loads the scripts.
        for locks in [&slow, &others] {
            let guard = locks.acquire("other").wait(LONG).await?;
            site.until_held_everywhere("other", guard.owner()).await?;
            locks.renew(guard.name(), guard.owner(), ttl(HOUR_MS)).await?;
            locks.break_lock(guard.name(), Break::Now).await?;
        }
        Ok(Self { site, slow, others })
    }

    /// Makes a detached lease of one minute.
    pub async fn standing(&self) -> Outcome<(LockName, OwnerId)> {
        let guard = self.others.acquire(NAME).ttl(ttl(60_000)).await?;
        self.site.until_held_everywhere(NAME, guard.owner()).await?;
        let lease = (guard.name().clone(), guard.owner());
        guard.detach().await?;
        Ok(lease)
    }

    /// Holds back what `call` sends until [`FaultSite::arrive`], and checks that its outcome is unknown.
    pub async fn is_late<T>(&self, call: impl Future<Output = cerrojo::Result<T>>) -> Outcome {
        assert_eq!(kind(self.hold_back(call).await?), Some(ErrorKind::Indeterminate));
        Ok(())
    }

    /// Holds back what `call` sends on the open connections, and returns its result.
    async fn hold_back<T>(&self, call: impl Future<Output = T>) -> Outcome<T> {
        self.site.proxies().iter().try_for_each(|proxy| proxy.strand())?;
        let result = call.await;
        for proxy in self.site.proxies() {
            let counts = proxy.counts()?.to_server;
            assert!(counts.arrived > counts.passed, "nothing is on its way");
        }
        Ok(result)
    }

    /// As [`Self::is_late`], but the first `answers` requests pass.
    pub async fn is_late_after<T: Send + 'static>(
        &self,
        answers: usize,
        call: impl Future<Output = cerrojo::Result<T>> + Send + 'static,
    ) -> Outcome {
        if answers == 0 {
            return self.is_late(call).await;
        }
        let mut heard = self.slow_down()?;
        let call = tokio::spawn(call);
        (0..answers).try_for_each(|_| self.await_answers(&mut heard))?;
        self.is_late(async { call.await.unwrap() }).await
    }

    /// Delays all further answers. Returns how many bytes each server has sent so far.
    pub fn slow_down(&self) -> Outcome<Vec<u64>> {
        let slow_down = |proxy: &Proxy| {
            proxy.delay(Direction::ToClient, ANSWER)?;
            Ok(proxy.counts()?.to_client.arrived)
        };
        self.site.proxies().into_iter().map(slow_down).collect()
    }

    /// Waits until each server has sent another answer, which the client has not received yet.
    pub fn await_answers(&self, heard: &mut [u64]) -> Outcome {
        for (proxy, heard) in self.site.proxies().into_iter().zip(heard) {
            let before = *heard;
            proxy.await_counts(LONG, move |now| now.to_client.arrived > before)?;
            *heard = proxy.counts()?.to_client.arrived;
        }
        Ok(())
    }

    /// Renews the lease for an hour by the other client, lets the late request arrive, and checks that the hour
    /// remains.
    pub async fn overtake(&self, owner: OwnerId) -> Outcome {
        let renewed = self.others.renew(&NAME.parse()?, owner, ttl(HOUR_MS)).await?;
        assert!(renewed.remaining() > millis(HOUR_MS / 2));
        self.site.arrive().await?;
        self.stands().await
    }

    /// Checks that every server still keeps the lease for the promised hour.
    pub async fn stands(&self) -> Outcome {
        for left in self.site.left().await? {
            assert!(left > millis(HOUR_MS / 2), "{left:?} left of an hour");
        }
        Ok(())
    }

    /// Checks that a late release does not undo a renewal, and that a repeated one frees the lock.
    pub async fn releases_late(&self, mut lease: impl Lease) -> Outcome {
        self.site.until_held_everywhere(NAME, lease.owner()).await?;
        self.is_late(lease.release()).await?;
        self.overtake(lease.owner()).await?;
        lease.release().await?;
        is_released(&self.site).await
    }
}

async fn renewal(site: impl FaultSite) -> Outcome {
    let two = Two::meet(site).await?;
    let (name, owner) = two.standing().await?;
    let failure = kind(two.hold_back(two.slow.renew(&name, owner, ttl(2_000))).await?);
    // A client may also send it on a new connection, and succeed there.
    assert!(matches!(failure, None | Some(ErrorKind::Indeterminate)), "{failure:?}");
    two.overtake(owner).await?;
    Ok(two.others.release(&name, owner).await?)
}

async fn release(site: impl FaultSite) -> Outcome {
    let two = Two::meet(site).await?;
    let slow = two.site.by_proxy(SLOW_LIMIT).await?;
    two.releases_late(granted(&slow, &Request::new(NAME.parse()?, ttl(60_000))).await?).await
}

async fn resumed(site: impl FaultSite) -> Outcome {
    let two = Two::meet(site).await?;
    let (name, owner) = two.standing().await?;
    let slow = two.site.by_proxy(SLOW_LIMIT).await?;
    two.releases_late(slow.resume(&name, owner, ttl(60_000)).await?).await
}

async fn by_owner<S: FaultSite>(site: S) -> Outcome {
    let two = Two::meet(site).await?;
    let (name, owner) = two.standing().await?;
    let (slow, of) = (two.slow.clone(), name.clone());
    let release = async move { slow.release(&of, owner).await };
    two.is_late_after(S::ANSWERS_BEFORE_RELEASE, release).await?;
    two.overtake(owner).await?;
    two.others.release(&name, owner).await?;
    is_released(&two.site).await?;
    assert_eq!(kind(two.others.release(&name, owner).await), Some(ErrorKind::Lost));
    Ok(())
}

async fn broken<S: FaultSite>(site: S, when: Break) -> Outcome {
    let two = Two::meet(site).await?;
    let (name, _) = two.standing().await?;
    let (slow, of) = (two.slow.clone(), name.clone());
    let breaks = async move { slow.break_lock(&of, when).await };
    two.is_late_after(S::ANSWERS_BEFORE_BREAK, breaks).await?;
    two.others.break_lock(&name, Break::Now).await?.ok_or("nobody held it")?;
    let next = two.others.try_acquire(NAME).ttl(ttl(HOUR_MS)).await?;
    two.site.until_held_everywhere(NAME, next.owner()).await?;
    two.site.arrive().await?;
    two.stands().await?;
    assert!(!two.others.holder(&name).await?.ok_or("nobody holds it")?.broken);
    two.others.renew(&name, next.owner(), ttl(HOUR_MS)).await?;
    Ok(next.release().await?)
}

async fn shorter_holder(site: impl FaultSite) -> Outcome {
    let two = Two::meet(site).await?;
    let guard = two.slow.acquire(NAME).ttl(ttl(3_000)).await?;
    two.site.until_held_everywhere(NAME, guard.owner()).await?;
    two.others.renew(guard.name(), guard.owner(), ttl(HOUR_MS)).await?;
    goes_on(&guard).await?;
    two.stands().await?;
    guard.release().await?;
    is_released(&two.site).await
}

/// The request is on its way for longer than its caller waits, and what the caller sends after it gets lost.
async fn acquire<S: FaultSite>(site: S) -> Outcome {
    let limit = millis(1_000);
    let (two, request) = (Two::meet(site).await?, Request::new(NAME.parse()?, ttl(60_000)));
    let slow = two.site.by_proxy(limit).await?;
    // Opens the connections and loads the scripts.
    for name in ["first", "second"] {
        let request = Request::new(name.parse()?, ttl(60_000));
        let grant = async || Ok(matches!(slow.acquire(&request).await, Ok(Acquired::Granted(_))));
        until("a grant", grant).await?;
    }
    let arrived = |proxy: &&Proxy| Ok(proxy.counts()?.to_server.arrived);
    let before = two.site.proxies().iter().map(arrived).collect::<Outcome<Vec<_>>>()?;
    two.site.proxies().iter().try_for_each(|proxy| proxy.strand())?;
    let is_sent = async {
        for (proxy, before) in two.site.proxies().into_iter().zip(before) {
            eventually("the request", || Ok(proxy.counts()?.to_server.arrived > before)).await?;
        }
        Outcome::Ok(())
    };
    tokio::select! {
        _ = slow.acquire(&request) => return Err("it ended before it was sent".into()),
        sent = is_sent => sent?,
    }
    clock::sleep(limit).await;
    two.site.arrive().await?;
    assert!(two.site.left().await?.iter().all(Duration::is_zero), "it was granted");
    Ok(())
}

/// The last answer to the waiter named a holder, which has released since.
async fn wait_into_an_outage<S: FaultSite>(site: S) -> Outcome {
    let two = Two::meet(site).await?;
    let slow = Locker::new(two.site.by_proxy(millis(1_000)).await?);
    for wait_ms in [1_500, 5_000, 30_000] {
        let guard = two.others.acquire(NAME).ttl(ttl(60_000)).wait(LONG).await?;
        let end = Deadline::after(millis(wait_ms));
        let outage = async {
            let waits = async || Ok(end.has_passed() || two.others.waiters(NAME).await?.len() == 1);
            until("a waiter", waits).await?;
            two.site.proxies().into_iter().try_for_each(hold)?;
            let is_in_time = !end.has_passed();
            Outcome::Ok(guard.release().await.map(|()| is_in_time)?)
        };
        let (answer, is_in_time) = tokio::join!(slow.acquire(NAME).wait(end).into_future(), outage);
        two.site.proxies().into_iter().try_for_each(Proxy::heal)?;
        if is_in_time? {
            let kind = kind(answer);
            assert!(
                matches!(kind, Some(ErrorKind::Unavailable | ErrorKind::Indeterminate)),
                "{kind:?}"
            );
            return Ok(());
        }
    }
    Err("each wait had ended before the outage".into())
}

/// The holder's own renewal has read the longer end, so an unchanged lease is no proof that nobody relies on it.
async fn broken_holder<S: FaultSite>(site: S) -> Outcome {
    let two = Two::meet(site).await?;
    let guard = two.slow.acquire(NAME).ttl(ttl(3_000)).await?;
    two.site.until_held_everywhere(NAME, guard.owner()).await?;
    two.others.renew(guard.name(), guard.owner(), ttl(HOUR_MS)).await?;
    goes_on(&guard).await?;
    two.others.break_lock(guard.name(), Break::AtExpiry).await?;
    guard.lost().await;
    drop(guard);
    two.slow.close(Deadline::after(LONG)).await?;
    assert_eq!(kind(two.others.try_acquire(NAME).await), Some(ErrorKind::Contended));
    Ok(())
}
