//! Writes into the store itself that only the holder of a lock can make.

use cerrojo::{Break, ErrorKind, Locker, fence::Stale};

use super::{Site, Store};
use crate::{Outcome, kind, kind_of, waiter::NAME};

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
