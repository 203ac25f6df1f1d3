//! Readers and permits beside the first release, and under guarded writes.

use cerrojo::{ErrorKind, Share, backend::etcd::Writes};
use cerrojo_trials::{Outcome, kind, ttl};

use super::site::{NAME, Site};

/// The first release writes its own fields back, and drops all others.
pub(crate) async fn shares_stay_when_the_first_release_breaks_the_earliest(site: Site) -> Outcome {
    let ((_, locks), (_, others)) = (site.locks().await?, site.locks().await?);
    let _broken = locks.acquire(NAME).permits(1, 2).ttl(ttl(60_000)).await?;
    let second = locks.acquire(NAME).permits(1, 2).ttl(ttl(60_000)).await?;
    let note = r#"{"host":null,"pid":null,"label":null,"broken":true}"#;
    site.server.etcdctl(&["put", "--ignore-lease", &site.queue()?[0], note])?;
    let holders = others.holders(NAME).await?;
    assert_eq!(holders.iter().map(|holder| holder.broken).collect::<Vec<_>>(), [true, false]);
    assert_eq!(kind(others.try_acquire(NAME).permits(1, 2).await), Some(ErrorKind::Contended));
    let renewed = others.renew(&NAME.parse()?, second.owner(), ttl(60_000)).await?;
    assert_eq!(renewed.share(), Share::permits(1, 2)?);
    Ok(second.release().await?)
}

// Proves: guarded-write
pub(crate) async fn shares_of_permits_may_write_and_readers_may_not(site: Site) -> Outcome {
    let (store, locks) = site.locks().await?;
    let key = format!("{}data", site.prefix);
    let first = locks.acquire(NAME).permits(1, 2).await?;
    let second = locks.acquire(NAME).permits(1, 2).await?;
    let held = store.held_key(&second).await?;
    held.write(Writes::new().put(&key, "permit")).await?;
    second.release().await?;
    assert_eq!(kind(held.write(Writes::new().put(&key, "late")).await), Some(ErrorKind::Lost));
    first.release().await?;

    let writer = locks.acquire(NAME).await?;
    let held = store.held_key(&writer).await?;
    locks.downgrade(&NAME.parse()?, writer.owner()).await?;
    let reader = site.locks().await?.1.acquire(NAME).shared().await?;
    assert_eq!(kind(held.write(Writes::new().put(&key, "read")).await), Some(ErrorKind::Invalid));
    for guard in [writer, reader] {
        assert_eq!(kind(store.held_key(&guard).await), Some(ErrorKind::Invalid));
        guard.release().await?;
    }
    assert_eq!(site.server.etcdctl(&["get", "--print-value-only", &key])?, "permit");
    Ok(())
}
