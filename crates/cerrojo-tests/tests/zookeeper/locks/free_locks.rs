//! Which nodes a grant replaces, and what the grant does without that.

use cerrojo::Share;
use cerrojo_tests::{Outcome, kind};
use zookeeper_client::{Acls, CreateMode};

use super::site::{NAME, Site, opened};

pub(crate) async fn a_grant_replaces_only_a_node_that_a_grant_has_made(site: Site) -> Outcome {
    let ((_, locks), client) = (site.locks().await?, site.client().await?);
    client
        .create(&site.lock(), b"kept", &CreateMode::Persistent.with_acls(Acls::anyone_all()))
        .await?;
    for _ in 0..2 {
        locks.try_acquire(NAME).await?.release().await?;
    }
    assert_eq!(client.get_data(&site.lock()).await?.0, b"kept");
    client.delete(&site.lock(), None).await?;
    let mut names = Vec::new();
    for _ in 0..2 {
        let (_, locks) = site.locks().await?;
        let guard = locks.try_acquire(NAME).await?;
        let (_, node) = client.get_data(&site.lock()).await?;
        assert_eq!(node.czxid.cast_unsigned(), guard.token().get());
        names.extend(site.queue().await?);
        guard.release().await?;
    }
    assert!(names.iter().all(|name| name.ends_with("-lock-0000000000")), "{names:?}");
    Ok(())
}

pub(crate) async fn a_user_who_may_not_write_nodes_gets_locks(site: Site) -> Outcome {
    let url = format!("{}?acl=world:anyone:rcd", site.url());
    let ((_, locks), (_, readers)) = (opened(&url).await?, opened(&url).await?);
    readers.try_acquire("other").share(Share::Shared).await?.release().await?;
    let (_, others) = site.locks().await?;
    for _ in 0..2 {
        let guard = locks.try_acquire(NAME).await?;
        assert_eq!(kind(others.try_acquire(NAME).await), Some(cerrojo::ErrorKind::Contended));
        guard.release().await?;
    }
    Ok(())
}

/// Otherwise one reader would slow down the writers for as long as the name is in use.
pub(crate) async fn a_grant_replaces_the_node_that_a_reader_has_made(site: Site) -> Outcome {
    let ((_, locks), client) = (site.locks().await?, site.client().await?);
    let reader = locks.try_acquire(NAME).share(Share::Shared).await?;
    assert_eq!(client.get_data(&site.lock()).await?.1.version, 1);
    reader.release().await?;
    let writer = locks.try_acquire(NAME).await?;
    assert_eq!(client.get_data(&site.lock()).await?.1.czxid.cast_unsigned(), writer.token().get());
    Ok(writer.release().await?)
}
