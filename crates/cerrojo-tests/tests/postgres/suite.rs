//! The set-ups of PostgreSQL: one server each, started when the first test wants it, with a table and a proxy for each test.

use std::sync::Arc;

use cerrojo::{
    OwnerId, Result,
    backend::postgres::Postgres,
    conformance::{Capabilities, Capability, Harness},
};
use cerrojo_testbed::{Certificates, PgBouncer, PostgresServer, Proxy, Shared};
use cerrojo_tests::suite::{Namespace, Suite, broken};

use crate::server::make_tables_in;

/// The role that uses the locks: it has no rights but those that `init` gives it.
const ROLE: &str = "client";

/// How the server is reached.
#[derive(Clone, Copy, Debug)]
enum SetUp {
    Plain,
    /// In transaction mode: nothing is heard there.
    PgBouncer,
    /// With certificates on both sides.
    Tls,
}

/// The running servers of a set-up.
enum Servers {
    Plain(PostgresServer),
    PgBouncer(PostgresServer, PgBouncer),
    Tls(PostgresServer, Certificates),
}

#[derive(Clone)]
struct PostgresHarness {
    set_up: SetUp,
    /// Stopped with the last test.
    servers: Arc<Shared<Servers>>,
}

pub(crate) fn set_ups() -> Suite {
    let on = |set_up| PostgresHarness { set_up, servers: Arc::default() };
    Suite::new(&on(SetUp::Plain), &["postgres"])
        .variant(&on(SetUp::Tls))
        .further_variants_need("pgbouncer")
        .variant(&on(SetUp::PgBouncer))
}

impl Servers {
    fn start(set_up: SetUp) -> std::io::Result<Self> {
        let builder = PostgresServer::builder().fast().option("max_connections", "400");
        let with_role = |server: PostgresServer| {
            server.create_role(ROLE, "")?;
            Ok::<_, std::io::Error>(server)
        };
        Ok(match set_up {
            SetUp::Plain => Self::Plain(with_role(builder.start()?)?),
            SetUp::PgBouncer => {
                let server = with_role(builder.start()?)?;
                let bouncer = PgBouncer::builder(&server).user(ROLE).pool_size(8);
                // Each test creates its own functions. A session that has served a hundred tests then stalls for seconds.
                Self::PgBouncer(server, bouncer.option("server_lifetime", "10").start()?)
            }
            SetUp::Tls => {
                let certificates = Certificates::new()?;
                let server = builder.mutual_tls(&certificates).start()?;
                Self::Tls(with_role(server)?, certificates)
            }
        })
    }

    fn server(&self) -> &PostgresServer {
        match self {
            Self::Plain(server) | Self::PgBouncer(server, _) | Self::Tls(server, _) => server,
        }
    }

    fn proxy(&self) -> std::io::Result<Proxy> {
        match self {
            Self::PgBouncer(_, bouncer) => Proxy::start(bouncer.port()),
            Self::Plain(server) | Self::Tls(server, _) => Proxy::start(server.port()),
        }
    }

    /// The URL of a table, by the role and through the proxy.
    fn url(&self, table: &str, proxy: &Proxy) -> String {
        let server = self.server();
        let at = format!("postgres://{ROLE}:{}@localhost:{}", server.password(), proxy.port());
        match self {
            Self::Plain(_) | Self::PgBouncer(..) => {
                format!("{at}/app?sslmode=disable&table={table}")
            }
            Self::Tls(_, certificates) => format!(
                "{at}/app?table={table}&sslmode=verify-full&sslrootcert={}&sslcert={}&sslkey={}",
                certificates.authority().display(),
                certificates.client().display(),
                certificates.client_key().display(),
            ),
        }
    }
}

/// The tables are made by the owner of the database, as an administrator would: by psql.
fn make(servers: &Servers, table: &str) -> Result<()> {
    make_tables_in(servers.server(), "app", table, ROLE).map_err(broken)
}

impl Harness for PostgresHarness {
    type Backend = Postgres;
    type Instance = Namespace<Self>;

    fn name(&self) -> String {
        match self.set_up {
            SetUp::Plain => "postgres",
            SetUp::PgBouncer => "postgres+pgbouncer",
            SetUp::Tls => "postgres+tls",
        }
        .to_owned()
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::none()
            .with(Capability::Fenced)
            .with(Capability::Fifo)
            .with(Capability::Processes)
            .with(Capability::ListsWaiters)
            .with(Capability::Explains)
            .with(Capability::Jobs)
            .with(Capability::Push)
            .with(Capability::PromisesStand)
            .with(Capability::OutlivesRuntime)
            .with(Capability::NamesHolder)
            .with(Capability::Sever)
            .with(Capability::Readers)
            .with(Capability::Permits)
            .with_descriptors_max(3)
    }

    async fn fresh(&self) -> Result<Namespace<Self>> {
        let servers = self.servers.get_or_start(|| Servers::start(self.set_up)).map_err(broken)?;
        let table = format!("t{}", &OwnerId::random().to_hex()[..16]);
        make(&servers, &table)?;
        let proxy = servers.proxy().map_err(broken)?;
        let url = servers.url(&table, &proxy);
        Ok(Namespace::new(self.clone(), url, vec![Arc::new(proxy)]))
    }

    async fn open(&self, url: &str) -> Result<Postgres> {
        Postgres::connect(url).await
    }
}
