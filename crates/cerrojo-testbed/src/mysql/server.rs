//! One `mariadbd` or `mysqld` process of our own.

use std::{
    env,
    ffi::OsStr,
    fs::{self, OpenOptions},
    io,
    path::{Path, PathBuf},
    process::Command,
    sync::{Mutex, MutexGuard, PoisonError},
};

use tempfile::TempDir;

use super::{
    builder::MySqlBuilder,
    flavour::{Flavour, path_option},
};
use crate::{
    backup::Backup,
    daemon::Daemon,
    port::Port,
    process::{Process, run},
    shim::{ClockSkew, PowerLoss},
    sweeper::temporary_folder,
};

/// A private server with a folder of its own, on a port of its own, killed when dropped. It is Oracle's MySQL if the first
/// `mysqld` on the `PATH` is that, and otherwise MariaDB.
///
/// It has the database `app`, and the account `root` with all rights and no password. Unless options say otherwise it syncs each
/// commit, and has no binary log and no TLS.
#[derive(Debug)]
pub struct MySqlServer {
    daemon: Daemon,
    port: Port,
    folder: TempDir,
    settings: Mutex<MySqlBuilder>,
    clock: Option<ClockSkew>,
    power: Option<PowerLoss>,
}

impl MySqlBuilder {
    /// Starts the server, and waits until it answers.
    ///
    /// # Errors
    ///
    /// When a [program](MySqlServer::PROGRAMS) is missing, or the server ends or does not answer in time; the error shows its
    /// log. Also when a shim is asked for and `cc` is missing.
    pub fn start(&self) -> io::Result<MySqlServer> {
        let server = MySqlServer::new(self.clone())?;
        server.restart().map(|()| server)
    }
}

impl MySqlServer {
    /// The programs to [`need`](crate::need()).
    pub const PROGRAMS: &[&str] = &["mariadbd", "mariadb-install-db", "mariadb", "mariadb-dump"];

    /// Starts a server without further options.
    ///
    /// # Errors
    ///
    /// As [`MySqlBuilder::start`].
    pub fn start() -> io::Result<Self> {
        Self::builder().start()
    }

    /// A builder for setting options before the start.
    #[must_use]
    pub fn builder() -> MySqlBuilder {
        MySqlBuilder::of(Flavour::first_on_path())
    }

    /// A server with fresh data that does not run yet.
    pub(super) fn new(settings: MySqlBuilder) -> io::Result<Self> {
        let (template, folder) =
            (settings.flavour.template()?, temporary_folder("testbed-mysql-")?);
        let data = folder.path().join("data");
        fs::create_dir(&data)?;
        let server = Self {
            daemon: Daemon::default(),
            port: Port::reserve()?,
            folder,
            clock: settings.has_clock_skew.then(ClockSkew::with_timed_waits).transpose()?,
            power: settings.has_power_loss.then(|| PowerLoss::new(&data)).transpose()?,
            settings: Mutex::new(settings),
        };
        server.replace_data(&template).map(|()| server)
    }

    /// The server's port on 127.0.0.1, the same over restarts.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// The server's unix socket.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.path("mysql.sock")
    }

    /// The URL for `root` over TCP, of the form `mysql://root@127.0.0.1:PORT/app`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("mysql://root@{}/app", self.port.address())
    }

    /// Whether the server is MariaDB, and not Oracle's MySQL.
    #[must_use]
    pub fn is_mariadb(&self) -> bool {
        self.settings().flavour == Flavour::MariaDb
    }

    /// The server's process id, if it runs.
    #[must_use]
    pub fn id(&self) -> Option<u32> {
        self.daemon.id()
    }

    /// All that the server has logged so far.
    ///
    /// # Errors
    ///
    /// When the log cannot be read.
    pub fn log(&self) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(self.path("log"))?).into_owned())
    }

    /// Stops the server with SIGSTOP; returns once it stands still.
    ///
    /// # Errors
    ///
    /// When the server does not run.
    pub fn freeze(&self) -> io::Result<()> {
        self.daemon.freeze()
    }

    /// Lets the server run on.
    ///
    /// # Errors
    ///
    /// When the server does not run.
    pub fn thaw(&self) -> io::Result<()> {
        self.daemon.thaw()
    }

    /// Kills the server with SIGKILL, also when it is frozen.
    ///
    /// # Errors
    ///
    /// When the server does not end.
    pub fn kill(&self) -> io::Result<()> {
        self.daemon.kill()
    }

    /// Ends the server in order: open transactions are rolled back, and all is written.
    ///
    /// # Errors
    ///
    /// When the server does not end.
    pub fn stop(&self) -> io::Result<()> {
        self.daemon.end(Process::terminate)
    }

    /// Starts the server again on the same port with its data. If it runs, it is [stopped](Self::stop) first.
    ///
    /// # Errors
    ///
    /// When the server does not end, or as [`MySqlBuilder::start`].
    pub fn restart(&self) -> io::Result<()> {
        self.restart_with(&[])
    }

    /// As [`restart`](Self::restart), with further [options](MySqlBuilder::option) for this start only.
    ///
    /// # Errors
    ///
    /// As [`restart`](Self::restart).
    pub fn restart_with(&self, options: &[&str]) -> io::Result<()> {
        self.stop()?;
        let answers = || self.sql("DO 0").map(|_| true);
        let started = self.daemon.start(self.invocation()?.args(options), answers);
        started.map_err(|error| self.with_log(&error))
    }

    /// Copies the data folder as a snapshot of the disk would. A running server is frozen meanwhile and thawed afterwards, so
    /// its connections stay.
    ///
    /// # Errors
    ///
    /// When the files cannot be copied.
    pub fn backup(&self) -> io::Result<Backup> {
        let backup = Backup::new()?;
        let running = self.id().map(|_| self.freeze()).transpose()?;
        let copied = copy(&self.path("data"), &backup.data());
        running.map(|()| self.thaw()).transpose()?;
        copied.map(|()| backup)
    }

    /// Starts the server again on the same port with the data of the copy. If it runs, it is killed first.
    ///
    /// # Errors
    ///
    /// When the files cannot be put back, or as [`MySqlBuilder::start`].
    pub fn restore(&self, backup: &Backup) -> io::Result<()> {
        self.kill()?;
        self.replace_data(&backup.data())?;
        self.restart()
    }

    /// Kills the server as a power loss does: only what it had synced to the disk is there when it is started again.
    ///
    /// # Errors
    ///
    /// When the server was not started with [`MySqlBuilder::power_loss`], or its files cannot be put back.
    pub fn lose_power(&self) -> io::Result<()> {
        let power = self.power.as_ref().ok_or_else(|| no_shim("power_loss"))?;
        self.kill()?;
        power.restore()
    }

    /// Sets the server's wall clock that many nanoseconds ahead of the right time (behind, if negative), while it runs.
    ///
    /// # Errors
    ///
    /// When the server was not started with [`MySqlBuilder::clock_skew`].
    pub fn set_clock_nanos(&self, ahead: i64) -> io::Result<()> {
        self.clock.as_ref().ok_or_else(|| no_shim("clock_skew"))?.set_nanos(ahead)
    }

    pub(super) fn settings(&self) -> MutexGuard<'_, MySqlBuilder> {
        self.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn with_log(&self, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("{error}\n{}", self.log().unwrap_or_default()))
    }

    /// The new files count as synced: a power loss leaves them.
    fn replace_data(&self, from: &Path) -> io::Result<()> {
        fs::remove_dir_all(self.path("data"))?;
        copy(from, &self.path("data"))?;
        let Some(power) = &self.power else { return Ok(()) };
        power.forget()?;
        power.restore_except(|_| true)
    }

    fn invocation(&self) -> io::Result<Command> {
        let (settings, port) = (self.settings(), self.port());
        let mut command = settings.flavour.server(self.folder.path())?;
        command.args(["--bind-address=127.0.0.1", "--max-connections=2000"]);
        command.args([format!("--port={port}"), format!("--server-id={port}")]);
        command.arg(path_option("socket", &self.socket()));
        command.arg(path_option("pid-file", &self.path("pid"))).args(&settings.options);
        command.stderr(OpenOptions::new().create(true).append(true).open(self.path("log"))?);
        // A Galera node looks for its script on the `PATH`.
        let path = [self.folder.path().into(), env::var_os("PATH").unwrap_or_default()];
        command.env("PATH", path.join(OsStr::new(":")));
        if let Some(clock) = &self.clock {
            clock.apply(&mut command);
        }
        if let Some(power) = &self.power {
            power.apply(&mut command);
        }
        Ok(command)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

/// Most of a fresh server's bytes are zeros, which need not be written.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    run(Command::new("cp").args(["--archive", "--sparse=always"]).arg(from).arg(to))
}

fn no_shim(option: &str) -> io::Error {
    io::Error::other(format!("the server was started without {option}"))
}
