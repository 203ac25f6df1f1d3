//! A connection to one server, with or without TLS.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, select_ok};
use redis::{
    Cmd, ErrorKind, RedisConnectionInfo, RedisResult, Value,
    io::tcp::socket2::{SockRef, TcpKeepalive},
};
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite},
    net::{TcpStream, lookup_host},
};
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

use super::{
    error::{RedisError, was_closed_by_peer},
    wire::{Listener, Reader, Wire, Writer},
};
use crate::{
    clock,
    net::{
        tls,
        url::{Address, Tls},
    },
    runtime::process::spawn_confined,
    system::drivers::{
        KEEPALIVE_RETRIES,
        redis::{connect_to_socket, limit_writes},
    },
};

/// How long to wait for the error message of a server that closes connections.
const REFUSAL_LIMIT: Duration = Duration::from_millis(300);

/// How many bytes of that message are read.
const REFUSAL_BYTES_MAX: u64 = 2_048;

/// Where a server is.
#[derive(Clone, Debug)]
pub(super) enum Location {
    Host(Address),
    Socket(PathBuf),
}

/// How all servers of a store are reached.
#[derive(Clone)]
pub(super) struct Connector {
    tls: Option<TlsConnector>,
    limit: Duration,
}

/// A connection to one server, which ends with its last clone.
#[derive(Clone)]
pub(super) struct Server {
    pub(super) wire: Arc<Wire>,
    _task: Arc<AbortOnDropHandle<()>>,
}

/// Whether the server has accepted the protocol, the login and the database of a new connection. If it has not, it still runs the
/// commands behind them, as the default user or in database 0. So until then only harmless commands may be sent.
pub(super) type Greeting = BoxFuture<'static, Result<(), RedisError>>;

impl Server {
    pub(super) fn ask(&self, command: &Cmd) -> impl Future<Output = RedisResult<Value>> + use<> {
        self.wire.ask(command)
    }

    /// Sends the command after ASKING, to a node that imports its slot. Nobody else may use this connection.
    pub(super) async fn ask_importing(&self, command: &Cmd) -> RedisResult<Value> {
        drop(self.ask(&redis::cmd("ASKING")));
        self.ask(command).await
    }
}

impl Connector {
    pub(super) fn new(tls: Option<&Tls>, limit: Duration) -> Result<Self, RedisError> {
        let connector = |it| tls::connector(it, tls::provider(), None, RedisError::Tls);
        Ok(Self { tls: tls.map(connector).transpose()?, limit })
    }

    /// The caller bounds the time it takes.
    pub(super) async fn connect(
        &self,
        to: &Location,
        settings: &RedisConnectionInfo,
    ) -> Result<Server, RedisError> {
        let (server, greeting) = self.open(to, settings, None).await?;
        greeting.await.map(|()| server)
    }

    /// Connects without waiting for the server's first answer, so that other commands can share its round trip.
    pub(super) async fn open(
        &self,
        to: &Location,
        settings: &RedisConnectionInfo,
        listener: Option<Listener>,
    ) -> Result<(Server, Greeting), RedisError> {
        let stream = self.stream(to).await.map_err(|error| RedisError::Dial(error.into()))?;
        let (wire, task) = Wire::new(stream, listener);
        let greeted = wire.ask(&hello(settings));
        let selected =
            (settings.db() != 0).then(|| wire.ask(redis::cmd("SELECT").arg(settings.db())));
        let task = Arc::new(AbortOnDropHandle::new(spawn_confined(task)));
        let (connector, to) = (self.clone(), to.clone());
        let greeting = async move {
            if let Err(error) = greeted.await {
                return Err(RedisError::Dial(connector.why_not_greeted(&to, error).await));
            }
            let Some(selected) = selected else { return Ok(()) };
            selected.await.map(drop).map_err(RedisError::Dial)
        };
        Ok((Server { wire, _task: task }, Box::pin(greeting)))
    }

    async fn why_not_greeted(&self, to: &Location, error: redis::RedisError) -> redis::RedisError {
        if was_closed_by_peer(&error) {
            return self.read_refusal(to).await.unwrap_or(error);
        }
        match error.detail() {
            Some(why) if why.starts_with("unknown command") => {
                (ErrorKind::RESP3NotSupported, "the server does not know HELLO").into()
            }
            _ => error,
        }
    }

    /// Reads why a server refuses connections, as with too many clients or in protected mode. A client that has already
    /// written may lose this message. A TLS server sends none.
    async fn read_refusal(&self, to: &Location) -> Option<redis::RedisError> {
        if self.tls.is_some() {
            return None;
        }
        let mut text = String::new();
        let listening = async {
            let (reader, _writer) = self.stream(to).await.ok()?;
            reader.take(REFUSAL_BYTES_MAX).read_to_string(&mut text).await.ok()
        };
        clock::within(REFUSAL_LIMIT, listening).await.ok()??;
        let (code, why) = text.strip_prefix('-')?.trim_end().split_once(' ')?;
        Some(redis::make_extension_error(code.to_owned(), Some(why.to_owned())))
    }

    async fn stream(&self, to: &Location) -> io::Result<(Reader, Writer)> {
        let Address { host, port } = match to {
            Location::Socket(path) => return Ok(split(connect_to_socket(path).await?)),
            Location::Host(address) => address,
        };
        let stream = self.tcp(host, *port).await?;
        let Some(tls) = &self.tls else {
            // These halves share no lock.
            let (reader, writer) = stream.into_split();
            return Ok((Box::pin(reader), Box::pin(writer)));
        };
        let name = ServerName::try_from(host.clone()).map_err(io::Error::other)?;
        Ok(split(tls.connect(name, stream).await?))
    }

    /// Connects to the quickest of the host's addresses. Keepalive finds a dead peer even while the connection is idle.
    async fn tcp(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let addresses = lookup_host((host, port)).await?;
        let tries: Vec<_> =
            addresses.map(|address| Box::pin(TcpStream::connect(address))).collect();
        if tries.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the host has no address"));
        }
        let (stream, _) = select_ok(tries).await?;
        let socket = SockRef::from(&stream);
        socket.set_tcp_nodelay(true)?;
        socket.set_tcp_keepalive(&keepalive(self.limit))?;
        limit_writes(&socket, self.limit)?;
        Ok(stream)
    }
}

/// Probes begin after the limit, and a peer that answers none is given up a few probes later.
pub(super) fn keepalive(limit: Duration) -> TcpKeepalive {
    let idle = limit.max(Duration::from_secs(1));
    let keepalive = TcpKeepalive::new().with_time(idle).with_interval(idle);
    KEEPALIVE_RETRIES.into_iter().fold(keepalive, TcpKeepalive::with_retries)
}

fn split(stream: impl AsyncRead + AsyncWrite + Send + 'static) -> (Reader, Writer) {
    let (reader, writer) = tokio::io::split(stream);
    (Box::pin(reader), Box::pin(writer))
}

/// Asks for RESP3, in which answers and notifications share a connection, and logs in.
fn hello(settings: &RedisConnectionInfo) -> Cmd {
    let mut hello = redis::cmd("HELLO");
    hello.arg(3);
    if let Some(password) = settings.password() {
        hello.arg("AUTH").arg(settings.username().unwrap_or("default")).arg(password);
    }
    hello
}
