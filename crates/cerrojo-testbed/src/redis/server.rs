//! One `redis-server` process of our own.

use std::{
    fs::{self, File, OpenOptions},
    io,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use tempfile::TempDir;

use super::client::{RedisClient, Reply, TESTBED};
use crate::{
    backup::Backup,
    certificates::Certificates,
    daemon::Daemon,
    port::Port,
    shim::{ClockSkew, PowerLoss},
    time::await_that,
};

/// How long a server may take to synchronize.
const LIMIT: Duration = Duration::from_secs(20);

/// The role of a `redis-server` process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Role {
    #[default]
    Store,
    Sentinel,
}

/// A private `redis-server` with a folder of its own, on a port of its own, killed when dropped.
///
/// Unless options say otherwise it keeps nothing when it is killed, and demands no password. It knows one more
/// user, `testbed`, by which [`command`](RedisServer::command) works whatever the options say, through a unix socket.
#[derive(Debug)]
pub struct RedisServer {
    daemon: Daemon,
    port: Port,
    _bus: Option<Port>,
    folder: TempDir,
    role: Role,
    /// Keeps the certificate files for as long as the server may be restarted.
    _certificates: Option<Certificates>,
    clock: Option<ClockSkew>,
    power: Option<PowerLoss>,
}

impl RedisServer {
    pub(super) fn new(folder: TempDir, (port, bus): (Port, Option<Port>), role: Role) -> Self {
        let daemon = Daemon::default();
        Self {
            daemon,
            port,
            _bus: bus,
            folder,
            role,
            _certificates: None,
            clock: None,
            power: None,
        }
    }

    pub(super) fn with(
        self,
        certificates: Option<Certificates>,
        clock: Option<ClockSkew>,
        power: Option<PowerLoss>,
    ) -> Self {
        Self { _certificates: certificates, clock, power, ..self }
    }

    pub(super) fn started(self) -> io::Result<Self> {
        self.start_process()?;
        Ok(self)
    }

    /// The server's port on 127.0.0.1, the same over restarts.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// The server's address, of the form `127.0.0.1:6379`.
    #[must_use]
    pub fn address(&self) -> String {
        self.port.address()
    }

    /// The server's unix socket.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.path("redis.sock")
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

    /// Runs one command on a new connection.
    ///
    /// # Errors
    ///
    /// As [`RedisClient::command`], and when it does not run.
    pub fn command(&self, words: &[&str]) -> io::Result<Reply> {
        self.client()?.command(words)
    }

    /// A connection through the unix socket, as the user `testbed`, who may do everything.
    ///
    /// # Errors
    ///
    /// When the server does not run or does not answer.
    pub fn client(&self) -> io::Result<RedisClient> {
        RedisClient::connect(&self.socket(), TESTBED)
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

    /// Starts the server again on the same port with its data.
    ///
    /// One that runs saves all and ends in order first. One that was killed has what its options
    /// (`appendonly`, `save`) or its last restart had kept.
    ///
    /// # Errors
    ///
    /// When the server does not end, or as [`RedisBuilder::start`](crate::RedisBuilder::start).
    pub fn restart(&self) -> io::Result<()> {
        self.stop()?;
        self.start_process()
    }

    /// Saves all, and ends in order.
    ///
    /// # Errors
    ///
    /// When the server does not end.
    pub fn stop(&self) -> io::Result<()> {
        self.daemon.end(|_| {
            // The server ends instead of answering.
            drop(self.command(&["SHUTDOWN", "SAVE"]));
            Ok(())
        })
    }

    /// Starts the server again on the same port with nothing in it. If it runs, it is killed first.
    ///
    /// # Errors
    ///
    /// When the server does not end, or as [`RedisBuilder::start`](crate::RedisBuilder::start).
    pub fn restart_empty(&self) -> io::Result<()> {
        self.kill_and_empty()?;
        self.start_process()
    }

    /// Has it save all its data, and copies that file.
    ///
    /// # Errors
    ///
    /// When the server does not run, or the file cannot be copied.
    pub fn back_up(&self) -> io::Result<Backup> {
        let backup = Backup::new()?;
        self.command(&["SAVE"])?;
        fs::copy(self.data().join("dump.rdb"), backup.data())?;
        Ok(backup)
    }

    /// Starts the server again on the same port with the data of the copy. If it runs, it is killed first.
    ///
    /// # Errors
    ///
    /// When the file cannot be put back, or as [`RedisBuilder::start`](crate::RedisBuilder::start).
    pub fn restore(&self, backup: &Backup) -> io::Result<()> {
        self.kill_and_empty()?;
        // With `appendonly`, Redis reads only the second file, which may begin with a snapshot.
        for name in ["dump.rdb", "appendonly.aof"] {
            fs::copy(backup.data(), self.data().join(name))?;
        }
        self.start_process()
    }

    /// Kills the server as a power loss does: only what it had synced to the disk is there when it is started again.
    ///
    /// # Errors
    ///
    /// When the server was not started with [`RedisBuilder::power_loss`](crate::RedisBuilder::power_loss), or its files cannot
    /// be put back.
    pub fn lose_power(&self) -> io::Result<()> {
        let power = self.power.as_ref().ok_or_else(|| no_shim("power_loss"))?;
        self.kill()?;
        power.restore()
    }

    /// Sets the server's wall clock that many nanoseconds ahead of the right time (behind, if negative), while it runs.
    ///
    /// # Errors
    ///
    /// When the server was not started with [`RedisBuilder::clock_skew`](crate::RedisBuilder::clock_skew).
    pub fn set_clock_nanos(&self, ahead: i64) -> io::Result<()> {
        self.clock.as_ref().ok_or_else(|| no_shim("clock_skew"))?.set_nanos(ahead)
    }

    /// Makes the server a replica of `master`, also over restarts; returns once it has its data and is told of each change.
    ///
    /// # Errors
    ///
    /// When one of the two does not run, or it takes too long.
    pub fn replica_of(&self, master: &Self) -> io::Result<()> {
        self.command(&["REPLICAOF", "127.0.0.1", &master.port().to_string()])?;
        self.command(&["CONFIG", "REWRITE"])?;
        self.await_sync(master)
    }

    /// Makes a replica a master of its own, also over restarts.
    ///
    /// # Errors
    ///
    /// When the server does not run.
    pub fn promote(&self) -> io::Result<()> {
        self.command(&["REPLICAOF", "NO", "ONE"])?;
        self.command(&["CONFIG", "REWRITE"]).map(drop)
    }

    /// Waits until this replica has all that `master` has now.
    ///
    /// # Errors
    ///
    /// When one of the two does not run, or it takes too long.
    pub fn await_sync(&self, master: &Self) -> io::Result<()> {
        let wanted = offset(&master.info("master_repl_offset")?)?;
        await_that("a replica in sync", LIMIT, || {
            let is_linked = self.info("master_link_status")? == "up";
            let has = offset(&self.info("slave_repl_offset")?)?;
            Ok((is_linked && has >= wanted).then_some(()))
        })
    }

    /// One field of `INFO all`, such as `used_memory` or `cmdstat_get`.
    ///
    /// # Errors
    ///
    /// When the server does not run, or has no such field.
    pub fn info(&self, field: &str) -> io::Result<String> {
        let all = self.command(&["INFO", "all"])?.to_string();
        let mut fields = all.lines().filter_map(|line| line.split_once(':'));
        let found = fields.find(|(name, _)| *name == field);
        let missing = || io::Error::new(io::ErrorKind::NotFound, format!("no {field} in INFO"));
        Ok(found.ok_or_else(missing)?.1.to_owned())
    }

    fn kill_and_empty(&self) -> io::Result<()> {
        self.kill()?;
        fs::remove_dir_all(self.data())?;
        fs::create_dir(self.data())?;
        self.power.as_ref().map_or(Ok(()), PowerLoss::forget)
    }

    fn start_process(&self) -> io::Result<()> {
        let answers = || Ok(self.command(&["PING"])? == "PONG");
        let started = self.daemon.start(&mut self.invocation()?, answers);
        started.map_err(|error| self.with_log(&error))
    }

    fn invocation(&self) -> io::Result<Command> {
        let mut command = Command::new("redis-server");
        command.arg(self.path("redis.conf")).stderr(self.log_file()?);
        // Cargo sets this variable for the compiler, and Redis has the same allocator.
        command.env_remove("MALLOC_CONF");
        if self.role == Role::Sentinel {
            command.arg("--sentinel");
        }
        if let Some(clock) = &self.clock {
            clock.apply(&mut command);
        }
        if let Some(power) = &self.power {
            power.apply(&mut command);
        }
        Ok(command)
    }

    fn log_file(&self) -> io::Result<File> {
        OpenOptions::new().create(true).append(true).open(self.path("log"))
    }

    fn with_log(&self, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("{error}\n{}", self.log().unwrap_or_default()))
    }

    fn data(&self) -> PathBuf {
        self.path("data")
    }

    fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.folder.path().join(name)
    }
}

fn no_shim(option: &str) -> io::Error {
    io::Error::other(format!("the server was started without {option}"))
}

fn offset(text: &str) -> io::Result<u64> {
    text.parse().map_err(io::Error::other)
}
