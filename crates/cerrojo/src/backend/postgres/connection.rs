//! One connection: choosing the server, identifying the store, running statements within a time limit, and closing.

use std::{
    future::{Future, poll_fn},
    pin::pin,
    task::Poll,
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::task::JoinHandle;
use tokio_postgres::{
    AsyncMessage, Client, Row, Socket, Statement,
    config::SslMode,
    error::SqlState,
    tls::MakeTlsConnect,
    types::{ToSql, Type},
};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{
    config::Config,
    error::{CallError, PgError, dial_error, is_tls_error, is_unconfirmed},
    pooler,
    tls::Mode,
};
use crate::{
    StoreId,
    clock::{self, Instant},
    net::late_requests::ServerClock,
    runtime::process::spawn_confined,
    values::sql::Names,
};

/// How long the other servers have to answer once one is there.
pub(crate) const OTHERS_LIMIT: Duration = Duration::from_secs(1);

const TIMELINE: &str = include_str!("sql/timeline.sql");
const GREET: &str = include_str!("sql/greet.sql");

/// A connection, and its server's answer to the greeting with the time of its arrival.
type Greeted = (Connection, Result<(Row, Instant), PgError>);

type Stream = <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream;

/// A parameter with its type: a statement need not be prepared for it.
pub(crate) type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

/// One connection. It has no task: it makes progress only while one of its methods is awaited.
pub(crate) struct Connection {
    client: Client,
    driver: tokio_postgres::Connection<Socket, Stream>,
    inbox: Inbox,
    tls: MakeRustlsConnect,
    /// The server's WAL timeline; 0 for a standby.
    pub(crate) timeline: i64,
    /// Whether the connection leads to the server itself, not to a pooler.
    is_direct: bool,
    /// Whether the server has announced the end of the connection, so that no request of it is still running.
    is_over: bool,
}

/// Receives the server's notices and notifications.
struct Inbox {
    handler: MessageHandler,
    /// Whether a commit of the last call may be on no standby.
    is_unconfirmed: bool,
}

impl Inbox {
    fn receive(&mut self, message: AsyncMessage) {
        self.is_unconfirmed |=
            matches!(&message, AsyncMessage::Notice(notice) if is_unconfirmed(notice));
        (self.handler)(message);
    }
}

/// Handles the server's asynchronous messages.
pub(crate) type MessageHandler = Box<dyn FnMut(AsyncMessage) + Send>;

impl Connection {
    /// Connects, and identifies the lock store.
    pub(crate) async fn dial_store(
        config: &Config,
        others: Duration,
    ) -> Result<(Self, StoreInfo), PgError> {
        let greeting = |limit: &str| {
            let query = format!(
                "SELECT * FROM (SELECT {limit} * FROM ({TIMELINE}) t) s LEFT JOIN ({GREET}) g ON true"
            );
            config.names.fill_in(&query)
        };
        // A server whose tables are locked must still tell its timeline in time, or an old primary would be chosen.
        let hasty = greeting("pg_catalog.set_config('lock_timeout', '50', true),");
        let (mut connection, mut greeted) = Self::newest(config, others, &hasty).await?;
        let start = Instant::now();
        if matches!(&greeted, Err(PgError::Dial(error)) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE))
        {
            let row = connection.greet(&greeting(""), start + config.dial_limit()).await;
            greeted = row.map(|row| (row, Instant::now()));
        }
        match greeted.and_then(|(row, read_at)| identify(&row, read_at, &config.names)) {
            Ok(info) => Ok((connection, info)),
            Err(error) => {
                close(connection, start).await;
                Err(error)
            }
        }
    }

    /// Connects to the server, whether it has a lock store or not.
    pub(crate) async fn dial(config: &Config, others: Duration) -> Result<Self, PgError> {
        Ok(Self::newest(config, others, TIMELINE).await?.0)
    }

    /// Connects within the time limit. Among several writable servers it takes the one with the newest timeline: the
    /// others are old primaries. After the first success, the rest have `others` to answer.
    async fn newest(config: &Config, others: Duration, greeting: &str) -> Result<Greeted, PgError> {
        let tls = config.tls.connector()?;
        let (servers, limit) = (config.servers()?, config.dial_limit());
        let dials =
            servers.iter().map(|server| Self::connect(server, config.tls.mode, &tls, greeting));
        let mut dials: FuturesUnordered<_> = dials.collect();
        let mut newest = Err(PgError::from(CallError::DialTooSlow(limit)));
        let mut end = Instant::now() + limit;
        while let Ok(Some(dialed)) = clock::until(end, dials.next()).await {
            if dialed.is_ok() {
                end = end.min(Instant::now() + others);
            }
            newest = newer(newest, dialed);
        }
        newest
    }

    /// `greeting` is a query that has the columns of [`TIMELINE`].
    async fn connect(
        server: &tokio_postgres::Config,
        mode: Mode,
        tls: &MakeRustlsConnect,
        greeting: &str,
    ) -> Result<Greeted, PgError> {
        let (client, driver) =
            connect_by(server, mode, tls).await.map_err(|error| dial_error(server, error))?;
        let inbox = Inbox { handler: Box::new(|_| {}), is_unconfirmed: false };
        let tls = tls.clone();
        let mut connection =
            Self { client, driver, inbox, tls, timeline: 0, is_direct: false, is_over: false };
        // The caller sets the time limit.
        let never = Instant::from_nanos(u64::MAX);
        let greeted = match connection.greet(greeting, never).await {
            // A server that refuses the greeting may still be the newest. An old primary must not be used in its place.
            Err(PgError::Dial(error)) if error.as_db_error().is_some() && !connection.is_over => {
                connection.greet(TIMELINE, never).await?;
                Err(PgError::Dial(error))
            }
            greeted => Ok((greeted?, Instant::now())),
        };
        Ok((connection, greeted))
    }

    /// Learns the server's timeline, and whether a pooler stands before it.
    async fn greet(&mut self, greeting: &str, end: Instant) -> Result<Row, PgError> {
        // A pooler connects to the server only at the first query, so an error counts as a failure to connect.
        let greeted = self.drive(end, |client| async move {
            client.query_typed(greeting, &[]).await.map_err(PgError::Dial)
        });
        let row =
            greeted.await?.pop().ok_or_else(|| CallError::Answer("no timeline".to_owned()))?;
        let process = row.try_get("process").map_err(PgError::Call)?;
        self.timeline = row.try_get("timeline").map_err(PgError::Call)?;
        self.is_direct = pooler::is_key_of(process, &self.client.cancel_token()).await;
        Ok(row)
    }

    /// Runs `work` until `end`. After an error of the connection itself, the connection is unusable.
    async fn drive<'a, T, F>(
        &'a mut self,
        end: Instant,
        work: impl FnOnce(&'a Client) -> F,
    ) -> Result<T, PgError>
    where
        F: Future<Output = Result<T, PgError>>,
    {
        let start = Instant::now();
        self.inbox.is_unconfirmed = false;
        let mut work = pin!(work(&self.client));
        let both = poll_fn(|cx| {
            // First read, then poll the work, then write.
            let cut = poll_connection(&mut self.driver, cx, &mut self.inbox);
            if let Poll::Ready(answer) = work.as_mut().poll(cx) {
                return Poll::Ready(answer);
            }
            if let Poll::Ready(error) = cut {
                return Poll::Ready(Err(error));
            }
            match poll_connection(&mut self.driver, cx, &mut self.inbox) {
                Poll::Ready(error) => match work.as_mut().poll(cx) {
                    Poll::Ready(answer) => Poll::Ready(answer),
                    Poll::Pending => Poll::Ready(Err(error)),
                },
                Poll::Pending => Poll::Pending,
            }
        });
        let answer = clock::until(end, both).await;
        let answer = answer.unwrap_or(Err(CallError::NoAnswer(end.since(start)).into()));
        self.is_over |= answer.as_ref().is_err_and(PgError::is_end);
        let answer = answer?;
        if self.inbox.is_unconfirmed { Err(PgError::Unconfirmed) } else { Ok(answer) }
    }

    /// Runs a query in one round trip, without a named statement.
    pub(crate) async fn query(
        &mut self,
        end: Instant,
        statement: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<Vec<Row>, PgError> {
        self.drive(end, |client| async move {
            client.query_typed(statement, parameters).await.map_err(PgError::Call)
        })
        .await
    }

    /// Runs a frequent query. It is prepared at its fourth use, except behind a pooler, which may switch connections.
    pub(crate) async fn query_cached(
        &mut self,
        end: Instant,
        cached: &mut CachedStatement,
        parameters: &[Parameter<'_>],
    ) -> Result<Vec<Row>, PgError> {
        let Some(prepared) = &cached.prepared else {
            if !(self.is_direct && cached.is_worth_preparing()) {
                return self.query(end, &cached.text, parameters).await;
            }
            let (rows, prepared) = self.query_and_prepare(end, &cached.text, parameters).await?;
            cached.prepared = prepared;
            return Ok(rows);
        };
        let values: Vec<_> = parameters.iter().map(|(value, _)| *value).collect();
        self.drive(end, |client| async move {
            client.query(prepared, &values).await.map_err(PgError::Call)
        })
        .await
    }

    /// Runs a query and prepares it in one round trip, so that preparing costs no time.
    async fn query_and_prepare(
        &mut self,
        end: Instant,
        statement: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<(Vec<Row>, Option<Statement>), PgError> {
        let types: Vec<_> = parameters.iter().map(|(_, kind)| kind.clone()).collect();
        self.drive(end, |client| async move {
            let (rows, prepared) = tokio::join!(
                client.query_typed(statement, parameters),
                client.prepare_typed(statement, &types)
            );
            Ok((rows.map_err(PgError::Call)?, prepared.ok()))
        })
        .await
    }

    /// Runs several statements that return no rows.
    pub(crate) async fn run(&mut self, end: Instant, statements: &str) -> Result<(), PgError> {
        self.drive(end, |client| async move {
            client.batch_execute(statements).await.map_err(PgError::Call)
        })
        .await
    }

    pub(crate) fn set_handler(&mut self, handler: MessageHandler) {
        self.inbox.handler = handler;
    }

    /// Receives messages until the connection breaks. Cancel safe.
    pub(crate) async fn receive(&mut self) -> PgError {
        poll_fn(|cx| poll_connection(&mut self.driver, cx, &mut self.inbox)).await
    }

    /// Closes cleanly once all requests are answered. Returns how the connection ended.
    async fn closed(self) -> PgError {
        let Self { client, mut driver, mut inbox, is_over, .. } = self;
        if is_over {
            return PgError::Closed;
        }
        drop(client);
        poll_fn(|cx| poll_connection(&mut driver, cx, &mut inbox)).await
    }

    /// Sends a cancel request for the running statement, except through a pooler.
    fn cancel(&self) -> impl Future<Output = ()> + Send + use<> {
        let (token, tls) = (self.client.cancel_token(), self.tls.clone());
        let is_direct = self.is_direct;
        async move {
            if is_direct && let Err(error) = token.cancel_query(tls).await {
                tell!(debug, %error, "a request could not be cancelled");
            }
        }
    }
}

/// As libpq does: `allow` goes over to TLS where the server lets nobody in without, and `prefer` does without where TLS fails.
async fn connect_by(
    server: &tokio_postgres::Config,
    mode: Mode,
    tls: &MakeRustlsConnect,
) -> Result<(Client, tokio_postgres::Connection<Socket, Stream>), tokio_postgres::Error> {
    let first = match server.connect(tls.clone()).await {
        Err(error) => error,
        connected => return connected,
    };
    let other = match (mode, server.get_ssl_mode()) {
        (Mode::Allow, _) if is_shut_out(&first) => SslMode::Require,
        (Mode::Prefer, SslMode::Prefer) if is_shut_out(&first) || is_tls_error(&first) => {
            SslMode::Disable
        }
        _ => return Err(first),
    };
    tell!(debug, error = %first, "connecting again, with TLS switched on or off");
    match server.clone().ssl_mode(other).connect(tls.clone()).await {
        // The fallback was refused too, so the first error is more useful.
        Err(second) if is_shut_out(&second) || is_tls_error(&second) => Err(first),
        connected => connected,
    }
}

/// The newer of two connections, or the later of two failures.
fn newer(
    one: Result<Greeted, PgError>,
    other: Result<Greeted, PgError>,
) -> Result<Greeted, PgError> {
    match (one, other) {
        (Ok(one), Ok(other)) if one.0.timeline < other.0.timeline => Ok(other),
        (Ok(one), _) => Ok(one),
        (Err(_), other) => other,
    }
}

/// Ready when the connection is cut.
fn poll_connection(
    driver: &mut tokio_postgres::Connection<Socket, Stream>,
    cx: &mut std::task::Context<'_>,
    inbox: &mut Inbox,
) -> Poll<PgError> {
    loop {
        match driver.poll_message(cx) {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Some(Ok(message))) => inbox.receive(message),
            Poll::Ready(Some(Err(error))) => return Poll::Ready(PgError::Call(error)),
            Poll::Ready(None) => return Poll::Ready(PgError::Closed),
        }
    }
}

/// Whether pg_hba.conf refuses this kind of connection.
fn is_shut_out(error: &tokio_postgres::Error) -> bool {
    error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION)
}

/// The use at which a statement is prepared. A client that takes one lock would not gain from it.
const PREPARED_AT: u32 = 4;

/// A statement's text, and its prepared form.
pub(crate) struct CachedStatement {
    text: String,
    prepared: Option<Statement>,
    asked: u32,
}

impl CachedStatement {
    pub(crate) fn new(text: String) -> Self {
        Self { text, prepared: None, asked: 0 }
    }

    /// Counts a use, and returns whether the statement should be prepared now.
    fn is_worth_preparing(&mut self) -> bool {
        self.asked = self.asked.saturating_add(1);
        self.prepared.is_none() && self.asked >= PREPARED_AT
    }
}

/// The schema version. It stays 1, because 0.1.0 (9c80fe4) clients refuse any other. A client finds newer functions in the catalog.
pub(crate) const VERSION: i32 = 1;

/// The result of the handshake.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoreInfo {
    pub(crate) store: StoreId,
    /// The table's OID, which each acquire names.
    pub(crate) table: i64,
    pub(crate) clock: ServerClock,
    /// Whether the store reports the ends of leases, and takes requests that name them. The first release does not.
    pub(crate) reports_ends: bool,
    /// Whether the store reports which transactions hold a row. Earlier versions do not.
    pub(crate) names_blockers: bool,
    /// Whether the store has readers and permits. Earlier versions do not.
    pub(crate) has_shares: bool,
    /// Whether the store has the functions for a call that is alone, and `lock_reserve`. Earlier versions do not.
    pub(crate) has_single_calls: bool,
}

/// Refuses a missing store, one of another version or cluster, a standby, and an encoding that would fold names.
fn identify(row: &Row, read_at: Instant, names: &Names) -> Result<StoreInfo, PgError> {
    let version: Option<i32> = row.try_get("version").map_err(PgError::Call)?;
    let version = version.ok_or_else(|| PgError::NoStore(names.shown()))?;
    let store: &str = row.try_get("store_id").map_err(PgError::Call)?;
    let is_moved: bool = row.try_get("is_moved").map_err(PgError::Call)?;
    let is_standby: bool = row.try_get("is_standby").map_err(PgError::Call)?;
    let encoding: &str = row.try_get("encoding").map_err(PgError::Call)?;
    if version != VERSION {
        return Err(PgError::Version(version));
    }
    if is_moved {
        return Err(PgError::Moved);
    }
    if is_standby {
        return Err(PgError::Standby);
    }
    if encoding != "UTF8" {
        return Err(PgError::Encoding(encoding.to_owned()));
    }
    let store =
        store.replace('-', "").parse().map_err(|_| CallError::Answer("invalid store id".into()))?;
    let micros = row.try_get("clock_us").map_err(PgError::Call)?;
    let table = row.try_get("table_oid").map_err(PgError::Call)?;
    let reports_ends = row.try_get("tells_ends").map_err(PgError::Call)?;
    let names_blockers = row.try_get("names_blockers").map_err(PgError::Call)?;
    let has_shares = row.try_get("has_shares").map_err(PgError::Call)?;
    let has_single_calls = row.try_get("has_single_calls").map_err(PgError::Call)?;
    let clock = ServerClock { read_at, micros };
    Ok(StoreInfo {
        store,
        table,
        clock,
        reports_ends,
        names_blockers,
        has_shares,
        has_single_calls,
    })
}

/// The least age of a request that is cancelled. Cancelling a wait for a standby commits locally, and notifies the next
/// holder of a hand-over. After half of its 2 s a hand-over is renewed before use, and that renewal waits for a standby
/// again.
const CANCEL_AFTER: Duration = Duration::from_millis(1_500);
/// The time limit for cancelling. After that the server is unreachable or stalled.
const CANCEL_LIMIT: Duration = Duration::from_secs(1);

/// The task that closes a worker's previous connection. There is one at most.
#[derive(Default)]
pub(crate) struct Closing(Option<JoinHandle<()>>);

impl Closing {
    /// Waits for the previous task, then closes this connection. Its last request was sent at `asked`.
    pub(crate) async fn with(
        &mut self,
        connection: Connection,
        asked: Instant,
        in_flight: TaskTrackerToken,
    ) {
        if let Some(earlier) = self.0.take() {
            drop(earlier.await);
        }
        self.0 = Some(spawn_confined(async move {
            close(connection, asked).await;
            drop(in_flight);
        }));
    }
}

/// Closes the connection once its request is answered or cancelled.
///
/// A server does not notice a dead client while it waits for a row, for NOTIFY's lock or for a standby. Without the cancellation,
/// its process would keep a connection slot.
pub(crate) async fn close(connection: Connection, asked: Instant) {
    let cancel = connection.cancel();
    let mut closed = pin!(connection.closed());
    let end = asked + CANCEL_AFTER;
    let cancelled = async {
        match clock::until(end, &mut closed).await {
            Ok(why) if is_answered(&why) => {}
            // The network may be broken while the server still waits.
            Ok(_) => {
                clock::sleep_until(end).await;
                cancel.await;
            }
            Err(_) => {
                cancel.await;
                closed.await;
            }
        }
    };
    let _ = clock::until(end.max(Instant::now()) + CANCEL_LIMIT, cancelled).await;
}

/// Whether the request has ended at the server: it closed the connection cleanly, or with an error of its own.
fn is_answered(why: &PgError) -> bool {
    match why {
        PgError::Closed => true,
        PgError::Call(error) => error.as_db_error().is_some(),
        _ => false,
    }
}
