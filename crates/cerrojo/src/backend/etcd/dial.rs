//! Making connections to members, with or without TLS.

use std::{io, sync::Arc, time::Duration};

use hyper::client::conn::http2;
use hyper_util::rt::TokioExecutor;
use rustls::{ClientConfig, RootCertStore, crypto::ring, pki_types::ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;
use tonic::{
    body::Body,
    codegen::{Service, http::Uri},
};

use super::{
    config::Config,
    connection::Connection,
    error::{CallError, EtcdError},
    wire::AuthenticateRequest,
};
use crate::{
    clock,
    net::{
        dial, tls,
        url::{Address, Login},
    },
};

/// How many cancelled calls are remembered, so that their late answers are no protocol error.
const CANCELLED_MAX: usize = 10_000;

/// Knows how members are reached.
pub(super) struct Dial {
    streams: dial::Dial,
    login: Option<Login>,
    limit: Duration,
}

impl Dial {
    pub(super) fn new(config: &Config) -> Result<Self, EtcdError> {
        let connector =
            |it| tls::connector(it, ring::default_provider(), Some("h2"), EtcdError::Tls);
        let tls = config.tls.as_ref().map(connector).transpose()?;
        let streams = dial::Dial { tcp: dial::tcp_connector(config.call_limit), tunnel: None, tls };
        Ok(Self { streams, login: config.login.clone(), limit: config.call_limit })
    }

    /// Connects and logs in. The caller sets the time limit.
    pub(super) async fn connect(&self, member: &Address) -> Result<Connection, EtcdError> {
        let scheme = if self.streams.tls.is_some() { "https" } else { "http" };
        let wrong = |error| EtcdError::Dial { endpoint: member.to_string(), error };
        let uri: Uri = format!("{scheme}://{member}").parse().map_err(|e| wrong(Box::from(e)))?;
        let made = self.open(uri).await.map_err(wrong)?;
        let Some(Login { user, password }) = self.login.clone() else { return Ok(made) };
        let login = AuthenticateRequest { name: user.unwrap_or_default(), password };
        let token = made.ask(login).await?.token.parse();
        Ok(made.with_token(token.map_err(|_| CallError::Answer("a token".into()))?))
    }

    /// Whether the member uses TLS although we do not.
    pub(super) async fn uses_tls(&self, member: &Address) -> bool {
        if self.streams.tls.is_some() {
            return false;
        }
        let answered = clock::within(self.limit, probe_tls(member));
        answered.await.is_ok_and(|answered| answered.unwrap_or(false))
    }

    async fn open(&self, uri: Uri) -> Result<Connection, Box<dyn std::error::Error + Send + Sync>> {
        let stream = self.streams.clone().call(uri.clone()).await?;
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.max_concurrent_reset_streams(CANCELLED_MAX).max_local_error_reset_streams(None);
        let (sender, driver) = builder.handshake::<_, Body>(stream).await?;
        let ended = CancellationToken::new();
        let (end, given_up) = (ended.clone().drop_guard(), ended.clone());
        // Ends with its runtime too, and says so.
        tokio::spawn(async move {
            tokio::select! {
                // The pending calls get the error.
                _ = driver => {}
                () = given_up.cancelled() => {}
            }
            drop(end);
        });
        Ok(Connection::new(sender, uri, self.limit, ended))
    }
}

/// Whether the member answers a TLS handshake. No certificate is trusted, so no data is sent.
async fn probe_tls(member: &Address) -> Result<bool, Box<dyn std::error::Error + Send + Sync>> {
    let trusts_nobody = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(RootCertStore::empty());
    let tls = TlsConnector::from(Arc::new(trusts_nobody.with_no_client_auth()));
    let stream = TcpStream::connect((member.host.as_str(), member.port)).await?;
    let answered = tls.connect(ServerName::try_from(member.host.clone())?, stream).await;
    let inner = answered.as_ref().err().and_then(io::Error::get_ref);
    let wrong = inner.and_then(|error| error.downcast_ref::<rustls::Error>());
    Ok(matches!(
        wrong,
        Some(rustls::Error::InvalidCertificate(_) | rustls::Error::AlertReceived(_))
    ))
}
