//! The environment of one test: a table of its own, and raw sessions that hold rows, call the store's functions and read its
//! tables.

use std::sync::Arc;

use cerrojo::{Locker, backend::postgres::Postgres};
use cerrojo_testbed::PostgresServer;
use cerrojo_tests::{LONG, Outcome, soon, until};
use tokio::task::JoinHandle;
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::server::{Locks, OnServer, ROLE, client, connect, fresh_name, make_tables};

/// A table, and the server that it is on.
pub(crate) struct Site {
    pub(crate) server: Arc<PostgresServer>,
    pub(crate) table: String,
}

impl OnServer for Site {
    async fn on(server: Arc<PostgresServer>) -> Outcome<Self> {
        let site = Self { server, table: fresh_name() };
        site.grant_to(ROLE)?;
        Ok(site)
    }
}

impl Site {
    pub(crate) fn url(&self) -> String {
        self.url_of(ROLE)
    }

    pub(crate) fn url_of(&self, role: &str) -> String {
        let (server, table) = (self.server.url(role, "app"), &self.table);
        // So that a test ends its own connections alone.
        format!("{server}?sslmode=disable&application_name={table}&table={table}")
    }

    /// One more role, which may do nothing yet.
    pub(crate) fn new_role(&self) -> Outcome<String> {
        let role = fresh_name();
        self.server.create_role(&role, "")?;
        Ok(role)
    }

    pub(crate) fn grant_to(&self, role: &str) -> Outcome {
        make_tables(&self.server, &self.table, role)
    }

    /// For the driver alone.
    pub(crate) fn driver_url(&self) -> String {
        format!("{}?application_name={}", self.server.url(ROLE, "app"), self.table)
    }

    pub(crate) async fn store(&self) -> Outcome<Postgres> {
        Ok(connect(&self.url()).await?)
    }

    /// A locker with connections of its own.
    pub(crate) async fn locks(&self) -> Outcome<Locks> {
        Ok(Locker::new(self.store().await?))
    }

    /// A connection of a superuser, without anything of ours.
    pub(crate) async fn session(&self) -> Outcome<Session> {
        Session::open(&self.server.url("postgres", "app"), &self.table).await
    }

    /// Waits until the library has asked this of the server, be it without success.
    pub(crate) async fn until_asked(&self, function: &str) -> Outcome {
        let session = self.session().await?;
        let look = format!(
            "SELECT count(*) FROM pg_stat_activity WHERE usename = '{ROLE}' AND query LIKE '%{}\\_{function}%'",
            self.table
        );
        until(function, async || Ok(session.number(&look).await? > 0)).await
    }

    /// A connection of the role that uses the locks.
    pub(crate) async fn client(&self) -> Outcome<Session> {
        Session::open(&self.server.url(ROLE, "app"), &self.table).await
    }
}

/// A connection, for one table: in its texts `"lock"` and whatever begins with `"lock_` are that table's.
#[derive(Clone)]
pub(crate) struct Session {
    client: Arc<Client>,
    table: String,
    pid: i32,
}

/// Nothing here waits for a row.
const PATIENCE_MS: &str = "0";

/// One of the owners of a test, who are known by small numbers.
pub(crate) type Owner = u32;

/// What is asked of one name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ask {
    pub(crate) name: &'static str,
    pub(crate) owner: Owner,
    pub(crate) ttl_ms: u32,
    /// Whether it takes a place in the queue.
    pub(crate) waits: bool,
}

/// A call that may be held up by somebody's transaction.
pub(crate) struct Call {
    pid: i32,
    answer: JoinHandle<Outcome<String>>,
}

impl Call {
    /// Waits until it has been answered, or waits for a lock in the server.
    pub(crate) async fn settle(&self, observer: &Session) -> Outcome {
        let look = format!(
            "SELECT count(*) FROM pg_stat_activity WHERE pid = {} AND wait_event_type = 'Lock'",
            self.pid
        );
        until("a call that is answered or held up", async || {
            Ok(self.answer.is_finished() || observer.ask(&look).await? == "1")
        })
        .await
    }

    pub(crate) async fn answer(self) -> Outcome<String> {
        soon("a call's answer", self.answer).await??
    }
}

impl Session {
    pub(crate) async fn open(url: &str, table: &str) -> Outcome<Self> {
        let client = Arc::new(client(url).await?);
        let mut session = Self { client, table: table.to_owned(), pid: 0 };
        session.pid = session.ask("SELECT pg_backend_pid()").await?.parse()?;
        Ok(session)
    }

    /// Runs statements; their rows, one a line, with `|` between columns.
    pub(crate) async fn ask(&self, text: &str) -> Outcome<String> {
        let text = text.replace("\"lock", &format!("\"{}", self.table));
        let said = soon(&text, self.client.simple_query(&text)).await?;
        let said = said.map_err(|error| match error.as_db_error() {
            Some(said) => format!("{}: {}", said.code().code(), said.message()),
            None => error.to_string(),
        })?;
        let rows = said.iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(row),
            _ => None,
        });
        let line = |row: &tokio_postgres::SimpleQueryRow| {
            let columns = (0..row.len()).map(|at| row.get(at).unwrap_or_default());
            columns.collect::<Vec<_>>().join("|")
        };
        Ok(rows.map(line).collect::<Vec<_>>().join("\n"))
    }

    /// Runs a query that returns one number.
    pub(crate) async fn number(&self, text: &str) -> Outcome<i64> {
        Ok(self.ask(text).await?.parse()?)
    }

    /// Runs statements in a task of their own.
    pub(crate) fn call(&self, text: &str) -> Call {
        let (session, text) = (self.clone(), text.to_owned());
        let pid = self.pid;
        Call { pid, answer: tokio::spawn(async move { session.ask(&text).await }) }
    }

    /// What the store answers, asked again while it says that the row is somebody's.
    pub(crate) async fn until_not_busy(&self, text: &str) -> Outcome<String> {
        let end = cerrojo::Instant::now() + LONG;
        loop {
            match self.ask(text).await? {
                answer if answer == "busy" && cerrojo::Instant::now() < end => {}
                answer => return Ok(answer),
            }
        }
    }

    /// The holder of a name: the owner's number, nothing where nobody has it.
    pub(crate) async fn owner(&self, name: &str) -> Outcome<Option<Owner>> {
        let look = format!(
            "SELECT right(owner::text, 12) FROM \"cerrojo\".\"lock\"
             WHERE name = '{name}' AND expires_at > clock_timestamp()"
        );
        match self.ask(&look).await? {
            none if none.is_empty() => Ok(None),
            digits => Ok(Some(digits.parse()?)),
        }
    }

    /// The token of the latest grant.
    pub(crate) async fn token(&self, name: &str) -> Outcome<i64> {
        self.number(&format!("SELECT token FROM \"cerrojo\".\"lock\" WHERE name = '{name}'")).await
    }

    /// How many stand in the queue.
    pub(crate) async fn waiting(&self, name: &str) -> Outcome<i64> {
        let look = "SELECT count(*) FROM \"cerrojo\".\"lock_waiter\" WHERE name =";
        self.number(&format!("{look} '{name}'")).await
    }
}

/// One line for each: the outcome, in the order of the requests. As in the library, a request that is alone has its own function.
pub(crate) fn acquire(asks: &[Ask]) -> String {
    Form::of(asks).acquire(asks)
}

pub(crate) fn renew(asks: &[Ask]) -> String {
    Form::of(asks).renew(asks)
}

pub(crate) fn release(asks: &[Ask]) -> String {
    Form::of(asks).release(asks)
}

/// As for an owner that several processes share: it names an end that no lease has, so only its place in the queue goes.
pub(crate) fn leave(asks: &[Ask]) -> String {
    Form::of(asks).give_back(asks, "0")
}

/// How requests are sent. Clients of earlier releases always send a batch.
#[derive(Clone, Copy)]
pub(crate) enum Form {
    Single,
    Batch,
}

impl Form {
    fn of(asks: &[Ask]) -> Self {
        if asks.len() == 1 { Self::Single } else { Self::Batch }
    }

    pub(crate) fn acquire(self, asks: &[Ask]) -> String {
        let channel = |ask: &Ask| if ask.waits { "''" } else { "NULL" };
        let columns = [
            self.column(asks, "bigint", |ask| ask.ttl_ms.to_string()),
            self.column(asks, "text", |_| "''".to_owned()),
            self.column(asks, "text", |ask| channel(ask).to_owned()),
            self.column(asks, "bigint", |_| "1".to_owned()),
            "'\"cerrojo\".\"lock\"'::regclass::oid::bigint".to_owned(),
            i64::MAX.to_string(),
        ];
        self.outcomes("acquire", asks, &columns)
    }

    pub(crate) fn renew(self, asks: &[Ask]) -> String {
        self.outcomes("renew", asks, &[self.column(asks, "bigint", |ask| ask.ttl_ms.to_string())])
    }

    pub(crate) fn release(self, asks: &[Ask]) -> String {
        match self {
            Self::Single => self.give_back(asks, "NULL"),
            Self::Batch => self.outcomes("release", asks, &[]),
        }
    }

    fn give_back(self, asks: &[Ask], ends: &str) -> String {
        self.outcomes("give_back", asks, &[self.column(asks, "bigint", |_| ends.to_owned())])
    }

    fn column(self, asks: &[Ask], kind: &str, value: impl Fn(&Ask) -> String) -> String {
        let values = asks.iter().map(value).collect::<Vec<_>>().join(", ");
        match self {
            Self::Single => values,
            Self::Batch => format!("ARRAY[{values}]::{kind}[]"),
        }
    }

    /// `others` are the arguments between the owners and the patience.
    fn outcomes(self, function: &str, asks: &[Ask], others: &[String]) -> String {
        let names = self.column(asks, "text", |ask| format!("'{}'", ask.name));
        let owners = self.column(asks, "uuid", |ask| uuid(ask.owner));
        let arguments = [&[names, owners], others, &[PATIENCE_MS.to_owned()]].concat().join(", ");
        match self {
            Self::Single => {
                format!(
                    "SELECT split_part(\"cerrojo\".\"lock_{function}_one\"({arguments}), ' ', 1)"
                )
            }
            Self::Batch => format!(
                "SELECT r.outcome FROM \"cerrojo\".\"lock_{function}\"({arguments}) a,
                 unnest(a.requests, a.outcomes) AS r (request, outcome) ORDER BY r.request"
            ),
        }
    }
}

pub(crate) fn break_now(name: &str) -> String {
    format!("SELECT outcome FROM \"cerrojo\".\"lock_break\"('{name}', true)")
}

/// Also of rows that have just become free.
pub(crate) fn prune() -> String {
    "SELECT removed FROM \"cerrojo\".\"lock_prune\"('', 1000, 0)".to_owned()
}

/// A transaction that takes the name's row, as a guarded one does.
pub(crate) fn key_share(name: &str) -> String {
    format!("BEGIN; SELECT FROM \"cerrojo\".\"lock\" WHERE name = '{name}' FOR KEY SHARE")
}

pub(crate) fn uuid(owner: Owner) -> String {
    format!("'00000000-0000-0000-0000-{owner:012}'")
}
