//! The environment of most tests: one server, with a prefix for each test.

use std::{future::Future, sync::Arc};

use cerrojo::{Locker, OwnerId, backend::etcd::Etcd};
use cerrojo_testbed::{EtcdServer, Shared as Once};
use cerrojo_tests::{Outcome, connected, eventually, test_on};
use libtest_mimic::Trial;

/// The lock of most tests.
pub(crate) const NAME: &str = "job";

pub(crate) type Locks = Locker<Etcd>;

/// A server, started when the first test wants it.
#[derive(Default)]
pub(crate) struct Shared(Arc<Once<EtcdServer>>);

impl Shared {
    pub(crate) fn test<F: Future<Output = Outcome> + 'static>(
        &self,
        name: &str,
        proof: fn(Site) -> F,
    ) -> Trial {
        let start = || EtcdServer::builder().fast().start();
        test_on(&self.0, name, start, move |server| proof(Site::on(server)))
    }
}

/// One test's prefix and server.
pub(crate) struct Site {
    pub(crate) server: Arc<EtcdServer>,
    pub(crate) prefix: String,
}

impl Site {
    fn on(server: Arc<EtcdServer>) -> Self {
        let prefix = format!("{}/", &OwnerId::random().to_hex()[..16]);
        Self { server, prefix }
    }

    pub(crate) fn url(&self) -> String {
        format!("etcd://{}/{}", self.server.address(), self.prefix)
    }

    /// A store, and a locker on it.
    pub(crate) async fn locks(&self) -> Outcome<(Etcd, Locks)> {
        let url = self.url();
        let store = connected(|| Etcd::connect(&url)).await?;
        Ok((store.clone(), Locker::new(store)))
    }

    /// The keys in the queue of [`NAME`], in order.
    pub(crate) fn queue(&self) -> Outcome<Vec<String>> {
        let queue = format!("{}{NAME}/", self.prefix);
        let words =
            ["get", "--prefix", "--keys-only", "--sort-by", "CREATE", "--order", "ASCEND", &queue];
        let said = self.server.etcdctl(&words)?;
        Ok(said.lines().filter(|key| !key.is_empty()).map(str::to_owned).collect())
    }

    pub(crate) async fn until_somebody_waits(&self) -> Outcome {
        eventually("a waiter", || Ok(self.queue()?.len() > 1)).await
    }

    /// Revokes the current lease of this key, as an administrator may.
    pub(crate) fn revoke_lease_of(&self, key: &str) -> Outcome {
        let fields = self.server.etcdctl(&["get", key, "--write-out=fields"])?;
        let lease = fields.lines().find_map(|line| line.strip_prefix("\"Lease\" : "));
        let lease: u64 = lease.ok_or("the key has no lease")?.parse()?;
        self.server.etcdctl(&["lease", "revoke", &format!("{lease:x}")])?;
        Ok(())
    }
}
