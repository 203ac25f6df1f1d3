//! The server that trials share, those that they have for themselves, and a node for each.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use cerrojo_testbed::{Shared, ZooKeeperServer};
use serde_json::Value;

use crate::world::World;

const PASSWORD: &str = "hush-hush";
/// The message for a wrong password.
pub(crate) const WRONG_PASSWORD: &str = "password";
/// The message for a missing server.
pub(crate) const NOT_THERE: &str = "no available hosts";
/// Whether the store knows when a lease ends.
pub(crate) const TELLS_END: bool = false;

/// The shared server, started on first use.
#[derive(Default)]
pub(crate) struct Servers(Shared<ZooKeeperServer>);

/// A place on a server, and a folder in which that is the store.
pub(crate) struct Site {
    pub(crate) server: Arc<ZooKeeperServer>,
    root: String,
    pub(crate) world: World,
}

impl Servers {
    pub(crate) fn store(&self) -> Site {
        Site::on(self.0.get_or_start(|| Ok(start())).unwrap())
    }
}

impl Site {
    fn on(server: Arc<ZooKeeperServer>) -> Self {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let root = format!("/trial-{}", NUMBER.fetch_add(1, Ordering::Relaxed));
        let world = World::on(format!("zookeeper://client:{PASSWORD}@{}{root}", server.address()));
        // From now on the path belongs to this user.
        world.run(&["store", "init"]).assert_code(0);
        Self { server, root, world }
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
        let told = self.server.command("dump").unwrap();
        let (sessions, _) = told.split_once("ephemeral nodes").unwrap();
        sessions.lines().filter(|line| line.trim_start().starts_with("0x")).count()
    }

    /// How many wait for `x`.
    pub(crate) fn in_line(&self) -> String {
        let line = format!("{}/x/", self.root);
        let entries = self.server.ephemerals().unwrap();
        let entries = entries.iter().filter(|(_, path)| path.starts_with(&line)).count();
        entries.saturating_sub(1).to_string()
    }
}

/// Sessions may last for as long as any TTL of the trials.
fn start() -> ZooKeeperServer {
    ZooKeeperServer::builder().fast().option("maxSessionTimeout", "3600000").start().unwrap()
}

/// There is one.
pub(crate) fn check_token(answer: &Value) {
    assert!(answer["token"].as_str().is_some_and(|token| token.parse::<u64>().is_ok()), "{answer}");
}
