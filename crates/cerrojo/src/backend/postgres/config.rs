//! Which server, how it is reached, and which tables.

pub(super) mod conninfo;
mod hosts;
mod keywords;
mod passfile;
pub(super) mod password;
mod service;

use std::time::Duration;

use tokio_postgres::config::Host;

use self::password::Password;
use super::{error::PgError, tls::Tls};
use crate::values::sql::Names;

/// How waiters learn that they have been made the owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Listen {
    /// By LISTEN on one more connection to the same address. If no notifications arrive, as behind a pooler in
    /// transaction mode, waiters poll and one warning is logged.
    #[default]
    Here,
    /// By LISTEN on a connection to the server itself, bypassing the pooler that the other connections use.
    At {
        /// Its host name, or the folder of its socket.
        host: String,
        /// Its port.
        port: u16,
    },
    /// No notifications: each waiter polls 10 to 20 times a second. A process that waits for more than 100 names polls
    /// 1,000 to 2,000 times a second in all. Each name is still polled at least once a second.
    No,
}

/// Everything that a store is made of.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    /// The driver's own settings. Its `Debug` hides the password.
    pub(crate) server: tokio_postgres::Config,
    pub(crate) password: Password,
    pub(crate) tls: Tls,
    pub(crate) names: Names,
    pub(crate) listen: Listen,
    pub(crate) call_limit: Duration,
}

impl Config {
    /// One configuration for each host, with the current password.
    pub(crate) fn servers(&self) -> std::result::Result<Vec<tokio_postgres::Config>, PgError> {
        let mut servers = hosts::each(&self.server, self.tls.mode);
        self.password.apply(&mut servers)?;
        Ok(servers)
    }

    /// The configuration of the listener's connection.
    pub(crate) fn for_listening(&self) -> Self {
        let Listen::At { host, port } = &self.listen else {
            return self.clone();
        };
        let host = match host.starts_with('/') {
            #[cfg(unix)]
            true => Host::Unix(host.into()),
            _ => Host::Tcp(host.clone()),
        };
        Self { server: hosts::moved(&self.server, &host, *port, self.tls.mode), ..self.clone() }
    }

    /// How long connecting may take: a server forks, and checks a password, for each.
    pub(crate) fn dial_limit(&self) -> Duration {
        self.call_limit.max(crate::spi::CALL_LIMIT)
    }
}

/// The servers and the table, for messages. Has no login.
pub(crate) fn endpoint(config: &Config) -> String {
    let server = &config.server;
    let ports = server.get_ports();
    let hosts: Vec<_> = server
        .get_hosts()
        .iter()
        .enumerate()
        .map(|(at, host)| {
            let port = ports.get(at).or(ports.first()).copied().unwrap_or(5432);
            match host {
                Host::Tcp(host) => format!("{host}:{port}"),
                #[cfg(unix)]
                Host::Unix(path) => format!("{}:{port}", path.display()),
            }
        })
        .collect();
    format!("{}, table {}", hosts.join(","), config.names.shown())
}
