//! The settings that the stores' drivers offer only on some systems.
//!
//! Only Linux ends a connection whose data stays unconfirmed for a given time. Elsewhere the time limit of each call finds such a
//! connection.

#[cfg(any(
    feature = "etcd",
    feature = "http",
    feature = "kubernetes",
    feature = "object-store",
    feature = "redis"
))]
use std::time::Duration;

/// After how many probes without an answer a connection ends. Not every Windows takes this setting; its own number is 10.
pub(crate) const KEEPALIVE_RETRIES: Option<u32> = if cfg!(windows) { None } else { Some(2) };

/// Fails on a system without unix sockets.
pub(crate) fn check_unix_sockets() -> Result<(), String> {
    match cfg!(unix) {
        true => Ok(()),
        false => Err("unix sockets do not work on Windows: name a host and a port".to_owned()),
    }
}

#[cfg(any(feature = "etcd", feature = "http", feature = "kubernetes", feature = "object-store"))]
#[cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "only Linux has this limit"))]
pub(crate) fn limit_http_writes(
    connector: &mut hyper_util::client::legacy::connect::HttpConnector,
    limit: Duration,
) {
    #[cfg(target_os = "linux")]
    connector.set_tcp_user_timeout(Some(limit));
}

#[cfg(feature = "redis")]
#[cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "only Linux has this limit"))]
pub(crate) mod redis {
    use std::{io, path::Path};

    use ::redis::io::tcp::{TcpSettings, socket2::SockRef};

    use super::Duration;

    pub(crate) fn limit_writes(socket: &SockRef<'_>, limit: Duration) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        socket.set_tcp_user_timeout(Some(limit))?;
        Ok(())
    }

    pub(crate) fn with_limited_writes(settings: TcpSettings, limit: Duration) -> TcpSettings {
        #[cfg(target_os = "linux")]
        let settings = settings.set_user_timeout(limit);
        settings
    }

    #[cfg(unix)]
    pub(crate) async fn connect_to_socket(path: &Path) -> io::Result<tokio::net::UnixStream> {
        tokio::net::UnixStream::connect(path).await
    }

    /// [`check_unix_sockets`](super::check_unix_sockets) has refused the URL before.
    #[cfg(windows)]
    pub(crate) async fn connect_to_socket(_: &Path) -> io::Result<tokio::net::TcpStream> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(feature = "postgres")]
pub(crate) mod postgres {
    use std::borrow::Cow;

    use tokio_postgres::{Config, config::Host};

    /// The host's name, or the folder of its socket. Only a folder begins with a slash.
    pub(crate) fn text_of(host: &Host) -> Cow<'_, str> {
        match host {
            Host::Tcp(name) => name.into(),
            #[cfg(unix)]
            Host::Unix(folder) => folder.to_string_lossy(),
        }
    }

    pub(crate) fn add_host(server: &mut Config, host: &Host) {
        match host {
            Host::Tcp(name) => server.host(name),
            #[cfg(unix)]
            Host::Unix(folder) => server.host_path(folder),
        };
    }
}
