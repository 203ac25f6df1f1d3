//! The options of `serve`.

use std::{
    net::{SocketAddr, ToSocketAddrs},
    num::NonZeroU32,
    path::PathBuf,
    time::Duration,
};

use cerrojo_server::{Limits, Settings, StoreSource, TlsFiles};

use super::{examples, values::duration};

/// Offer the store's locks over HTTP, to programs in any language, with a page that shows them
///
/// All locks stay in the store, so several servers can share it. On any address but loopback the server needs TLS and
/// credentials. It reads its files again when they change.
#[derive(Debug, clap::Args)]
#[command(after_help = examples::help(examples::SERVE))]
pub(crate) struct ServeArgs {
    /// The address to listen on; port 0 picks a free one
    #[arg(long, value_name = "ADDRESS:PORT", default_value_t = Settings::LISTEN, value_parser = address)]
    listen: SocketAddr,

    /// Read the store's URL from this file, and connect anew when it changes
    #[arg(long, value_name = "FILE")]
    pub(crate) store_file: Option<PathBuf>,

    #[command(flatten)]
    access: AccessArgs,

    #[command(flatten)]
    limits: LimitArgs,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Access")]
struct AccessArgs {
    /// The server's certificate chain, in PEM form
    #[arg(long, value_name = "FILE", conflicts_with = "without_tls")]
    tls_cert: Option<PathBuf>,

    /// The certificate's private key [default: in the file of --tls-cert]
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,

    /// Accept client certificates that these authorities have signed
    #[arg(long, value_name = "FILE", requires = "tls_cert", requires = "tokens")]
    tls_client_ca: Option<PathBuf>,

    /// The clients, in TOML: each [[client]] has a name, the sha256 of its bearer token or the name in its certificate,
    /// prefixes and rights
    #[arg(long, value_name = "FILE", conflicts_with = "without_credentials")]
    tokens: Option<PathBuf>,

    /// Allow any address without TLS: the network then sees bearer tokens and owner ids
    #[arg(long)]
    without_tls: bool,

    /// Allow any address without --tokens: whoever reaches it may take and break all locks
    #[arg(long)]
    without_credentials: bool,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Limits")]
struct LimitArgs {
    /// The time to send a request's body, and a connection's first request
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    request_time: Duration,

    /// Waiting requests and event streams of one client
    #[arg(long, value_name = "COUNT", default_value_t = Limits::default().client_waits_max)]
    client_waits_max: NonZeroU32,

    /// Locks that one client holds or asks for
    #[arg(long, value_name = "COUNT", default_value_t = Limits::default().client_locks_max)]
    client_locks_max: NonZeroU32,

    /// Requests of one client in a second
    #[arg(long, value_name = "COUNT", default_value_t = Limits::default().client_rate_max)]
    client_rate_max: NonZeroU32,

    /// Open requests of all clients
    #[arg(long, value_name = "COUNT", default_value_t = Limits::default().requests_max)]
    requests_max: NonZeroU32,

    /// Locks of all clients
    #[arg(long, value_name = "COUNT", default_value_t = Limits::default().locks_max)]
    locks_max: NonZeroU32,

    /// Open connections
    #[arg(long, value_name = "COUNT", default_value_t = Limits::default().connections_max)]
    connections_max: NonZeroU32,
}

impl ServeArgs {
    pub(crate) fn settings(self, store: StoreSource) -> Settings {
        let AccessArgs { tls_cert, tls_key, tls_client_ca: client_ca, .. } = self.access;
        let mut settings = Settings::new(store);
        settings.listen = self.listen;
        settings.tls = tls_cert.map(|cert| {
            let key = tls_key.unwrap_or_else(|| cert.clone());
            TlsFiles { cert, key, client_ca }
        });
        settings.tokens = self.access.tokens;
        settings.without_tls = self.access.without_tls;
        settings.without_credentials = self.access.without_credentials;
        settings.limits = self.limits.limits();
        settings
    }
}

impl LimitArgs {
    fn limits(&self) -> Limits {
        let mut limits = Limits::default();
        limits.request_time = self.request_time;
        limits.client_waits_max = self.client_waits_max;
        limits.client_locks_max = self.client_locks_max;
        limits.client_rate_max = self.client_rate_max;
        limits.requests_max = self.requests_max;
        limits.locks_max = self.locks_max;
        limits.connections_max = self.connections_max;
        limits
    }
}

/// Resolves an address. For a name such as `localhost`, IPv4 is preferred.
pub(super) fn address(text: &str) -> Result<SocketAddr, &'static str> {
    let found = text.to_socket_addrs().ok().and_then(|all| all.min_by_key(SocketAddr::is_ipv6));
    found.ok_or("write an address and a port, such as 127.0.0.1:7420, 0.0.0.0:7420 or [::1]:7420")
}
