//! Readers and permits in a queue of entries: whom they watch, and how they move between sessions.

use std::time::Duration;

use cerrojo::{
    ErrorKind, FencedGuard, LockName, Share, clock,
    spi::{Acquired, Backend, Lease, Request},
};

use super::{
    site::{ENDLESS_MS, Site},
    store::Store,
};
use crate::{
    checks::kind,
    test::Outcome,
    time::{LONG, ttl},
    waiter::NAME,
};

/// Shorter than a waiter's polling interval, so a grant within this time proves a notification.
const NOTIFIED: Duration = Duration::from_secs(15);

/// A waiter watches few holders one by one, and many all at once.
pub async fn shares_of_permits_are_handed_on_whichever_holder_leaves<S: Store>(
    site: Site<S>,
) -> Outcome {
    let (locks, others) = (site.locks().await?, site.locks().await?);
    for total in [3, 12] {
        let mut held: Vec<FencedGuard> = Vec::new();
        for _ in 0..total {
            held.push(locks.try_acquire(NAME).permits(1, total).ttl(ttl(ENDLESS_MS)).await?);
        }
        let others = others.clone();
        let waiter = tokio::spawn(async move {
            others.acquire(NAME).permits(1, total).ttl(ttl(ENDLESS_MS)).wait(LONG).await
        });
        site.until_queued(held.len() + 1).await?;
        assert!(!waiter.is_finished(), "more than {total} permits");
        held.remove(1).release().await?;
        held.push(clock::within(NOTIFIED, waiter).await???);
        for guard in held {
            guard.release().await?;
        }
    }
    Ok(())
}

pub async fn shares_survive_moves_and_a_downgrade_by_another_process<S: Store>(
    site: Site<S>,
) -> Outcome {
    let (locks, others) = (site.locks().await?, site.locks().await?);
    let (name, long): (LockName, _) = (NAME.parse()?, ttl(ENDLESS_MS));
    let writer = locks.acquire(NAME).ttl(long).await?;
    let store = S::connect(&site.url("")).await?;
    let request = Request::new(name.clone(), long).with_share(Share::Shared).with_wait(LONG);
    let reader = request.owner();
    let reading = tokio::spawn(async move { store.acquire(&request).await });
    site.until_queued(2).await?;
    let waiters = others.waiters(NAME).await?;
    assert_eq!(waiters.iter().map(|waiter| waiter.share).collect::<Vec<_>>(), [Share::Shared]);
    assert_eq!(kind(others.resume(&name, reader, long).await), Some(ErrorKind::Lost));
    assert_eq!(kind(others.downgrade(&name, reader).await), Some(ErrorKind::Lost));

    others.downgrade(&name, writer.owner()).await?;
    let Acquired::Granted(mut lease) = clock::within(NOTIFIED, reading).await??? else {
        return Err("the reader was refused".into());
    };
    assert!(lease.ttl() >= long, "the reader has stayed in the session for waiters");
    // Each renewal moves an entry, and its keeper follows it.
    for owner in [writer.owner(), reader] {
        assert_eq!(others.renew(&name, owner, long).await?.share(), Share::Shared);
    }
    lease.renew().await?;
    let holders = others.holders(NAME).await?;
    assert_eq!(holders.iter().map(|holder| holder.share).collect::<Vec<_>>(), [Share::Shared; 2]);
    assert!(others.waiters(NAME).await?.is_empty());
    writer.release().await?;
    assert_eq!(kind(others.try_acquire(NAME).await), Some(ErrorKind::Contended));
    lease.release().await?;
    site.until_queued(0).await
}

/// A 0.1.0 (9c80fe4) client writes its own fields back, and drops all others.
pub async fn shares_stay_when_the_first_release_breaks_the_earliest<S: Store>(
    site: Site<S>,
) -> Outcome {
    let (locks, others) = (site.locks().await?, site.locks().await?);
    let _broken = locks.acquire(NAME).permits(1, 2).ttl(ttl(60_000)).await?;
    let second = locks.acquire(NAME).permits(1, 2).ttl(ttl(60_000)).await?;
    S::replace_first_note(
        &site.servers,
        &site.root,
        r#"{"host":null,"pid":null,"label":null,"broken":true}"#,
    )
    .await?;
    let holders = others.holders(NAME).await?;
    assert_eq!(holders.iter().map(|holder| holder.broken).collect::<Vec<_>>(), [true, false]);
    assert_eq!(kind(others.try_acquire(NAME).permits(1, 2).await), Some(ErrorKind::Contended));
    let renewed = others.renew(&NAME.parse()?, second.owner(), ttl(60_000)).await?;
    assert_eq!(renewed.share(), Share::permits(1, 2)?);
    Ok(second.release().await?)
}
