//! The server that tests share, those that they have for themselves, and how each gets a store of its own there.

mod busy_rows;
mod connections;
mod init;
mod scripts;
mod secrets;

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use cerrojo_testbed::{PostgresBuilder, PostgresServer, Shared};
use cerrojo_tests::faults::Breakable;
use libtest_mimic::Trial;

use crate::{
    common::{self, Facts, Place, Store},
    world::World,
};

/// May make a schema, and so a store.
const OWNER: &str = "owner";
/// May do what `cerrojo store init --grant` lets it, and nothing else.
pub(crate) const CLIENT: &str = "client";
/// Has no rights at all.
pub(crate) const STRANGER: &str = "stranger";

/// The shared server, started on first use.
#[derive(Default)]
pub(crate) struct Servers(Shared<PostgresServer>);

/// A schema on a server, and a folder in which the store there is the client's.
pub(crate) struct Site {
    pub(crate) server: Arc<PostgresServer>,
    pub(crate) schema: String,
    pub(crate) world: World,
}

impl Servers {
    /// A place for a store on the shared server.
    pub(crate) fn bare(&self) -> Site {
        Site::on(self.0.get_or_start(|| Ok(start(&builder()))).unwrap())
    }

    /// The same with the tables there.
    pub(crate) fn store(&self) -> Site {
        self.bare().with_tables()
    }
}

impl Site {
    fn on(server: Arc<PostgresServer>) -> Self {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let schema = format!("test_{}", NUMBER.fetch_add(1, Ordering::Relaxed));
        let world = World::on(url(&server, CLIENT, &schema));
        Self { server, schema, world }
    }

    /// On a server of its own, which may be broken.
    pub(crate) fn alone() -> Self {
        Self::on(Arc::new(start(&builder()))).with_tables()
    }

    /// On a server with few connections.
    pub(crate) fn cramped(connections: u32) -> Self {
        let builder = builder().option("max_connections", &connections.to_string());
        Self::on(Arc::new(start(&builder))).with_tables()
    }

    fn with_tables(self) -> Self {
        self.owner().run(&["store", "init", "--grant", CLIENT]).assert_code(0);
        self
    }

    /// The same store for another role.
    pub(crate) fn url(&self, role: &str) -> String {
        url(&self.server, role, &self.schema)
    }

    /// The store's URL for the role that may create it.
    pub(crate) fn owner(&self) -> World {
        World::on(self.url(OWNER))
    }

    /// Runs SQL in which `SCHEMA` means our schema, and returns the result.
    pub(crate) fn sql(&self, text: &str) -> String {
        let answer = self.server.superuser_sql(&text.replace("SCHEMA", &self.schema)).unwrap();
        answer.trim().to_owned()
    }
}

pub(crate) fn builder() -> PostgresBuilder {
    PostgresServer::builder().fast().option("max_connections", "200")
}

fn start(builder: &PostgresBuilder) -> PostgresServer {
    let server = builder.start().unwrap();
    for role in [OWNER, CLIENT, STRANGER] {
        server.create_role(role, "").unwrap();
    }
    server.superuser_sql(&format!("GRANT CREATE ON DATABASE app TO {OWNER}")).unwrap();
    server
}

/// With time for a busy machine.
fn url(server: &PostgresServer, role: &str, schema: &str) -> String {
    format!("{}?schema={schema}&call_limit_ms=10000", server.url(role, "app"))
}

impl Store for Servers {
    fn facts(&self) -> Facts {
        Facts {
            name: "postgres",
            program: "postgres",
            wrong_password: "password or pg_hba.conf is wrong",
            not_there: "refused",
            tells_end: true,
            is_fenced: true,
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
        &*self.server
    }

    fn password(&self) -> &str {
        self.server.password()
    }

    fn in_line(&self) -> String {
        self.sql("SELECT count(*) FROM SCHEMA.lock_waiter")
    }
}

pub(crate) fn tests() -> Vec<Trial> {
    common::tests::<Servers>(&[
        busy_rows::TESTS,
        connections::TESTS,
        init::TESTS,
        scripts::TESTS,
        secrets::TESTS,
    ])
}
