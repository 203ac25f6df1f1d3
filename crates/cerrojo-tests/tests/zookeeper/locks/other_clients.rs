//! Cerrojo's nodes beside those of Curator and kazoo.

use std::{path::Path, process::Command, time::Duration};

use cerrojo::{Break, ErrorKind, clock};
use cerrojo_testbed::Process;
use cerrojo_tests::{LONG, Outcome, is_lost, kind, kind_of, millis, soon, ttl, until};
use zookeeper_client::{Acls, Client, CreateMode};

use super::site::{NAME, Site, opened};

/// Creates an entry as Curator does, and returns its path.
async fn entry_of_curator(client: &Client, site: &Site) -> Outcome<String> {
    let parent = CreateMode::Container.with_acls(Acls::anyone_all());
    client.mkdir(&site.lock(), &parent).await?;
    let prefix = format!("{}/_c_3f0c7a4e-0000-4000-8000-000000000000-lock-", site.lock());
    let entry = CreateMode::EphemeralSequential.with_acls(Acls::anyone_all());
    let (_, number) = client.create(&prefix, b"192.0.2.1", &entry).await?;
    Ok(format!("{prefix}{number}"))
}

pub(crate) async fn a_lock_of_another_program_is_shown_and_can_be_broken_at_once_only(
    site: Site,
) -> Outcome {
    let ((_, locks), client) = (site.locks().await?, site.client().await?);
    entry_of_curator(&client, &site).await?;
    let refused = locks.try_acquire(NAME).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Contended);
    let holder = refused.holder().ok_or("nobody holds it")?;
    assert_eq!(holder.identity.host.as_deref(), Some("192.0.2.1"));
    let refused = locks.break_lock(&NAME.parse()?, Break::AtExpiry).await;
    assert_eq!(kind_of(&refused), Some(ErrorKind::Invalid));
    assert!(locks.break_lock(&NAME.parse()?, Break::Now).await?.is_some());
    Ok(locks.try_acquire(NAME).await?.release().await?)
}

/// Curator's `Revoker` asks a holder to release by writing into its entry.
pub(crate) async fn whoever_writes_into_an_entry_breaks_it(site: Site) -> Outcome {
    let ((_, locks), client) = (site.locks().await?, site.client().await?);
    let guard = locks.acquire(NAME).ttl(ttl(3_000)).await?;
    let entry = format!("{}/{}", site.lock(), site.queue().await?[0]);
    client.set_data(&entry, b"__REVOKE__", None).await?;
    is_lost(&guard).await?;
    drop(guard);
    Ok(locks.acquire(NAME).wait(LONG).await?.release().await?)
}

// Proves: clean-up
pub(crate) async fn empty_nodes_are_removed_unless_others_need_them(site: Site) -> Outcome {
    let client = site.client().await?;
    for (format, pruned) in [("cerrojo", 1), ("curator", 0), ("kazoo", 0)] {
        let (_, locks) = opened(&format!("{}/{format}?format={format}", site.url())).await?;
        let node = format!("{}/{format}/{NAME}", site.root);
        if pruned > 0 {
            // Not a container: the servers leave it to us.
            let kept = CreateMode::Persistent.with_acls(Acls::anyone_all());
            client.mkdir(&node, &kept).await?;
        }
        let guard = locks.acquire(NAME).await?;
        assert_eq!(locks.prune().await?, 0, "pruned what is in use");
        guard.release().await?;
        assert_eq!(locks.prune().await?, pruned, "{format}");
        locks.acquire(NAME).await?.release().await?;
        let is_there = async || Outcome::Ok(client.check_stat(&node).await?.is_some());
        if format == "kazoo" {
            clock::sleep(Duration::from_secs(3)).await;
            assert!(is_there().await?, "kazoo's locks fail now");
        } else {
            until("the servers remove it", async || Ok(!is_there().await?)).await?;
        }
        locks.acquire(NAME).await?.release().await?;
    }
    Ok(())
}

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
    // The waiter's direct predecessor releases first.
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
    Ok(soon("our grant", ours).await???.release().await?)
}
