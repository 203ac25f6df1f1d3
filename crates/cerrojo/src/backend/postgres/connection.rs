//! Connections to the server. Every call has a time limit.

pub(super) mod closing;
pub(super) mod handshake;
mod pooler;
pub(super) mod prepared;

use std::{
    future::{Future, poll_fn},
    pin::pin,
    task::Poll,
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio_postgres::{
    AsyncMessage, Client, Row, Socket, Statement,
    config::SslMode,
    error::SqlState,
    tls::MakeTlsConnect,
    types::{ToSql, Type},
};
use tokio_postgres_rustls::MakeRustlsConnect;

use self::prepared::CachedStatement;
use super::{
    config::Config,
    error::{CallError, PgError, dial_error, is_tls_error, outcome},
    tls::Mode,
};
use crate::clock::{self, Instant};

/// How long the other servers have to answer once one is there.
pub(crate) const OTHERS_LIMIT: Duration = Duration::from_secs(1);

type Stream = <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream;

/// A parameter with its type: a statement need not be prepared for it.
pub(crate) type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

/// One connection. It has no task: it makes progress only while one of its methods is awaited.
pub(crate) struct Connection {
    client: Client,
    driver: tokio_postgres::Connection<Socket, Stream>,
    inbox: Inbox,
    tls: MakeRustlsConnect,
    /// Of the server's WAL; 0 for a standby.
    pub(crate) timeline: i64,
    /// Not through a pooler.
    is_direct: bool,
    /// The server has said that it ends the connection, and works on nothing of it.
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
            matches!(&message, AsyncMessage::Notice(notice) if outcome::is_unconfirmed(notice));
        (self.handler)(message);
    }
}

/// Handles the server's asynchronous messages.
pub(crate) type MessageHandler = Box<dyn FnMut(AsyncMessage) + Send>;

impl Connection {
    /// Connects within the time limit. Among several writable servers it takes the one with the newest timeline: the
    /// others are old primaries. After the first success, the rest have `others` to answer.
    pub(crate) async fn dial(config: &Config, others: Duration) -> Result<Self, PgError> {
        let tls = config.tls.connector()?;
        let (servers, limit) = (config.servers()?, config.dial_limit());
        let dials = servers.iter().map(|server| Self::connect(server, config.tls.mode, &tls));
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

    async fn connect(
        server: &tokio_postgres::Config,
        mode: Mode,
        tls: &MakeRustlsConnect,
    ) -> Result<Self, PgError> {
        let (client, driver) =
            connect_by(server, mode, tls).await.map_err(|error| dial_error(server, error))?;
        let inbox = Inbox { handler: Box::new(|_| {}), is_unconfirmed: false };
        let tls = tls.clone();
        let mut connection =
            Self { client, driver, inbox, tls, timeline: 0, is_direct: false, is_over: false };
        // The caller sets the time limit.
        let server_state = connection.drive(Instant::from_nanos(u64::MAX), timeline).await?;
        (connection.timeline, connection.is_direct) = server_state;
        Ok(connection)
    }

    /// Runs `work` until `end`. After an error of the connection itself, the connection is unusable.
    pub(crate) async fn drive<'a, T, F>(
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

    /// Rows, in one round trip and without a named statement.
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

    /// The same for a frequent statement. It is prepared, except behind a pooler, which may switch connections.
    pub(crate) async fn repeat(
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

    /// In one round trip, so that it takes no longer than the query alone.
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

    /// Several statements without answers.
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
    pub(crate) async fn closed(self) -> PgError {
        let Self { client, mut driver, mut inbox, is_over, .. } = self;
        if is_over {
            return PgError::Closed;
        }
        drop(client);
        poll_fn(|cx| poll_connection(&mut driver, cx, &mut inbox)).await
    }

    /// Sends a cancel request for the running statement, except through a pooler.
    pub(crate) fn cancel(&self) -> impl Future<Output = ()> + Send + use<> {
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
    one: Result<Connection, PgError>,
    other: Result<Connection, PgError>,
) -> Result<Connection, PgError> {
    match (one, other) {
        (Ok(one), Ok(other)) if one.timeline < other.timeline => Ok(other),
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

/// The server's WAL timeline (0 for a standby), and whether the connection is direct, without a pooler.
async fn timeline(client: &Client) -> Result<(i64, bool), PgError> {
    let statement = include_str!("sql/timeline.sql");
    // A pooler connects only then.
    let rows = client.query_typed(statement, &[] as &[(_, Type)]).await.map_err(PgError::Dial)?;
    let row = rows.first().ok_or_else(|| CallError::Answer("no timeline".to_owned()))?;
    let process = row.try_get("process").map_err(PgError::Call)?;
    let is_direct = pooler::is_key_of(process, &client.cancel_token()).await;
    Ok((row.try_get("timeline").map_err(PgError::Call)?, is_direct))
}
