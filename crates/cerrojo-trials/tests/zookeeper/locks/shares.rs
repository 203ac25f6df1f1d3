//! Readers and permits beside kazoo and the first release, and under guarded writes.

use std::{path::Path, process::Command};

use cerrojo::{ErrorKind, Share, backend::zookeeper::Writes};
use cerrojo_testbed::Process;
use cerrojo_trials::{LONG, Outcome, kind, millis, soon, ttl, until};

use super::site::{NAME, Site, opened};

/// Where `cargo xtask test` installs kazoo.
const PACKAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/peers/python");

/// Whether kazoo is missing, and not required.
pub(crate) fn is_kazoo_ignored() -> bool {
    let is_required = std::env::var_os("CERROJO_TEST_REQUIRE").is_some();
    !is_required && !Path::new(PACKAGES).join("kazoo").is_dir()
}

fn kazoo_lock(site: &Site) -> Outcome<Process> {
    let mut command = Command::new("python3");
    command.env("PYTHONPATH", PACKAGES).args(["-B", "-c", include_str!("kazoo_lock.py")]);
    Ok(Process::spawn(command.args([site.server.address(), site.lock()]))?)
}

// Proves: other-clients
pub(crate) async fn shares_keep_kazoo_out_until_all_have_gone_and_wait_for_it(
    site: Site,
) -> Outcome {
    let (_, locks) = opened(&format!("{}?format=kazoo", site.url())).await?;
    let first = locks.acquire(NAME).shared().await?;
    let moved = locks.acquire(NAME).shared().await?;
    let last = locks.acquire(NAME).shared().await?;
    locks.renew(&NAME.parse()?, moved.owner(), ttl(30_000)).await?;
    let mut kazoo = kazoo_lock(&site)?;
    until("kazoo waits", async || Ok(site.queue().await?.len() == 4)).await?;
    // Its predecessor goes first.
    for reader in [last, first, moved] {
        assert!(kazoo.line(millis(200)).is_err(), "kazoo entered beside a reader");
        reader.release().await?;
    }
    assert_eq!(kazoo.line(LONG)?, "entered");
    assert_eq!(kind(locks.try_acquire(NAME).shared().await), Some(ErrorKind::Contended));
    let ours = tokio::spawn(async move { locks.acquire(NAME).permits(1, 2).wait(LONG).await });
    until("we wait", async || Ok(site.queue().await?.len() == 2)).await?;
    assert!(!ours.is_finished(), "entered beside kazoo");
    kazoo.say("release")?;
    Ok(soon("our turn", ours).await???.release().await?)
}

/// The first release writes its own fields back, and drops all others.
pub(crate) async fn shares_stay_when_the_first_release_breaks_the_earliest(site: Site) -> Outcome {
    let ((_, locks), (_, others)) = (site.locks().await?, site.locks().await?);
    let _broken = locks.acquire(NAME).permits(1, 2).ttl(ttl(40_000)).await?;
    let second = locks.acquire(NAME).permits(1, 2).ttl(ttl(40_000)).await?;
    let entry = format!("{}/{}", site.lock(), site.queue().await?[0]);
    let note = br#"{"host":null,"pid":null,"label":null,"broken":true}"#;
    site.client().await?.set_data(&entry, note, None).await?;
    let holders = others.holders(NAME).await?;
    assert_eq!(holders.iter().map(|holder| holder.broken).collect::<Vec<_>>(), [true, false]);
    assert_eq!(kind(others.try_acquire(NAME).permits(1, 2).await), Some(ErrorKind::Contended));
    let renewed = others.renew(&NAME.parse()?, second.owner(), ttl(40_000)).await?;
    assert_eq!(renewed.share(), Share::permits(1, 2)?);
    Ok(second.release().await?)
}

// Proves: guarded-write
pub(crate) async fn shares_of_permits_may_write_and_readers_may_not(site: Site) -> Outcome {
    let (store, locks) = site.locks().await?;
    let path = format!("{}/!data", site.root);
    let first = locks.acquire(NAME).permits(1, 2).await?;
    let second = locks.acquire(NAME).permits(1, 2).await?;
    let held = store.held_node(&second).await?;
    held.write(Writes::new().create(&path, "permit")).await?;
    second.release().await?;
    assert_eq!(kind(held.write(Writes::new().set(&path, "late")).await), Some(ErrorKind::Lost));
    first.release().await?;

    let writer = locks.acquire(NAME).await?;
    let held = store.held_node(&writer).await?;
    locks.downgrade(&NAME.parse()?, writer.owner()).await?;
    let (_, others) = site.locks().await?;
    let reader = others.acquire(NAME).shared().await?;
    assert_eq!(kind(held.write(Writes::new().set(&path, "read")).await), Some(ErrorKind::Invalid));
    for guard in [writer, reader] {
        assert_eq!(kind(store.held_node(&guard).await), Some(ErrorKind::Invalid));
        guard.release().await?;
    }
    assert_eq!(site.client().await?.get_data(&path).await?.0, b"permit");
    Ok(())
}
