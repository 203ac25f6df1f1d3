//! A server for each test.

mod redlock;
mod scripts;

use cerrojo_testbed::RedisServer;
use cerrojo_tests::faults::Breakable;
use libtest_mimic::Trial;

use crate::{
    common::{self, Facts, Place, Store},
    world::World,
};

/// The password of every server here.
pub(crate) const PASSWORD: &str = "hush-hush";

/// Nothing is shared.
#[derive(Default)]
pub(crate) struct Servers;

/// A server, and a folder in which its URL is the store.
pub(crate) struct Site {
    pub(crate) world: World,
    pub(crate) server: RedisServer,
}

impl Servers {
    pub(crate) fn store(&self) -> Site {
        Site::alone()
    }
}

impl Site {
    pub(crate) fn alone() -> Self {
        let server = RedisServer::builder().password(PASSWORD).start().unwrap();
        let world = World::on(format!("redis://:{PASSWORD}@{}", server.address()));
        Self { world, server }
    }
}

impl Store for Servers {
    fn facts(&self) -> Facts {
        Facts {
            name: "redis",
            program: "redis-server",
            wrong_password: "user or password is wrong",
            not_there: "refused",
            tells_end: true,
            is_fenced: false,
            has_sessions: false,
        }
    }

    fn site(&self) -> Box<dyn Place> {
        Box::new(self.store())
    }

    fn alone(&self) -> Box<dyn Place> {
        Box::new(Site::alone())
    }
}

impl Place for Site {
    fn world(&self) -> &World {
        &self.world
    }

    fn server(&self) -> &dyn Breakable {
        &self.server
    }

    fn password(&self) -> &str {
        PASSWORD
    }

    fn in_line(&self) -> String {
        self.server.command(&["ZCARD", "cerrojo:{x}:line"]).unwrap().to_string()
    }
}

pub(crate) fn tests() -> Vec<Trial> {
    common::tests::<Servers>(&[redlock::TESTS, scripts::TESTS])
}
