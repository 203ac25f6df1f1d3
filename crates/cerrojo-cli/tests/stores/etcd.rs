//! The server that tests share, those that they have for themselves, and a prefix for each.

mod leaders;

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use cerrojo_testbed::{EtcdServer, Shared};
use cerrojo_tests::faults::Breakable;
use libtest_mimic::Trial;

use crate::{
    common::{self, Facts, Place, Store},
    world::World,
};

/// A user with the needed permissions below [`TESTS`], and no others.
const USER: &str = "client";
const PASSWORD: &str = "hush-hush";
const TESTS: &str = "tests/";

/// The shared server, started on first use.
#[derive(Default)]
pub(crate) struct Servers(Shared<EtcdServer>);

/// A place on a server, and a folder in which that is the store.
pub(crate) struct Site {
    pub(crate) server: Arc<EtcdServer>,
    prefix: String,
    pub(crate) world: World,
}

impl Site {
    fn on(server: Arc<EtcdServer>) -> Self {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let prefix = format!("{TESTS}{}/", NUMBER.fetch_add(1, Ordering::Relaxed));
        let url = format!("etcd://{USER}:{PASSWORD}@{}/{prefix}", server.address());
        Self { server, prefix, world: World::on(url) }
    }
}

fn start() -> EtcdServer {
    EtcdServer::builder().fast().user(USER, PASSWORD, TESTS).start().unwrap()
}

impl Store for Servers {
    fn facts(&self) -> Facts {
        Facts {
            name: "etcd",
            program: "etcd",
            wrong_password: "invalid user ID or password",
            not_there: "refused",
            tells_end: true,
            is_fenced: true,
            has_sessions: true,
        }
    }

    fn site(&self) -> Box<dyn Place> {
        Box::new(Site::on(self.0.get_or_start(|| Ok(start())).unwrap()))
    }

    fn alone(&self) -> Box<dyn Place> {
        Box::new(Site::on(Arc::new(start())))
    }
}

impl Place for Site {
    fn world(&self) -> &World {
        &self.world
    }

    fn server(&self) -> &dyn Breakable {
        &*self.server
    }

    fn password(&self) -> &str {
        PASSWORD
    }

    fn in_line(&self) -> String {
        let line = format!("{}x/", self.prefix);
        let keys = self.server.etcdctl(&["get", "--prefix", "--keys-only", &line]).unwrap();
        let entries = keys.lines().filter(|line| !line.is_empty()).count();
        entries.saturating_sub(1).to_string()
    }

    fn sessions(&self) -> usize {
        let told = self.server.etcdctl(&["lease", "list"]).unwrap();
        told.lines().count()
    }
}

pub(crate) fn tests() -> Vec<Trial> {
    common::tests::<Servers>(&[leaders::TESTS])
}
