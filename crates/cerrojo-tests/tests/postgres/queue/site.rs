//! The environment of the tests: a server, in it a table for each of them, looks at what is there, and waiters.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use cerrojo::{
    Drift, ErrorKind, FencedGuard, FencingToken, Locker, Options, backend::postgres::Postgres,
};
use cerrojo_testbed::PostgresServer;
use cerrojo_tests::{Outcome, queue::QueueSite, ttl, until, waiter::NAME};
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::server::{
    Locks, OnServer, ROLE, client, connect, fresh_name, make_tables_in, until_statistics_are_new,
};

/// For a thousand requests at once on a busy machine.
pub(crate) const PATIENT: &str = "&call_limit_ms=20000";

/// The guard of this store.
pub(crate) type Held = FencedGuard;

/// What is rounded to µs, twice.
const ROUNDING: Duration = Duration::from_micros(2);

/// A table of locks, and a superuser's connection to observe it.
pub(crate) struct Site {
    pub(crate) server: Arc<PostgresServer>,
    pub(crate) database: String,
    /// The table's name, which is also the `application_name` of the test's stores.
    pub(crate) table: String,
    observer: Option<Client>,
    looks: AtomicI64,
}

impl OnServer for Site {
    async fn on(server: Arc<PostgresServer>) -> Outcome<Self> {
        Self::make(server, "app".to_owned()).await
    }
}

impl Site {
    /// Another site, in a database of its own, whose statistics count no other test.
    pub(crate) async fn apart(&self) -> Outcome<Self> {
        let database = fresh_name();
        self.look(&format!("CREATE DATABASE {database}")).await?;
        Self::make(Arc::clone(&self.server), database).await
    }

    async fn make(server: Arc<PostgresServer>, database: String) -> Outcome<Self> {
        let table = fresh_name();
        make_tables_in(&server, &database, &table, ROLE)?;
        let mut site =
            Self { server, database, table, observer: None, looks: AtomicI64::default() };
        site.open_observer().await?;
        Ok(site)
    }

    pub(crate) async fn open_observer(&mut self) -> Outcome {
        self.observer = Some(client(&self.server.url("postgres", &self.database)).await?);
        Ok(())
    }

    /// How many queries the observing connection has sent.
    pub(crate) fn close_observer(&mut self) -> i64 {
        self.observer = None;
        self.looks.load(Ordering::Relaxed)
    }

    /// A connection of a user of the locks.
    pub(crate) async fn user(&self) -> Outcome<Client> {
        Ok(client(&self.server.url(ROLE, &self.database)).await?)
    }

    /// The first column of what a superuser sees; `LOCK` stands for what the names of tables and functions begin with.
    pub(crate) async fn look(&self, statement: &str) -> Outcome<Vec<String>> {
        let statement = statement.replace("LOCK", &format!("cerrojo.{}", self.table));
        self.looks.fetch_add(1, Ordering::Relaxed);
        let said = self.observer.as_ref().ok_or("no observer")?.simple_query(&statement).await?;
        let rows = said.iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(row.get(0).unwrap_or_default().to_owned()),
            _ => None,
        });
        Ok(rows.collect())
    }

    pub(crate) async fn number(&self, statement: &str) -> Outcome<i64> {
        match self.look(statement).await?.as_slice() {
            [number] => Ok(number.parse()?),
            other => Err(format!("{statement}: {other:?}").into()),
        }
    }

    /// How often a function of the store was called, by connections that have ended or told since.
    pub(crate) async fn calls(&self, function: &str) -> Outcome<i64> {
        self.number(&format!(
            "SELECT coalesce(sum(calls), 0)::bigint FROM pg_stat_user_functions \
             WHERE schemaname = 'cerrojo' AND funcname = '{}_{function}'",
            self.table
        ))
        .await
    }

    /// The calls of a function for batches, and of its twin for a request that is alone. If the twin calls the first, both count.
    pub(crate) async fn statements(&self, function: &str) -> Outcome<i64> {
        Ok(self.calls(function).await? + self.calls(&format!("{function}_one")).await?)
    }

    /// Waits until the connections of its stores have ended, and the statistics have all that they did.
    pub(crate) async fn until_counted(&self) -> Outcome {
        until("no connection", async || Ok(self.connections().await? == 0)).await?;
        until_statistics_are_new(async |query| self.number(query).await).await
    }

    /// Connections of its stores.
    pub(crate) async fn connections(&self) -> Outcome<i64> {
        self.number(&format!(
            "SELECT count(*) FROM pg_stat_activity WHERE application_name = '{}'",
            self.table
        ))
        .await
    }

    /// Ends the connections on which its waiters hear; how many.
    pub(crate) fn end_listeners(&self) -> Outcome<usize> {
        let listeners = format!("application_name = '{}' AND query LIKE 'LISTEN%'", self.table);
        Ok(self.server.terminate_backends(&listeners)?)
    }
}

pub(crate) async fn open(url: &str) -> cerrojo::Result<Locks> {
    Ok(locker(connect(url).await?))
}

/// Without an allowance for drift, so that validity is as long as it can be. Two on one store share its connections but not the queue that
/// each has of its own before the store's.
pub(crate) fn locker(store: Postgres) -> Locks {
    let mut options = Options::default();
    options.drift = Drift { rate_ppm: 0, fixed: Duration::ZERO };
    Locker::with_options(store, options)
}

/// Releases the lock. An unknown outcome is accepted, because the locker retries in the background.
pub(crate) async fn release(guard: FencedGuard) -> Outcome {
    match guard.release().await {
        Err(error) if error.kind() != ErrorKind::Indeterminate => Err(error.into()),
        _ => Ok(()),
    }
}

impl QueueSite for Site {
    type Token = FencingToken;
    type Backend = Postgres;

    fn token_of(guard: &Held) -> u64 {
        guard.token().get()
    }

    fn port(&self) -> u16 {
        self.server.port()
    }

    fn url_at(&self, port: u16, options: &str) -> String {
        let Self { server, database, table, .. } = self;
        let login = format!("{ROLE}:{}", server.password());
        format!(
            "postgres://{login}@127.0.0.1:{port}/{database}?sslmode=disable&table={table}&application_name={table}{options}"
        )
    }

    async fn locks(&self) -> Outcome<Locks> {
        Ok(open(&self.url("")).await?)
    }

    async fn locks_that_listen_at(&self, port: u16) -> Outcome<Locks> {
        Ok(open(&self.url(&format!("&listen=127.0.0.1:{port}"))).await?)
    }

    async fn owner(&self) -> Outcome<Option<String>> {
        let owner = "SELECT replace(owner::text, '-', '') FROM LOCK \
            WHERE name = 'a' AND owner IS NOT NULL AND expires_at > clock_timestamp()";
        Ok(self.look(owner).await?.pop())
    }

    async fn kept(&self) -> Outcome<Duration> {
        let kept = "SELECT (1000000 * extract(epoch FROM expires_at - clock_timestamp()))::bigint \
            FROM LOCK WHERE name = 'a' AND owner IS NOT NULL";
        let kept = u64::try_from(self.number(kept).await?).unwrap_or(0);
        Ok(Duration::from_micros(kept) + ROUNDING)
    }

    async fn waiting(&self) -> Outcome<i64> {
        self.number("SELECT count(*) FROM LOCK_waiter WHERE name = 'a'").await
    }

    async fn is_at_rest(&self) -> Outcome<bool> {
        let awake = "SELECT count(*) FROM LOCK_waiter \
            WHERE channel = '' OR wake_at - interval '2200 ms' < CASE WHEN place = (SELECT min(place) FROM LOCK_waiter) \
                THEN clock_timestamp() ELSE alive_until - interval '6 s' END";
        Ok(self.number(awake).await? == 0)
    }

    async fn free_by_hand(&self) -> Outcome {
        self.look("UPDATE LOCK SET owner = NULL WHERE name = 'a'").await.map(drop)
    }

    async fn hold_silently(&self, millis: u64) -> Outcome {
        let guard = self.locks().await?.acquire(NAME).ttl(ttl(millis)).await?;
        Ok(guard.detach().await?)
    }
}
