//! The server that tests share, those that they have for themselves, and a node for each.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use cerrojo_testbed::{Shared, ZooKeeperBuilder, ZooKeeperServer};
use cerrojo_tests::faults::Breakable;
use libtest_mimic::Trial;

use crate::{
    suite::{self, Facts, Place, Store},
    world::{World, eventually},
};

const PASSWORD: &str = "hush-hush";

/// The shared server, started on first use.
#[derive(Default)]
pub(crate) struct Servers(Shared<ZooKeeperServer>);

/// A place on a server, and a folder in which that is the store.
pub(crate) struct Site {
    pub(crate) server: Arc<ZooKeeperServer>,
    root: String,
    pub(crate) world: World,
}

impl Site {
    fn on(server: Arc<ZooKeeperServer>) -> Self {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let root = format!("/test-{}", NUMBER.fetch_add(1, Ordering::Relaxed));
        let world = World::on(format!("zookeeper://client:{PASSWORD}@{}{root}", server.address()));
        // From now on the path belongs to this user.
        world.run(&["store", "init"]).assert_code(0);
        Self { server, root, world }
    }
}

/// Sessions may last for as long as any TTL of the tests.
fn builder() -> ZooKeeperBuilder {
    ZooKeeperServer::builder().fast().option("maxSessionTimeout", "3600000")
}

impl Store for Servers {
    fn facts(&self) -> Facts {
        Facts {
            name: "zookeeper",
            program: "zkServer.sh",
            wrong_password: "password",
            not_there: "no available hosts",
            tells_end: false,
            is_fenced: true,
            has_sessions: true,
        }
    }

    fn site(&self) -> Box<dyn Place> {
        Box::new(Site::on(self.0.get_or_start(|| builder().start()).unwrap()))
    }

    fn alone(&self) -> Box<dyn Place> {
        Box::new(Site::on(Arc::new(builder().start().unwrap())))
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

    fn queue_length(&self) -> String {
        let queue = format!("{}/x/", self.root);
        let entries = self.server.ephemerals().unwrap();
        let entries = entries.iter().filter(|(_, path)| path.starts_with(&queue)).count();
        entries.saturating_sub(1).to_string()
    }

    fn sessions(&self) -> usize {
        let told = self.server.command("dump").unwrap();
        let (sessions, _) = told.split_once("ephemeral nodes").unwrap();
        sessions.lines().filter(|line| line.trim_start().starts_with("0x")).count()
    }
}

pub(crate) fn tests() -> Vec<Trial> {
    suite::tests::<Servers>(&[&[
        (
            "a_minimum_hold_above_the_longest_session_is_refused_before_the_job",
            minimum_hold_above_the_longest_session,
        ),
        (
            "acquire_waits_until_it_has_the_connections_to_detach_its_lease",
            acquire_on_a_full_machine,
        ),
    ]])
}

fn acquire_on_a_full_machine(_: &Servers) {
    let server = builder().option("maxClientCnxns", "2").start().unwrap();
    let Site { world, .. } = &Site::on(Arc::new(server));
    let holder = world.hold("x");
    let acquire = world.start(&["acquire", "other", "--wait", "2m"]);
    eventually("it says why it waits", || !acquire.said().is_empty());
    world.let_go();
    holder.finish().assert_code(0);
    acquire.finish().assert_code(0);
}

fn minimum_hold_above_the_longest_session(servers: &Servers) {
    let site = servers.site();
    let run = site.world().run_script(&["x", "--hold-at-least", "2h"], "touch ran");
    run.assert_code(69);
    assert!(run.stderr.contains("--hold-at-least"), "{run:?}");
    assert!(run.stderr.contains("maxSessionTimeout"), "{run:?}");
    assert!(!site.world().path("ran").exists());
    site.world().run(&["show", "x"]).assert_code(1);
}
