//! A PostgreSQL server that the tests of a group share, and a place of its own there for each of them.

use std::{future::Future, io, sync::Arc};

use cerrojo::{Locker, OwnerId, backend::postgres::Postgres};
use cerrojo_testbed::{PostgresBuilder, PostgresServer};
use cerrojo_tests::{Outcome, connected, test_on, until};
use libtest_mimic::Trial;
use tokio_postgres::{Client, NoTls};

pub(crate) type Locks = Locker<Postgres>;

/// The role that uses what a test has: it has no rights but those that it was given.
pub(crate) const ROLE: &str = "client";

/// Asks nobody on this machine for a password: that would cost each of very many connections its time.
pub(crate) const TRUST: &str = "host all all 127.0.0.1/32 trust";

/// What a test has for itself on a server that others use too.
pub(crate) trait OnServer: Sized {
    /// The server of all tests that do not break theirs.
    fn builder() -> PostgresBuilder {
        fast()
    }

    /// Creates the test's site on this server.
    async fn on(server: Arc<PostgresServer>) -> Outcome<Self>;

    /// Creates the test's site on a server of its own.
    async fn alone() -> Outcome<Self> {
        Self::on(Arc::new(start(&Self::builder())?)).await
    }
}

/// The server of all tests, from the first that wants it to the last.
#[derive(Default)]
pub(crate) struct Shared(Arc<cerrojo_testbed::Shared<PostgresServer>>);

impl Shared {
    /// A test with a place of its own, in a runtime of its own.
    pub(crate) fn test<S, W>(
        &self,
        name: &str,
        proof: impl FnOnce(S) -> W + Send + 'static,
    ) -> Trial
    where
        S: OnServer,
        W: Future<Output = Outcome>,
    {
        let start = || start(&S::builder());
        test_on(&self.0, name, start, async move |server| proof(S::on(server).await?).await)
    }
}

/// Takes many connections, and counts the calls of functions.
pub(crate) fn fast() -> PostgresBuilder {
    let builder = PostgresServer::builder().fast().hba(TRUST);
    builder.option("max_connections", "400").option("track_functions", "all")
}

/// A server that knows [`ROLE`].
pub(crate) fn start(builder: &PostgresBuilder) -> io::Result<PostgresServer> {
    let server = builder.start()?;
    server.create_role(ROLE, "")?;
    Ok(server)
}

/// For a table, a role or a database.
pub(crate) fn fresh_name() -> String {
    format!("t{}", &OwnerId::random().to_hex()[..16])
}

/// Makes a table of locks that this role may use, as an administrator would: by psql.
pub(crate) fn make_tables(server: &PostgresServer, table: &str, role: &str) -> Outcome {
    Ok(make_tables_in(server, "app", table, role)?)
}

/// `init` waits only 5 s for the others in its database. On a busy machine the set-ups of all tests need longer, so they queue before it.
pub(crate) fn make_tables_in(
    server: &PostgresServer,
    database: &str,
    table: &str,
    role: &str,
) -> io::Result<()> {
    let builder = Postgres::builder("postgres://ignored").table(table).grant_to(role);
    let init = builder.init_sql().map_err(io::Error::other)?;
    let queue = "SELECT pg_advisory_lock(hashtextextended('set-ups', 0))";
    server.superuser_sql(&format!("\\connect {database}\n{queue};\n{init}")).map(drop)
}

/// Makes a table with one balance beside the locks, 0 at first.
pub(crate) fn make_account(server: &PostgresServer, account: &str) -> Outcome {
    server.superuser_sql(&format!(
        "CREATE TABLE {account} (balance bigint NOT NULL);
         INSERT INTO {account} VALUES (0);
         GRANT SELECT, UPDATE ON {account} TO {ROLE}"
    ))?;
    Ok(())
}

/// A store with connections of its own.
pub(crate) async fn connect(url: &str) -> cerrojo::Result<Postgres> {
    connected(|| Postgres::connect(url)).await
}

/// A connection of the user's.
pub(crate) async fn client(url: &str) -> Result<Client, tokio_postgres::Error> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    // It ends with the client, and its errors are those of the client's calls.
    tokio::spawn(connection);
    Ok(client)
}

/// Once this returns, each commit waits for a standby that is away.
pub(crate) async fn lose_standby(server: &PostgresServer) -> Outcome {
    server.superuser_sql("ALTER SYSTEM SET synchronous_standby_names = 'away'")?;
    server.superuser_sql("SELECT pg_reload_conf()")?;
    until("a commit that waits", async || {
        let client = client(&server.url("postgres", "app")).await?;
        let write = "SELECT pg_logical_emit_message(true, 'probe', '')";
        drop(tokio::spawn(async move { client.batch_execute(write).await }));
        let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
        Ok(server.superuser_sql(waiting)? != "0")
    })
    .await
}

/// Before PostgreSQL 15, a query may get statistics that are half a second old. Later versions have no such snapshot.
/// `number` runs a query in the database whose statistics are wanted.
pub(crate) async fn until_statistics_are_new(
    number: impl AsyncFn(&str) -> Outcome<i64>,
) -> Outcome {
    let micros = |time: &str| format!("(extract(epoch FROM {time}) * 1e6)::bigint");
    let now = number(&format!("SELECT {}", micros("clock_timestamp()"))).await?;
    let taken = micros("pg_stat_get_snapshot_timestamp()");
    let is_new = format!("SELECT coalesce({taken} > {now}, true)::int");
    until("new statistics", async || Ok(number(&is_new).await? == 1)).await
}
