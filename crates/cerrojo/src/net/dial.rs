//! Connections for the stores that speak HTTP, with or without TLS.

use std::{
    error::Error as StdError,
    io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::BoxFuture;
use hyper::{Uri, rt::Executor};
use hyper_util::{
    client::legacy::connect::{Connected, Connection, HttpConnector, proxy::Tunnel},
    rt::TokioIo,
};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tower_service::Service;

use crate::{runtime::process::spawn_confined, system::drivers};

/// Runs the connections of hyper's client on Tokio, but not in a forked child.
#[derive(Clone, Copy)]
pub(crate) struct ConfinedExecutor;

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for ConfinedExecutor {
    fn execute(&self, task: F) {
        spawn_confined(task);
    }
}

#[derive(Clone)]
pub(crate) struct Dial {
    pub(crate) tcp: HttpConnector,
    /// A proxy to go through, by `CONNECT`.
    pub(crate) tunnel: Option<Tunnel<HttpConnector>>,
    pub(crate) tls: Option<TlsConnector>,
}

/// A new connection.
pub(crate) struct Dialed {
    pub(crate) stream: TokioIo<Pin<Box<dyn Stream>>>,
    /// Whether the server has chosen HTTP/2 in the TLS handshake.
    pub(crate) is_http2: bool,
}

impl Dial {
    /// The server's certificate must have this `name`, or else that of the URI's host.
    pub(crate) async fn connect(
        mut self,
        uri: Uri,
        name: Option<String>,
    ) -> Result<Dialed, Box<dyn StdError + Send + Sync>> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let tcp = match self.tunnel {
            Some(mut tunnel) => tunnel.call(uri).await?.into_inner(),
            None => self.tcp.call(uri).await?.into_inner(),
        };
        let Some(tls) = self.tls else {
            return Ok(Dialed { stream: TokioIo::new(Box::pin(tcp)), is_http2: false });
        };
        let name = ServerName::try_from(name.unwrap_or(host)).map_err(io::Error::other)?;
        let stream = tls.connect(name, tcp).await?;
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        Ok(Dialed { stream: TokioIo::new(Box::pin(stream)), is_http2 })
    }
}

impl Service<Uri> for Dial {
    type Response = TokioIo<Pin<Box<dyn Stream>>>;
    type Error = Box<dyn StdError + Send + Sync>;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let dial = self.clone();
        Box::pin(async move { Ok(dial.connect(uri, None).await?.stream) })
    }
}

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send {}

impl<S: AsyncRead + AsyncWrite + Send> Stream for S {}

impl Connection for Pin<Box<dyn Stream>> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// Connects within `limit`, and lets the kernel detect a dead host or a broken network.
pub(crate) fn tcp_connector(limit: Duration) -> HttpConnector {
    let mut connector = HttpConnector::new();
    let idle = limit.max(Duration::from_secs(1));
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(limit));
    connector.set_keepalive(Some(idle));
    connector.set_keepalive_interval(Some(idle));
    connector.set_keepalive_retries(drivers::KEEPALIVE_RETRIES);
    drivers::limit_http_writes(&mut connector, idle);
    connector
}
