//! Stops abandoned writes from taking effect late, by the version of a node.
//!
//! Each write names the node's version. After an abandoned write, the next one raises the version first.

use zookeeper_client::Error as Driver;

use super::{
    backend::ZooKeeperStore,
    connection::{Connection, Content, Write, Written},
    error::ZkError,
    holders::is_downgraded,
};
use crate::net::late_requests::Versions;

/// How often raising the version is tried while others raise it too.
const TRIES_MAX: usize = 50;

/// A node and its known versions.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) path: String,
    versions: Versions<i32>,
}

/// Rewrites the same content, which voids requests with an older version. `None`: the node has changed or gone.
async fn raise(
    store: &ZooKeeperStore,
    path: &str,
    (content, stat): &Content,
) -> Result<Option<i32>, ZkError> {
    let raise =
        |connection: Connection| async move { connection.replace(path, content, stat).await };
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
        Ok(raised.map(|version| Self::raised(path, read.1.version, version)))
    }

    /// A node whose abandoned writes name the version `from` at most.
    pub(super) fn raised(path: String, from: i32, to: i32) -> Self {
        Self { path, versions: Versions::new(to, from) }
    }

    /// Writes if the node has its known version. Otherwise reads the new version.
    pub(super) async fn write(
        &self,
        store: &ZooKeeperStore,
        writes: &[Write],
    ) -> Result<Written, ZkError> {
        let last = Some(self.versions.newest()).filter(|last| self.versions.is_safe(*last));
        let version = match last {
            None => self.next_version(store).await?,
            last => last,
        };
        let Some(version) = version else { return Ok(Written::Gone) };
        let pending = self.versions.pending(version);
        let write = |connection: Connection| async move {
            connection.write_if(&store.tree, (&self.path, version), writes).await
        };
        let written = store.ask_once(&write).await;
        pending.run_if(written.as_ref().is_err_and(|error| !error.is_certain()));
        match written? {
            Written::Changed if self.next_version(store).await?.is_none() => Ok(Written::Gone),
            written => Ok(written),
        }
    }

    /// The current version, raised if an abandoned write names it. `None`: the node has gone, or was downgraded: no write may
    /// name a reader's version.
    async fn next_version(&self, store: &ZooKeeperStore) -> Result<Option<i32>, ZkError> {
        for _ in 0..TRIES_MAX {
            let read = |connection: Connection| async move { connection.read(&self.path).await };
            let content = store.ask_once(&read).await?.filter(|it| !is_downgraded(&it.0));
            let Some(content) = content else { return Ok(None) };
            let version = match self.versions.is_safe(content.1.version) {
                true => Some(content.1.version),
                false => raise(store, &self.path, &content).await?,
            };
            if let Some(version) = version {
                self.versions.learn(version);
                return Ok(Some(version));
            }
        }
        Err(ZkError::Call(Driver::BadVersion))
    }
}
