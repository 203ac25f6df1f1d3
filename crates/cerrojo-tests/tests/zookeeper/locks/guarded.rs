//! Writes into the same ZooKeeper that only the holder can make.

use cerrojo::{ErrorKind, backend::zookeeper::Writes};
use cerrojo_testbed::{Direction, Proxy};
use cerrojo_tests::{LONG, Outcome, goes_on, kind, ttl, until};

use super::site::{NAME, Site, opened};

async fn value(site: &Site, path: &str) -> Outcome<Option<String>> {
    match site.client().await?.get_data(path).await {
        Ok((content, _)) => Ok(Some(String::from_utf8(content)?)),
        Err(zookeeper_client::Error::NoNode) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

// Proves: guarded-write
pub(crate) async fn the_holder_writes_all_or_nothing(site: Site) -> Outcome {
    let (store, locks) = site.locks().await?;
    let [one, two] = ["!one", "!two"].map(|node| format!("{}/{node}", site.root));
    let guard = locks.acquire(NAME).await?;
    let held = store.held_node(&guard).await?;
    held.write(Writes::new().create(&one, "1").create(&two, "2")).await?;
    held.write(Writes::new().delete(&one).set(&two, "3")).await?;
    assert_eq!((value(&site, &one).await?, value(&site, &two).await?), (None, Some("3".into())));
    let error = held.write(Writes::new().set(&two, "4").set(&one, "4")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert!(error.to_string().contains(&one), "{error}");
    assert_eq!(value(&site, &two).await?, Some("3".into()));
    Ok(guard.release().await?)
}

pub(crate) async fn a_guarded_write_that_is_too_large_is_invalid(site: Site) -> Outcome {
    let (store, locks) = site.locks().await?;
    let data = format!("{}/!data", site.root);
    let guard = locks.acquire(NAME).ttl(ttl(30_000)).await?;
    let held = store.held_node(&guard).await?;
    held.write(Writes::new().create(&data, "x".repeat(950_000))).await?;
    let error = held.write(Writes::new().set(&data, "x".repeat(2_000_000))).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert!(error.to_string().contains("jute.maxbuffer"), "{error}");
    held.write(Writes::new().set(&data, "small")).await?;
    assert_eq!(value(&site, &data).await?.as_deref(), Some("small"));
    Ok(guard.release().await?)
}

/// The entry has moved from the waiters' session before the grant, and must not move again.
pub(crate) async fn the_node_of_a_lock_that_was_waited_for_stays(site: Site) -> Outcome {
    let ((store, locks), (_, others)) = (site.locks().await?, site.locks().await?);
    let before = others.acquire(NAME).await?;
    let waiting = tokio::spawn(async move { locks.acquire(NAME).wait(LONG).await });
    until("it waits", async || Ok(site.queue().await?.len() == 2)).await?;
    before.release().await?;
    let guard = waiting.await??;
    let held = store.held_node(&guard).await?;
    until("a renewal", async || Ok(guard.renewals() > 0)).await?;
    assert!(value(&site, held.path()).await?.is_some());
    Ok(guard.release().await?)
}

// Proves: guarded-write
pub(crate) async fn another_client_can_check_the_node(site: Site) -> Outcome {
    let ((store, locks), client) = (site.locks().await?, site.client().await?);
    let guard = locks.acquire(NAME).await?;
    let held = store.held_node(&guard).await?;
    let stat = client.check_stat(held.path()).await?.ok_or("there is no node")?;
    assert_eq!(u64::try_from(stat.czxid)?, guard.token().get());
    let write = async || {
        let mut writer = client.new_check_writer(held.path(), None)?;
        writer.add_set_data(&site.root, b"written", None)?;
        Ok::<_, zookeeper_client::Error>(writer.commit().await?)
    };
    write().await?;
    guard.release().await?;
    assert!(write().await.is_err(), "written after the release");
    Ok(())
}

/// A write that was given up arrives after its client has connected anew, and written something else.
// Proves: guarded-write
pub(crate) async fn a_write_that_was_given_up_does_nothing_after_the_next_one(
    site: Site,
) -> Outcome {
    let data = format!("{}/!data", site.root);
    let proxy = Proxy::start(site.server.port())?;
    let slow = format!("zookeeper://{}{}?call_limit_ms=200", proxy.address(), site.root);
    let ((store, locks), (slow, _)) = (site.locks().await?, opened(&slow).await?);
    let guard = locks.acquire(NAME).await?;
    let held = slow.held_node(&guard).await?;
    held.write(Writes::new().create(&data, "first")).await?;
    proxy.hold(Direction::ToServer)?;
    let given_up = held.write(Writes::new().set(&data, "given up")).await;
    assert_eq!(kind(given_up), Some(ErrorKind::Indeterminate));
    let again = store.held_node(&guard).await?;
    assert_eq!(value(&site, &data).await?, Some("first".into()));
    again.write(Writes::new().set(&data, "next")).await?;
    let arrived = proxy.counts()?.to_server.arrived;
    proxy.heal()?;
    proxy.await_counts(LONG, move |counts| counts.to_server.passed >= arrived)?;
    // The client writes on, after all that it wrote before.
    held.write(Writes::new()).await?;
    assert_eq!(value(&site, &data).await?, Some("next".into()));
    Ok(guard.release().await?)
}

/// The write on an abandoned connection arrives after later writes were answered.
pub(crate) async fn a_write_on_a_connection_that_was_left_does_nothing(site: Site) -> Outcome {
    let data = format!("{}/!data", site.root);
    let proxy = Proxy::start(site.server.port())?;
    let (store, locks) = opened(&format!("zookeeper://{}{}", proxy.address(), site.root)).await?;
    let guard = locks.acquire(NAME).await?;
    let held = store.held_node(&guard).await?;
    held.write(Writes::new().create(&data, "first")).await?;
    proxy.strand()?;
    let given_up = held.write(Writes::new().set(&data, "given up")).await;
    assert_eq!(kind(given_up), Some(ErrorKind::Indeterminate));
    until("the next one is written", async || {
        Ok(held.write(Writes::new().set(&data, "next")).await.is_ok())
    })
    .await?;
    proxy.heal()?;
    held.write(Writes::new()).await?;
    assert_eq!(value(&site, &data).await?, Some("next".into()));
    Ok(guard.release().await?)
}

/// Each task looks the node up, which voids the pending writes of the others.
pub(crate) async fn several_tasks_of_the_holder_write_at_once(site: Site) -> Outcome {
    let (store, locks) = site.locks().await?;
    let guard = locks.acquire(NAME).await?;
    let writers: Vec<_> = (0..8)
        .map(|writer| {
            let (store, claim, root) = (store.clone(), guard.claim(), site.root.clone());
            tokio::spawn(async move {
                for round in 0..5 {
                    let held = store.held_node(claim.clone()).await?;
                    let node = format!("{root}/!{writer}-{round}");
                    held.write(Writes::new().create(&node, "")).await?;
                }
                Ok::<_, cerrojo::Error>(())
            })
        })
        .collect();
    for writer in writers {
        writer.await??;
    }
    Ok(guard.release().await?)
}

/// The node is another one after each renewal, and may be again when the keeper has followed.
pub(crate) async fn the_holder_writes_on_though_others_renew_its_lock(site: Site) -> Outcome {
    let ((store, locks), (_, others)) = (site.locks().await?, site.locks().await?);
    let guard = locks.acquire(NAME).ttl(ttl(6_000)).await?;
    let held = store.held_node(&guard).await?;
    for round in 0..2 {
        others.renew(&NAME.parse()?, guard.owner(), ttl(12_000)).await?;
        held.write(Writes::new().create(&format!("{}/!{round}", site.root), "")).await?;
        goes_on(&guard).await?;
        held.write(Writes::new().delete(&format!("{}/!{round}", site.root))).await?;
    }
    guard.release().await?;
    assert_eq!(kind(held.write(Writes::new()).await), Some(ErrorKind::Lost));
    Ok(())
}
