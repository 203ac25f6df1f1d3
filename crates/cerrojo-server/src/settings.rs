//! What a server is started with.

use std::{
    fmt,
    net::{Ipv4Addr, SocketAddr},
    num::NonZeroU32,
    path::PathBuf,
    time::Duration,
};

use cerrojo::{Error, ErrorKind, Result};

/// The settings of a [`Server`](crate::Server). Each is an option of `cerrojo serve`.
#[non_exhaustive]
#[derive(Clone, Debug)]
pub struct Settings {
    /// The store that keeps the locks.
    pub store: StoreSource,
    /// The address to listen on. Default: [`Settings::LISTEN`].
    pub listen: SocketAddr,
    /// Default: no TLS.
    pub tls: Option<TlsFiles>,
    /// The file that lists the clients. Default: none, and everybody has all rights.
    pub tokens: Option<PathBuf>,
    /// Allows any address without TLS.
    pub without_tls: bool,
    /// Allows any address without a list of clients.
    pub without_credentials: bool,
    /// What clients may use.
    pub limits: Limits,
}

/// Where the store's URL comes from.
#[derive(Clone)]
pub enum StoreSource {
    /// The URL itself.
    Url(String),
    /// A file with the URL. The server connects anew when it changes.
    File(PathBuf),
}

/// PEM files. They are read again when they change.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    /// The server's certificate chain.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The authorities that sign client certificates.
    pub client_ca: Option<PathBuf>,
}

/// The limits of one server. `docs/server/operations.md` explains them.
#[non_exhaustive]
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The time to send a body, and a connection's first request.
    pub request_time: Duration,
    /// Waiting requests and event streams of a client.
    pub client_waits_max: NonZeroU32,
    /// Locks that a client holds or asks for.
    pub client_locks_max: NonZeroU32,
    /// Requests of a client in a second.
    pub client_rate_max: NonZeroU32,
    /// Open requests of all clients.
    pub requests_max: NonZeroU32,
    /// Locks of all clients.
    pub locks_max: NonZeroU32,
    /// Open connections.
    pub connections_max: NonZeroU32,
}

impl Default for Limits {
    fn default() -> Self {
        let count = |count: u32| NonZeroU32::new(count).unwrap_or(NonZeroU32::MIN);
        Self {
            request_time: Duration::from_secs(10),
            client_waits_max: count(10_000),
            client_locks_max: count(20_000),
            client_rate_max: count(50_000),
            requests_max: count(20_000),
            locks_max: count(200_000),
            connections_max: count(20_000),
        }
    }
}

impl Settings {
    /// The default address, `127.0.0.1:7420`.
    pub const LISTEN: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 7420);

    /// A server for this machine only.
    #[must_use]
    pub fn new(store: StoreSource) -> Self {
        Self {
            store,
            listen: Self::LISTEN,
            tls: None,
            tokens: None,
            without_tls: false,
            without_credentials: false,
            limits: Limits::default(),
        }
    }

    /// Refuses wrong settings, and an address that others can reach without TLS or credentials, unless the user has allowed that.
    pub(crate) fn check(&self) -> Result<()> {
        if self.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some()) && self.tokens.is_none() {
            return Err(invalid(
                "--tls-client-ca needs --tokens, which gives clients their rights",
            ));
        }
        if self.limits.request_time.is_zero() {
            return Err(invalid("--request-time must be more than 0"));
        }
        let missing = [
            (self.tls.is_none() && !self.without_tls, "--tls-cert FILE (or --without-tls)"),
            (
                self.tokens.is_none() && !self.without_credentials,
                "--tokens FILE (or --without-credentials)",
            ),
        ];
        let missing: Vec<_> = missing.iter().filter(|(is, _)| *is).map(|(_, what)| *what).collect();
        if missing.is_empty() || self.listen.ip().to_canonical().is_loopback() {
            return Ok(());
        }
        let (listen, missing) = (self.listen, missing.join(" and "));
        Err(invalid(format!("other machines can reach {listen}, so the server needs {missing}")))
    }
}

impl fmt::Debug for StoreSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // The URL may contain a password.
            Self::Url(_) => f.write_str("Url(..)"),
            Self::File(path) => f.debug_tuple("File").field(path).finish(),
        }
    }
}

/// The error for a wrong setting or file.
pub(crate) fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Invalid, message)
}
