//! Readers and permits beside kazoo.

use std::{path::Path, process::Command};

use cerrojo::ErrorKind;
use cerrojo_testbed::Process;
use cerrojo_tests::{LONG, Outcome, kind, millis, soon, ttl, until};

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
