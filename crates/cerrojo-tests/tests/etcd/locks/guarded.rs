//! Writes into the same etcd that only the holder can make.

use cerrojo::{ErrorKind, backend::etcd::Writes};
use cerrojo_tests::{Outcome, kind};

use super::site::{NAME, Site};

fn value(site: &Site, key: &str) -> Outcome<String> {
    Ok(site.server.etcdctl(&["get", "--print-value-only", key])?)
}

// Proves: guarded-write
pub(crate) async fn the_holder_writes_all_or_nothing(site: Site) -> Outcome {
    let (store, locks) = site.locks().await?;
    let [one, two] = ["one", "two"].map(|key| format!("{}{key}", site.prefix));
    let guard = locks.acquire(NAME).await?;
    let held = store.held_key(&guard).await?;
    held.write(Writes::new().put(&one, "1").put(&two, "2")).await?;
    held.write(Writes::new().delete(&one).put(&two, "3")).await?;
    assert_eq!((value(&site, &one)?.as_str(), value(&site, &two)?.as_str()), ("", "3"));
    let twice = Writes::new().put(&one, "4").put(&two, "4").put(&one, "5");
    assert_eq!(kind(held.write(twice).await), Some(ErrorKind::Invalid));
    assert_eq!((value(&site, &one)?.as_str(), value(&site, &two)?.as_str()), ("", "3"));
    Ok(guard.release().await?)
}

/// Here `etcdctl txn`: any client does.
pub(crate) async fn another_client_can_compare_the_key(site: Site) -> Outcome {
    let (store, locks) = site.locks().await?;
    let guard = locks.acquire(NAME).await?;
    let held = store.held_key(&guard).await?;
    assert_eq!(u64::try_from(held.create_revision())?, guard.token().get());
    let key = String::from_utf8(held.key().to_vec())?;
    assert_eq!(site.queue()?, [key]);
    Ok(guard.release().await?)
}
