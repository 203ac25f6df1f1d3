//! The server that trials share, those that they have for themselves, and a prefix for each.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use cerrojo_testbed::{EtcdServer, Shared};
use serde_json::Value;

use crate::world::World;

/// A user with the needed permissions below [`TRIALS`], and no others.
const USER: &str = "client";
const PASSWORD: &str = "hush-hush";
const TRIALS: &str = "trials/";
/// The message for a wrong password.
pub(crate) const WRONG_PASSWORD: &str = "invalid user ID or password";
/// The message for a missing server.
pub(crate) const NOT_THERE: &str = "refused";
/// Whether the store knows when a lease ends.
pub(crate) const TELLS_END: bool = true;

/// The shared server, started on first use.
#[derive(Default)]
pub(crate) struct Servers(Shared<EtcdServer>);

/// A place on a server, and a folder in which that is the store.
pub(crate) struct Site {
    pub(crate) server: Arc<EtcdServer>,
    prefix: String,
    pub(crate) world: World,
}

impl Servers {
    pub(crate) fn store(&self) -> Site {
        Site::on(self.0.get_or_start(|| Ok(start())).unwrap())
    }
}

impl Site {
    fn on(server: Arc<EtcdServer>) -> Self {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let prefix = format!("{TRIALS}{}/", NUMBER.fetch_add(1, Ordering::Relaxed));
        let url = format!("etcd://{USER}:{PASSWORD}@{}/{prefix}", server.address());
        Self { server, prefix, world: World::on(url) }
    }

    /// On a server of its own, which may be broken.
    pub(crate) fn alone() -> Self {
        Self::on(Arc::new(start()))
    }

    pub(crate) fn password(&self) -> &str {
        PASSWORD
    }

    /// How many there are, also others'.
    pub(crate) fn sessions(&self) -> usize {
        let told = self.server.etcdctl(&["lease", "list"]).unwrap();
        told.lines().count()
    }

    /// How many wait for `x`.
    pub(crate) fn in_line(&self) -> String {
        let line = format!("{}x/", self.prefix);
        let keys = self.server.etcdctl(&["get", "--prefix", "--keys-only", &line]).unwrap();
        let entries = keys.lines().filter(|line| !line.is_empty()).count();
        entries.saturating_sub(1).to_string()
    }
}

fn start() -> EtcdServer {
    EtcdServer::builder().fast().user(USER, PASSWORD, TRIALS).start().unwrap()
}

/// There is one.
pub(crate) fn check_token(answer: &Value) {
    assert!(answer["token"].as_str().is_some_and(|token| token.parse::<u64>().is_ok()), "{answer}");
}
