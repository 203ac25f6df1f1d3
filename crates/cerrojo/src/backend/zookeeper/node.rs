//! Stops abandoned writes from taking effect late, by the version of a node.
//!
//! Each write names the node's version. After an abandoned write, the next one raises the version first.

use std::sync::atomic::{AtomicI32, Ordering};

use zookeeper_client::Error as Driver;

use super::{
    backend::ZooKeeperStore,
    error::ZkError,
    guarded::Write,
    wire::{Content, Wire, Written},
};

/// How often raising the version is tried while others raise it too.
const TRIES_MAX: usize = 50;

/// A node and its known versions.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) path: String,
    version: AtomicI32,
    /// The newest version that an abandoned write names.
    given_up: AtomicI32,
}

/// A write that counts as given up unless it is answered.
struct UnderWay<'a> {
    node: &'a Node,
    version: i32,
    is_answered: bool,
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            self.node.given_up.fetch_max(self.version, Ordering::AcqRel);
        }
    }
}

/// Rewrites the same content, which voids requests with an older version. `None`: the node has changed or gone.
async fn raise(
    store: &ZooKeeperStore,
    path: &str,
    (content, stat): &Content,
) -> Result<Option<i32>, ZkError> {
    let raise = |wire: Wire| async move { wire.replace(path, content, stat).await };
    Ok(store.ask_once(&raise).await?.then_some(stat.version.wrapping_add(1)))
}

impl Node {
    /// Voids the abandoned writes of all clients. `None`: the node has changed or gone since it was read.
    pub(super) async fn settled(
        store: &ZooKeeperStore,
        path: String,
        read: &Content,
    ) -> Result<Option<Self>, ZkError> {
        let raised = raise(store, &path, read).await?;
        Ok(raised.map(|version| Self {
            path,
            version: version.into(),
            given_up: read.1.version.into(),
        }))
    }

    /// Writes if the node has its known version. Otherwise reads the new version.
    pub(super) async fn write(
        &self,
        store: &ZooKeeperStore,
        writes: &[Write],
    ) -> Result<Written, ZkError> {
        let last = Some(self.version.load(Ordering::Acquire)).filter(|last| self.is_free(*last));
        let version = match last {
            None => self.next_version(store).await?,
            last => last,
        };
        let Some(version) = version else { return Ok(Written::Gone) };
        let mut under_way = UnderWay { node: self, version, is_answered: false };
        let write = |wire: Wire| async move {
            wire.write_if(&store.site, (&self.path, version), writes).await
        };
        let written = store.ask_once(&write).await;
        under_way.is_answered = written.as_ref().map_or_else(ZkError::is_certain, |_| true);
        drop(under_way);
        match written? {
            Written::Changed if self.next_version(store).await?.is_none() => Ok(Written::Gone),
            written => Ok(written),
        }
    }

    /// Whether no abandoned write names this version.
    fn is_free(&self, version: i32) -> bool {
        version > self.given_up.load(Ordering::Acquire)
    }

    /// The current version, raised if an abandoned write names it. `None`: the node has gone.
    async fn next_version(&self, store: &ZooKeeperStore) -> Result<Option<i32>, ZkError> {
        for _ in 0..TRIES_MAX {
            let read = |wire: Wire| async move { wire.read(&self.path).await };
            let Some(content) = store.ask_once(&read).await? else { return Ok(None) };
            let version = match self.is_free(content.1.version) {
                true => Some(content.1.version),
                false => raise(store, &self.path, &content).await?,
            };
            if let Some(version) = version {
                self.version.fetch_max(version, Ordering::AcqRel);
                return Ok(Some(version));
            }
        }
        Err(ZkError::Call(Driver::BadVersion))
    }
}
