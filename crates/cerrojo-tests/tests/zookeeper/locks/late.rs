//! Breaks, releases and renewals that arrive after other clients have changed the lock.

use std::{future::Future, time::Duration};

use cerrojo::{
    Break, ErrorKind, LeaseState, LockName, OwnerId,
    spi::{Lease, Request},
};
use cerrojo_testbed::{Direction, Proxy};
use cerrojo_tests::{LONG, Outcome, goes_on, granted, is_lost, kind, millis, ttl, until};

use super::site::{Locks, NAME, Site, opened};

/// The delay of each request. It gives the test time to hold back the next one.
const LATE: Duration = Duration::from_millis(400);

/// A release reads the queue, and then the entry. That second answer has more bytes than this, and a ping's has fewer.
const ENTRY: u64 = 60;

/// A client whose requests can be held back.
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

    /// Runs `work` until the server has sent `answered` bytes. Holds back all further requests, so that the work fails.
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

    /// Runs `work`, and returns how many bytes the server has sent for it.
    async fn answer_to<T>(&self, work: impl Future<Output = T>) -> Outcome<u64> {
        let before = self.proxy.counts()?.to_client.arrived;
        work.await;
        Ok(self.proxy.counts()?.to_client.arrived - before)
    }

    /// Delivers the requests that were held back, and waits until the server has handled them.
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

/// The holder's own renewals are heartbeats, which leave no trace in its entry. It may lose its lock, but not early.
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
        assert!(locks.holder(&name).await?.is_some(), "free within the holder's validity");
        drop(guard);
    }
    Ok(())
}

/// The release names the node that it has read, and the renewal replaces that node.
pub(crate) async fn a_release_that_was_given_up_does_nothing_after_a_renewal(
    site: Site,
) -> Outcome {
    let (_, locks) = site.locks().await?;
    let (name, slow) = (NAME.parse::<LockName>()?, Slow::start(&site).await?);
    let owner = detached(&locks).await?;
    let look = slow.answer_to(slow.locks.release(&name, OwnerId::random())).await?;
    let (releasing, of) = (slow.locks.clone(), name.clone());
    slow.give_up_after(look + ENTRY, async move { releasing.release(&of, owner).await }).await?;
    locks.renew(&name, owner, ttl(50_000)).await?;
    slow.arrive().await?;
    assert!(locks.holder(&name).await?.is_some(), "free, though it was renewed");
    Ok(locks.release(&name, owner).await?)
}

/// The renewal is interrupted at five different points.
pub(crate) async fn a_renewal_that_was_given_up_shortens_nothing(site: Site) -> Outcome {
    let (_, locks) = site.locks().await?;
    let name: LockName = NAME.parse()?;
    let owner = detached(&locks).await?;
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

async fn detached(locks: &Locks) -> Outcome<OwnerId> {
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

/// The breaking client, its proxy, and the size in bytes of the answer to its read of the holder.
struct Breaking {
    proxy: Proxy,
    locks: super::site::Locks,
    look: u64,
}

impl Breaking {
    async fn start(site: &Site) -> Outcome<Self> {
        let proxy = Proxy::start(site.server.port())?;
        let url = format!("zookeeper://{}{}?call_limit_ms=20000", proxy.address(), site.root);
        let (_, locks) = opened(&url).await?;
        let before = proxy.counts()?.to_client.arrived;
        locks.holder(&NAME.parse()?).await?.ok_or("nobody holds it")?;
        let look = proxy.counts()?.to_client.arrived - before;
        Ok(Self { proxy, locks, look })
    }

    /// Breaks the lock, and runs `between` after the break's read and before its write.
    async fn with_between(
        self,
        when: Break,
        between: impl AsyncFnOnce() -> Outcome,
    ) -> Outcome<cerrojo::Result<Option<cerrojo::HolderInfo>>> {
        let Self { proxy, locks, look } = self;
        let looked = proxy.counts()?.to_client.arrived + look;
        proxy.hold(Direction::ToClient)?;
        let breaking = tokio::spawn(async move { locks.break_lock(&NAME.parse()?, when).await });
        pass_until(&proxy, looked)?;
        between().await?;
        proxy.heal()?;
        Ok(breaking.await?)
    }
}

/// Passes requests and answers one by one, until the server has sent `said` bytes. Then holds back both directions.
fn pass_until(proxy: &Proxy, said: u64) -> Outcome {
    while proxy.counts()?.to_client.arrived < said {
        proxy.flow(Direction::ToServer)?;
        proxy.await_counts(LONG, |now| now.to_client.arrived > now.to_client.passed)?;
        proxy.hold(Direction::ToServer)?;
        proxy.flow(Direction::ToClient)?;
        proxy.await_counts(LONG, |now| now.to_client.arrived == now.to_client.passed)?;
        proxy.hold(Direction::ToClient)?;
    }
    Ok(proxy.hold(Direction::ToServer)?)
}

// Proves: breaking
pub(crate) async fn a_break_leaves_the_next_holder_alone_when_the_one_it_meant_releases(
    site: Site,
) -> Outcome {
    let (_, locks) = site.locks().await?;
    for when in [Break::Now, Break::AtExpiry] {
        let meant = locks.acquire(NAME).ttl(ttl(3_000)).await?;
        let mut next = None;
        let broken = Breaking::start(&site).await?;
        let answer = broken.with_between(when, async || {
            meant.release().await?;
            next = Some(locks.acquire(NAME).ttl(ttl(3_000)).await?);
            Ok(())
        });
        let broken = answer.await??;
        assert!(broken.is_none(), "{when:?} has broken {broken:?}");
        let next = next.ok_or("nobody was next")?;
        goes_on(&next).await?;
        next.release().await?;
    }
    Ok(())
}

/// The lock's node is new, so the second entry has the position of the first.
// Proves: breaking
pub(crate) async fn a_break_leaves_a_later_grant_to_the_same_owner_alone(site: Site) -> Outcome {
    let (store, _) = site.locks().await?;
    let request = Request::new(NAME.parse()?, ttl(15_000));
    let (mut meant, mut next) = (granted(&store, &request).await?, None);
    let answer = Breaking::start(&site).await?.with_between(Break::Now, async || {
        meant.release().await?;
        next = Some(granted(&store, &request).await?);
        Ok(())
    });
    assert!(answer.await??.is_none(), "somebody was broken");
    Ok(next.ok_or("not granted")?.renew().await?)
}

pub(crate) async fn a_break_follows_its_holder_to_another_session(site: Site) -> Outcome {
    let (_, locks) = site.locks().await?;
    let owner = {
        let meant = locks.acquire(NAME).ttl(ttl(15_000)).await?;
        let owner = meant.owner();
        meant.detach().await?;
        owner
    };
    let (_, others) = site.locks().await?;
    let mut taken = None;
    let answer = Breaking::start(&site).await?.with_between(Break::Now, async || {
        taken = Some(others.resume(&NAME.parse()?, owner, ttl(15_000)).await?);
        Ok(())
    });
    assert!(answer.await??.is_some(), "nobody was broken");
    is_lost(&taken.ok_or("not resumed")?).await?;
    assert_eq!(locks.acquire(NAME).await?.state(), LeaseState::Held);
    Ok(())
}
