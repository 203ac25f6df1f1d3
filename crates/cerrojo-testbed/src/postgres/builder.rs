//! The options of a server.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::{
    account,
    backup::{PostgresBackup, Primary, Restore},
    psql::TESTBED,
    server::{Location, PostgresServer},
    template::{Medium, Template},
};
use crate::{certificates::Certificates, disk::Disk, port::Port, shim::ClockSkew};

/// If an option is set twice, the later value wins, so the options of the builder come after these.
const DEFAULTS: [(&str, &str); 8] = [
    // As from PostgreSQL 14 on.
    ("password_encryption", "scram-sha-256"),
    ("listen_addresses", "127.0.0.1"),
    ("shared_buffers", "16MB"),
    // In the data folder: what stands in /dev/shm would outlive a server that is killed.
    ("dynamic_shared_memory_type", "mmap"),
    ("log_destination", "stderr"),
    ("log_line_prefix", "%m [%p] %q%u@%d %e "),
    ("log_timezone", "UTC"),
    ("timezone", "UTC"),
];

/// How clients of a server with TLS prove who they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Proof {
    #[default]
    Password,
    /// A certificate in the name of the role, and the password.
    Certificate,
}

/// The options of a server that is not started yet. The builder can be used more than once.
#[derive(Clone, Debug, Default)]
pub struct PostgresBuilder {
    options: Vec<(String, String)>,
    rules: Vec<String>,
    certificates: Option<Certificates>,
    proof: Proof,
    medium: Medium,
    disk: Option<PathBuf>,
    origin: Origin,
    has_clock_skew: bool,
}

/// Where its files come from.
#[derive(Clone, Debug, Default)]
enum Origin {
    #[default]
    Template,
    Primary(Primary),
    Backup(Restore),
}

impl PostgresServer {
    /// Starts a server without further options.
    ///
    /// # Errors
    ///
    /// As [`PostgresBuilder::start`].
    pub fn start() -> io::Result<Self> {
        Self::builder().start()
    }

    /// A builder for setting options before the start.
    #[must_use]
    pub fn builder() -> PostgresBuilder {
        PostgresBuilder::default()
    }

    /// Starts a read-only streaming replica of `primary`, without further options.
    ///
    /// # Errors
    ///
    /// As [`PostgresBuilder::start`], and when `primary` does not run.
    pub fn standby_of(primary: &Self) -> io::Result<Self> {
        Self::builder().standby_of(primary).start()
    }
}

impl PostgresBuilder {
    /// Sets a parameter, such as `max_connections`; the value is quoted for you. If a name is set twice, the later value wins.
    #[must_use]
    pub fn option(mut self, name: &str, value: &str) -> Self {
        self.options.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Syncs nothing to the disk, and needs none where memory has room: for tests that neither lose power nor measure.
    /// A killed server keeps its data all the same.
    #[must_use]
    pub fn fast(mut self) -> Self {
        self.medium = Medium::Memory;
        let unsynced = self.option("fsync", "off").option("full_page_writes", "off");
        unsynced.option("max_wal_size", "256MB")
    }

    /// Adds a line to `pg_hba.conf` before those that ask everyone for a password, such as
    /// `host all jobs 127.0.0.1/32 reject`.
    #[must_use]
    pub fn hba(mut self, rule: &str) -> Self {
        self.rules.push(rule.to_owned());
        self
    }

    /// Speaks TLS on its port, and nothing else there; asks clients for no certificate.
    #[must_use]
    pub fn tls(mut self, certificates: &Certificates) -> Self {
        self.certificates = Some(certificates.clone());
        self
    }

    /// As [`tls`](Self::tls), but only for clients with a certificate of the same authority whose name is that of
    /// their role (`clientcert=verify-full`), beside the password. That of [`Certificates::client`] is for the
    /// role `client`.
    #[must_use]
    pub fn mutual_tls(mut self, certificates: &Certificates) -> Self {
        self.proof = Proof::Certificate;
        self.tls(certificates)
    }

    /// Lets the test set the server's wall clock with [`PostgresServer::set_clock_nanos`].
    #[must_use]
    pub fn clock_skew(mut self) -> Self {
        self.has_clock_skew = true;
        self
    }

    /// Keeps the server's data there, so that the disk can be filled; its log and its socket stay elsewhere. It takes about 48
    /// MB at first, then 16 MB at a time for its WAL. The disk must outlive it.
    #[must_use]
    pub fn on_disk(mut self, disk: &Disk) -> Self {
        self.disk = Some(disk.path().to_owned());
        self
    }

    /// Makes the server a read-only streaming replica of `primary`, with a copy of its data. It needs a `max_connections` no
    /// smaller than that of `primary`, which must run when it is started.
    #[must_use]
    pub fn standby_of(mut self, primary: &PostgresServer) -> Self {
        let primary = Primary::of(primary);
        self.options.push(primary.option());
        self.origin = Origin::Primary(primary);
        self
    }

    /// Restores `backup` up to `point`, a name that was given to [`PostgresServer::mark_restore_point`] after the backup. The new
    /// server is a primary on a timeline of its own. The original server need not run, but it must not have been dropped, since the
    /// WAL is read from its folder.
    #[must_use]
    pub fn restored(mut self, backup: &PostgresBackup, point: &str) -> Self {
        let restore = backup.up_to(point);
        self.options.extend(restore.options());
        self.origin = Origin::Backup(restore);
        self
    }

    /// Starts the server, and waits until it answers.
    ///
    /// # Errors
    ///
    /// When `postgres` is missing, ends, or does not answer in time; the error shows its log. Also when a shim is
    /// asked for and `cc` is missing.
    pub fn start(&self) -> io::Result<PostgresServer> {
        let template = Template::on(self.medium)?;
        let (folder, port) = (template.server_folder()?, Port::reserve()?);
        let data =
            self.disk.as_deref().unwrap_or(folder.path()).join(format!("data-{}", port.number()));
        let password = match &self.origin {
            Origin::Template => template.copy(&data)?,
            Origin::Primary(primary) => primary.copy(&data)?,
            Origin::Backup(restore) => restore.copy(&data)?,
        };
        self.configure(folder.path(), &data, port.number())?;
        let clock = self.has_clock_skew.then(ClockSkew::new).transpose()?;
        let location = Location { folder, data, port };
        let server = PostgresServer::new(location, password.to_owned(), clock)?.started()?;
        if matches!(self.origin, Origin::Backup(_)) {
            server.await_writes()?;
        }
        Ok(server)
    }

    fn configure(&self, folder: &Path, data: &Path, port: u16) -> io::Result<()> {
        if let Some(certificates) = &self.certificates {
            copy(&certificates.authority(), &folder.join("authority.pem"))?;
            copy(&certificates.server(), &folder.join("server.pem"))?;
            copy(&certificates.server_key(), &folder.join("server.key"))?;
        }
        account::write(&data.join("postgresql.conf"), self.parameters(folder, port))?;
        account::write(&data.join("pg_hba.conf"), self.access())
    }

    fn parameters(&self, folder: &Path, port: u16) -> String {
        let at = |name: &str| folder.join(name).display().to_string();
        let mut lines: Vec<_> = DEFAULTS.iter().map(|(name, value)| line(name, value)).collect();
        lines.push(line("port", &port.to_string()));
        lines.push(line("unix_socket_directories", &folder.display().to_string()));
        if self.certificates.is_some() {
            lines.push(line("ssl", "on"));
            lines.push(line("ssl_ca_file", &at("authority.pem")));
            lines.push(line("ssl_cert_file", &at("server.pem")));
            lines.push(line("ssl_key_file", &at("server.key")));
        }
        lines.extend(self.options.iter().map(|(name, value)| line(name, value)));
        lines.concat()
    }

    /// The first rule that fits a connection decides.
    fn access(&self) -> String {
        let host = match (&self.certificates, self.proof) {
            (None, _) => "host all all 127.0.0.1/32 scram-sha-256",
            (Some(_), Proof::Password) => "hostssl all all 127.0.0.1/32 scram-sha-256",
            (Some(_), Proof::Certificate) => {
                "hostssl all all 127.0.0.1/32 scram-sha-256 clientcert=verify-full"
            }
        };
        let first = format!("local all,replication {TESTBED} trust");
        let rules = self.rules.iter().map(String::as_str);
        let all =
            [first.as_str()].into_iter().chain(rules).chain(["local all all scram-sha-256", host]);
        all.map(|rule| format!("{rule}\n")).collect()
    }
}

fn line(name: &str, value: &str) -> String {
    format!("{name} = '{}'\n", value.replace('\'', "''"))
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    account::write(to, fs::read(from)?)
}
