//! Writes into the store itself that only the holder of a lock can make.

use cerrojo::{Break, ErrorKind, Locker, fence::Stale};
use cerrojo_testbed::{Direction, Proxy};
use futures_util::future::try_join_all;

use super::{ENDLESS_MS, Site, Store};
use crate::{Outcome, check_error, kind, kind_of, millis, soon, ttl, waiter::NAME};

async fn opened<S: Store>(site: &Site<S>) -> Outcome<(S::Backend, Locker<S::Backend>)> {
    let store = S::connect(&site.url("")).await?;
    Ok((store.clone(), Locker::new(store)))
}

// Proves: guarded-write
pub async fn whoever_was_overtaken_is_told_both_tokens_and_writes_nothing<S: Store>(
    site: Site<S>,
) -> Outcome {
    let ((store, locks), others) = (opened(&site).await?, site.locks().await?);
    let stale = locks.acquire(NAME).await?;
    let held = S::held(&store, stale.claim()).await?;
    others.break_lock(&NAME.parse()?, Break::Now).await?;
    let next = others.acquire(NAME).await?;
    let error = S::write(&held, &site.root, "late").await.unwrap_err();
    let expected = Stale { presented: stale.token().get(), highest: next.token().get() };
    let why = std::error::Error::source(&error).and_then(|why| why.downcast_ref::<Stale>());
    assert_eq!((error.kind(), why), (ErrorKind::Lost, Some(&expected)));
    assert_eq!(kind_of(&S::held(&store, stale.claim()).await), Some(ErrorKind::Lost));
    assert!(!S::is_written(&site.servers, &site.root, "late").await?);
    Ok(next.release().await?)
}

// Proves: guarded-write
pub async fn nobody_writes_after_the_release<S: Store>(site: Site<S>) -> Outcome {
    let (store, locks) = opened(&site).await?;
    let guard = locks.acquire(NAME).await?;
    let (claim, held) = (guard.claim(), S::held(&store, guard.claim()).await?);
    guard.release().await?;
    assert_eq!(kind(S::write(&held, &site.root, "late").await), Some(ErrorKind::Lost));
    assert_eq!(kind_of(&S::held(&store, claim).await), Some(ErrorKind::Lost));
    Ok(())
}

// Proves: store-id
pub async fn a_claim_of_another_store_is_refused<S: Store>(site: Site<S>) -> Outcome {
    let inside = Site::<S> { servers: site.servers.clone(), root: format!("{}/other", site.root) };
    let ((store, _), others) = (opened(&site).await?, inside.locks().await?);
    let guard = others.acquire(NAME).await?;
    assert_eq!(kind_of(&S::held(&store, guard.claim()).await), Some(ErrorKind::Invalid));
    Ok(guard.release().await?)
}

// Proves: guarded-write
pub async fn shares_of_permits_may_write_and_readers_may_not<S: Store>(site: Site<S>) -> Outcome {
    let (store, locks) = opened(&site).await?;
    let first = locks.acquire(NAME).permits(1, 2).await?;
    let second = locks.acquire(NAME).permits(1, 2).await?;
    let held = S::held(&store, second.claim()).await?;
    S::write(&held, &site.root, "permit").await?;
    second.release().await?;
    assert_eq!(kind(S::write(&held, &site.root, "late").await), Some(ErrorKind::Lost));
    first.release().await?;

    let writer = locks.acquire(NAME).await?;
    let held = S::held(&store, writer.claim()).await?;
    locks.downgrade(&NAME.parse()?, writer.owner()).await?;
    let reader = site.locks().await?.acquire(NAME).shared().await?;
    assert_eq!(kind(S::write(&held, &site.root, "read").await), Some(ErrorKind::Invalid));
    for guard in [writer, reader] {
        assert_eq!(kind(S::held(&store, guard.claim()).await), Some(ErrorKind::Invalid));
        guard.release().await?;
    }
    for what in ["permit", "late", "read"] {
        assert_eq!(
            S::is_written(&site.servers, &site.root, what).await?,
            what == "permit",
            "{what}"
        );
    }
    Ok(())
}

/// Each look-up changes the version that the other look-ups and writes name.
// Proves: bounded-cost
pub async fn tasks_that_each_look_up_and_write_cost_little_more_than_one<S: Store>(
    site: Site<S>,
) -> Outcome {
    let proxy = Proxy::start(site.ports()[0])?;
    let store = S::connect(&site.url_at(&[proxy.port()], "call_limit_ms=4000")).await?;
    let guard = site.locks().await?.acquire(NAME).ttl(ttl(ENDLESS_MS)).await?;
    let bytes_each = async |tasks: u64| -> Outcome<u64> {
        let task = async |task: u64| {
            for round in 0..3 {
                let held = S::held(&store, guard.claim()).await?;
                S::write(&held, &site.root, &format!("{tasks}-{task}-{round}")).await?;
            }
            Ok::<_, cerrojo::Error>(())
        };
        let before = proxy.counts()?.to_server.arrived;
        try_join_all((0..tasks).map(task)).await?;
        Ok((proxy.counts()?.to_server.arrived - before) / tasks)
    };
    let (alone, together) = (bytes_each(1).await?, bytes_each(64).await?);
    assert!(together < alone * 6, "{together} bytes for each of many tasks, {alone} for one");
    Ok(guard.release().await?)
}

/// The writer is far from the store, and another process looks the hold up again and again.
// Proves: time-limits
pub async fn a_write_that_is_voided_again_and_again_ends_and_says_so<S: Store>(
    site: Site<S>,
) -> Outcome {
    let ((near, locks), proxy) = (opened(&site).await?, Proxy::start(site.ports()[0])?);
    let guard = locks.acquire(NAME).ttl(ttl(ENDLESS_MS)).await?;
    let far = S::connect(&site.url_at(&[proxy.port()], "call_limit_ms=4000")).await?;
    let held = S::held(&far, guard.claim()).await?;
    proxy.delay(Direction::ToServer, millis(250))?;
    let voiding = async {
        loop {
            drop(S::held(&near, guard.claim()).await);
            cerrojo::clock::sleep(millis(40)).await;
        }
    };
    // On a busy machine a write may get through.
    let writing = async {
        for name in (0..).map(|number: u32| number.to_string()) {
            match S::write(&held, &site.root, &name).await {
                Err(error) if error.kind() != ErrorKind::Indeterminate => return (name, error),
                _ => {}
            }
        }
        unreachable!()
    };
    let (name, error) = tokio::select! {
        ended = soon("the end of a write", writing) => ended?,
        () = voiding => unreachable!(),
    };
    check_error(&error, &[ErrorKind::Unavailable], &["nothing was written", "again and again"])?;
    assert!(!S::is_written(&site.servers, &site.root, &name).await?);
    Ok(guard.release().await?)
}
