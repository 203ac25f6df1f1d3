//! Asynchronous replication by GTID.

use std::io;

use super::server::MySqlServer;

/// How long a replica may take to catch up; less than the limit of a script.
const LIMIT_S: u32 = 50;

impl MySqlServer {
    /// Starts an asynchronous replica with this server's options, and returns it once it has caught up.
    ///
    /// It has `read_only` on. As on any server, that does not stop `root`: use another account to see writes refused.
    ///
    /// # Errors
    ///
    /// When this server does not run or has no [binary log](crate::MySqlBuilder::binary_log), or as
    /// [`MySqlBuilder::start`](crate::MySqlBuilder::start).
    pub fn replica(&self) -> io::Result<Self> {
        if self.sql("SELECT @@log_bin")? != "1" {
            return Err(io::Error::other("the server was started without binary_log"));
        }
        let builder = self.settings().clone();
        let (port, tls) = (self.port(), u8::from(builder.certificates.is_some()));
        // It starts from the same files as its primary did, so the binary log has all that it lacks.
        let replica = builder.option("--read-only=ON").option("--relay-log=relay").start()?;
        let source = match self.is_mariadb() {
            true => format!(
                "MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {port}, MASTER_USER = 'root',
                 MASTER_SSL = {tls}, MASTER_CONNECT_RETRY = 1, MASTER_USE_GTID = slave_pos"
            ),
            false => format!(
                "REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {port}, SOURCE_USER = 'root',
                 SOURCE_SSL = {tls}, SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 0, SOURCE_AUTO_POSITION = 1"
            ),
        };
        replica.sql(&format!("CHANGE {source}; START REPLICA"))?;
        replica.catch_up(self).map(|()| replica)
    }

    /// Waits until this replica shows all that `primary` has committed by now.
    ///
    /// # Errors
    ///
    /// When one of the two does not run, or it takes too long; the error shows the replica's log.
    pub fn catch_up(&self, primary: &Self) -> io::Result<()> {
        let (position, wait) = match self.is_mariadb() {
            true => ("gtid_binlog_pos", "MASTER_GTID_WAIT"),
            false => ("gtid_executed", "WAIT_FOR_EXECUTED_GTID_SET"),
        };
        let wanted = primary.sql(&format!("SELECT @@global.{position}"))?;
        if self.sql(&format!("SELECT {wait}('{wanted}', {LIMIT_S})"))? == "0" {
            return Ok(());
        }
        Err(self.with_log(&io::Error::new(io::ErrorKind::TimedOut, "the replica is behind")))
    }

    /// Lets this replica fall behind, until `START REPLICA` or its next start.
    ///
    /// # Errors
    ///
    /// When the server does not run.
    pub fn stop_replicating(&self) -> io::Result<()> {
        self.sql("STOP REPLICA").map(drop)
    }

    /// Makes a replica a primary of its own, also over restarts. What it has not applied by now is lost.
    ///
    /// # Errors
    ///
    /// When the server does not run.
    pub fn promote(&self) -> io::Result<()> {
        self.sql("STOP REPLICA; RESET REPLICA ALL; SET GLOBAL read_only = OFF")?;
        self.settings().options.push("--read-only=OFF".to_owned());
        Ok(())
    }
}
