//! A break means the holder that was there when it was asked for.

use cerrojo::{Break, LeaseState};
use cerrojo_testbed::{Direction, Proxy};
use cerrojo_tests::{LONG, Outcome, goes_on, is_lost, ttl};

use super::site::{NAME, Site, opened};

/// The breaking client, its proxy, and with how many bytes a look at the holder is answered.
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

    /// Breaks, and what is to happen happens between the look at the holder and the rest.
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

/// Lets requests and answers pass in turn until the server has said so many bytes. Then both ways are held, so no later request passes.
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
    is_lost(&taken.ok_or("not taken up")?).await?;
    assert_eq!(locks.acquire(NAME).await?.state(), LeaseState::Held);
    Ok(())
}
