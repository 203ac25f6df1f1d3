//! The lock recipe of ZooKeeper's documentation, without recovery from a lost connection.

use zookeeper_client::{Acls, Client, CreateMode, Error};

use crate::Result;

/// Each waiter creates a numbered node. The lowest number holds the lock; each waiter watches the node before its own.
#[derive(Clone)]
pub(crate) struct Recipe {
    client: Client,
}

impl Recipe {
    pub(super) async fn connect(url: &str) -> Result<Self> {
        Ok(Self { client: Client::connect(url.trim_start_matches("zookeeper://")).await? })
    }

    /// Waits for the lock and returns the path of the holder's node.
    pub(super) async fn take(&self, name: &str) -> Result<String> {
        let lock = format!("/{name}");
        let own = self.enqueue(&lock).await?;
        while let Some(before) = self.predecessor(&lock, &own).await? {
            self.await_change(&format!("{lock}/{before}")).await?;
        }
        Ok(format!("{lock}/{own}"))
    }

    pub(super) async fn release(&self, path: &str) -> Result<()> {
        Ok(self.client.delete(path, None).await?)
    }

    /// The name of the new node. The first cycle also creates its parent.
    async fn enqueue(&self, lock: &str) -> Result<String> {
        let [parent, entry] = [CreateMode::Persistent, CreateMode::EphemeralSequential]
            .map(|mode| mode.with_acls(Acls::anyone_all()));
        loop {
            match self.client.create(&format!("{lock}/lock-"), &[], &entry).await {
                Err(Error::NoNode) => self.client.mkdir(lock, &parent).await?,
                created => return Ok(format!("lock-{}", created?.1)),
            }
        }
    }

    async fn predecessor(&self, lock: &str, own: &str) -> Result<Option<String>> {
        let nodes = self.client.list_children(lock).await?;
        Ok(nodes.into_iter().filter(|node| node.as_str() < own).max())
    }

    async fn await_change(&self, path: &str) -> Result<()> {
        match self.client.get_and_watch_data(path).await {
            Ok((_, _, watcher)) => drop(watcher.changed().await),
            Err(Error::NoNode) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}
