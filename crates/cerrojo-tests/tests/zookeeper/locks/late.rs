//! Requests of each kind that arrive when their sender has given up, and others have acted since.

use std::{future::Future, time::Duration};

use cerrojo::{Break, ErrorKind, LockName, OwnerId};
use cerrojo_testbed::{Direction, Proxy};
use cerrojo_tests::{LONG, Outcome, kind, millis, ttl, until};

use super::site::{Locks, NAME, Site, opened};

/// So much later each request arrives, so that there is time to hold back the next one.
const LATE: Duration = Duration::from_millis(400);

/// A release reads the queue, and then the entry. That second answer has more bytes than this, and a ping's has fewer.
const ENTRY: u64 = 60;

/// A client on a way on which requests can be kept back.
struct Slow {
    proxy: Proxy,
    locks: Locks,
}

impl Slow {
    async fn start(site: &Site) -> Outcome<Self> {
        let proxy = Proxy::start(site.server.port())?;
        let url = format!("zookeeper://{}{}?call_limit_ms=1200", proxy.address(), site.root);
        let (_, locks) = opened(&url).await?;
        Ok(Self { proxy, locks })
    }

    /// Does the work up to the answer that has this many bytes before it. All that it asks then is kept back, and the work is given up.
    async fn give_up_after<T: Send + 'static>(
        &self,
        answered: u64,
        work: impl Future<Output = cerrojo::Result<T>> + Send + 'static,
    ) -> Outcome {
        let enough = self.proxy.counts()?.to_client.arrived + answered;
        self.proxy.delay(Direction::ToServer, LATE)?;
        let working = tokio::spawn(work);
        self.proxy.await_counts(LONG, move |counts| counts.to_client.arrived >= enough)?;
        self.proxy.hold(Direction::ToServer)?;
        assert!(kind(working.await?).is_some(), "done though nothing arrived");
        Ok(())
    }

    /// How many bytes the answers to this have.
    async fn answer_to<T>(&self, work: impl Future<Output = T>) -> Outcome<u64> {
        let before = self.proxy.counts()?.to_client.arrived;
        work.await;
        Ok(self.proxy.counts()?.to_client.arrived - before)
    }

    /// All that was kept back arrives, and what is asked after it is answered.
    async fn arrive(&self) -> Outcome {
        let sent = self.proxy.counts()?.to_server.arrived;
        self.proxy.heal()?;
        self.proxy.await_counts(LONG, move |counts| counts.to_server.passed >= sent)?;
        until("the late client is answered", async || {
            Ok(self.locks.holder(&NAME.parse()?).await.is_ok())
        })
        .await
    }
}

// Proves: breaking
pub(crate) async fn a_break_that_was_given_up_leaves_the_next_holder_alone(site: Site) -> Outcome {
    let (_, locks) = site.locks().await?;
    let name: LockName = NAME.parse()?;
    for when in [Break::Now, Break::AtExpiry] {
        let (meant, slow) = (locks.acquire(NAME).await?, Slow::start(&site).await?);
        let look = slow.answer_to(slow.locks.holder(&name)).await?;
        let (breaking, of) = (slow.locks.clone(), name.clone());
        slow.give_up_after(look, async move { breaking.break_lock(&of, when).await }).await?;
        meant.release().await?;
        let next = locks.acquire(NAME).await?;
        slow.arrive().await?;
        let holder = locks.holder(&name).await?.ok_or("the next one was broken")?;
        assert_eq!((holder.token, holder.broken), (Some(next.token().get()), false));
        next.release().await?;
    }
    Ok(())
}

/// The keeper's own renewals are heartbeats, which leave no trace in its entry. It may lose its lock, but not early.
// Proves: unknown-outcome
pub(crate) async fn a_release_or_break_that_was_given_up_ends_no_kept_lease_early(
    site: Site,
) -> Outcome {
    let (_, locks) = site.locks().await?;
    for is_break in [false, true] {
        let (guard, slow) = (locks.acquire(NAME).await?, Slow::start(&site).await?);
        let (name, owner, outsider) = (guard.name().clone(), guard.owner(), slow.locks.clone());
        let of = name.clone();
        if is_break {
            let look = slow.answer_to(slow.locks.holder(&name)).await?;
            slow.give_up_after(look, async move { outsider.break_lock(&of, Break::Now).await })
                .await?;
        } else {
            let look = slow.answer_to(slow.locks.release(&name, OwnerId::random())).await? + ENTRY;
            slow.give_up_after(look, async move { outsider.release(&of, owner).await }).await?;
        }
        slow.arrive().await?;
        assert!(locks.holder(&name).await?.is_some(), "free within the keeper's validity");
        drop(guard);
    }
    Ok(())
}

/// Both look first, and name what they have seen.
pub(crate) async fn a_release_that_was_given_up_does_nothing_after_a_renewal(
    site: Site,
) -> Outcome {
    let (_, locks) = site.locks().await?;
    let (name, slow) = (NAME.parse::<LockName>()?, Slow::start(&site).await?);
    let owner = left_standing(&locks).await?;
    let look = slow.answer_to(slow.locks.release(&name, OwnerId::random())).await?;
    let (releasing, of) = (slow.locks.clone(), name.clone());
    slow.give_up_after(look + ENTRY, async move { releasing.release(&of, owner).await }).await?;
    locks.renew(&name, owner, ttl(50_000)).await?;
    slow.arrive().await?;
    assert!(locks.holder(&name).await?.is_some(), "free, though it was renewed");
    Ok(locks.release(&name, owner).await?)
}

/// Whatever of it has arrived when it is given up.
pub(crate) async fn a_renewal_that_was_given_up_shortens_nothing(site: Site) -> Outcome {
    let (_, locks) = site.locks().await?;
    let name: LockName = NAME.parse()?;
    let owner = left_standing(&locks).await?;
    let slow = Slow::start(&site).await?;
    let all = slow.answer_to(slow.locks.renew(&name, owner, ttl(2_000))).await?;
    for part in 1..6 {
        let slow = Slow::start(&site).await?;
        let (renewing, of) = (slow.locks.clone(), name.clone());
        let short = async move { renewing.renew(&of, owner, ttl(2_000)).await };
        slow.give_up_after(all * part / 6, short).await?;
        locks.renew(&name, owner, ttl(50_000)).await?;
        let before = site.queue().await?;
        slow.arrive().await?;
        assert_eq!(site.queue().await?, before, "moved after {part} parts");
    }
    Ok(locks.release(&name, owner).await?)
}

async fn left_standing(locks: &Locks) -> Outcome<OwnerId> {
    let guard = locks.acquire(NAME).ttl(ttl(40_000)).await?;
    let owner = guard.owner();
    guard.detach().await?;
    Ok(owner)
}

pub(crate) async fn a_release_on_a_connection_that_was_left_leaves_the_next_holder_alone(
    site: Site,
) -> Outcome {
    let (_, locks) = site.locks().await?;
    let slow = Slow::start(&site).await?;
    let guard = slow.locks.acquire(NAME).ttl(ttl(50_000)).await?;
    slow.proxy.strand()?;
    let released = kind(guard.release().await);
    assert!(matches!(released, None | Some(ErrorKind::Indeterminate)), "{released:?}");
    let next = locks.acquire(NAME).wait(LONG).await?;
    slow.arrive().await?;
    let holder = locks.holder(&NAME.parse()?).await?.ok_or("nobody holds it")?;
    assert_eq!(holder.token, Some(next.token().get()));
    assert!(next.remaining() > millis(0));
    Ok(next.release().await?)
}
