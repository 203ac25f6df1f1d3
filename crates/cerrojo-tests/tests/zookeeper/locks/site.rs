//! The environment of most tests: one server, with a root node for each test.

use std::{future::Future, sync::Arc};

use cerrojo::{Locker, OwnerId, backend::zookeeper::ZooKeeper};
use cerrojo_testbed::{Shared as Once, ZooKeeperServer};
use cerrojo_tests::{Outcome, connected, test_on};
use libtest_mimic::Trial;
use zookeeper_client::Client;

/// The lock of most tests.
pub(crate) const NAME: &str = "job";

pub(crate) type Locks = Locker<ZooKeeper>;

/// A server, started when the first test wants it.
#[derive(Default)]
pub(crate) struct Shared(Arc<Once<ZooKeeperServer>>);

impl Shared {
    pub(crate) fn test<F: Future<Output = Outcome> + 'static>(
        &self,
        name: &str,
        proof: fn(Site) -> F,
    ) -> Trial {
        let start = || ZooKeeperServer::builder().fast().start();
        test_on(&self.0, name, start, move |server| proof(Site::on(server)))
    }
}

/// One test's root node and server.
pub(crate) struct Site {
    pub(crate) server: Arc<ZooKeeperServer>,
    pub(crate) root: String,
}

impl Site {
    fn on(server: Arc<ZooKeeperServer>) -> Self {
        let root = format!("/{}", &OwnerId::random().to_hex()[..16]);
        Self { server, root }
    }

    pub(crate) fn url(&self) -> String {
        format!("zookeeper://{}{}", self.server.address(), self.root)
    }

    /// A store, and a locker on it.
    pub(crate) async fn locks(&self) -> Outcome<(ZooKeeper, Locks)> {
        opened(&self.url()).await
    }

    /// Another program.
    pub(crate) async fn client(&self) -> Outcome<Client> {
        Ok(Client::connect(&self.server.address()).await?)
    }

    /// The node that [`NAME`]'s entries are in.
    pub(crate) fn lock(&self) -> String {
        format!("{}/{NAME}", self.root)
    }

    /// The entries of [`NAME`], in their order.
    pub(crate) async fn queue(&self) -> Outcome<Vec<String>> {
        let mut queue = self.client().await?.list_children(&self.lock()).await?;
        queue.sort_by_key(|entry| entry[entry.len() - 10..].to_owned());
        Ok(queue)
    }
}

pub(crate) async fn opened(url: &str) -> Outcome<(ZooKeeper, Locks)> {
    let store = connected(|| ZooKeeper::connect(url)).await?;
    Ok((store.clone(), Locker::new(store)))
}
