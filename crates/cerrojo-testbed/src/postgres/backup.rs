//! Copies of a running server's files.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

use super::{
    account,
    psql::{APP, Psql, TESTBED},
    server::PostgresServer,
    template::Medium,
};
use crate::process::run;

/// A backup has all the WAL that it needs, so nothing comes from an archive.
const TO_THE_END_OF_THE_BACKUP: [&str; 4] = [
    "--restore_command=false",
    "--recovery_target=immediate",
    "--recovery_target_timeline=current",
    "--recovery_target_action=promote",
];

/// The files of a server as they were, and where the WAL stands that it has written since: what a restore to a point in time needs.
/// Made by [`PostgresServer::back_up`].
#[derive(Debug)]
pub struct PostgresBackup {
    folder: TempDir,
    wal: PathBuf,
    password: String,
}

/// Where the testbed reaches a primary.
#[derive(Clone, Debug)]
pub(super) struct Primary {
    data: PathBuf,
    socket_dir: PathBuf,
    port: u16,
    password: String,
}

/// A backup, and the point up to which its server's WAL is replayed.
#[derive(Clone, Debug)]
pub(super) struct Restore {
    data: PathBuf,
    wal: PathBuf,
    password: String,
    point: String,
}

impl PostgresServer {
    /// Copies the server's files as they are now, to restore them to a later point in time:
    /// [`PostgresBuilder::restored`](crate::PostgresBuilder::restored).
    ///
    /// # Errors
    ///
    /// When the server does not run, or has no room.
    pub fn back_up(&self) -> io::Result<PostgresBackup> {
        PostgresBackup::of(self, self.data().join("pg_wal"))
    }

    /// Names this point in time, for [`PostgresBuilder::restored`](crate::PostgresBuilder::restored).
    ///
    /// # Errors
    ///
    /// When the server does not run.
    pub fn mark_restore_point(&self, name: &str) -> io::Result<()> {
        // The point alone stays in the WAL's buffer for a while, where a restore does not find it. A transaction with an id
        // flushes it at its commit.
        self.superuser_sql(&format!(
            "SET synchronous_commit = local; SELECT pg_create_restore_point('{name}'), txid_current()"
        ))
        .map(drop)
    }

    /// Kills the server, and restores it on the same port to the point in time at which its own `backup` ended. Returns once it
    /// takes writes.
    ///
    /// The server remembers all its timelines, as with a shared WAL archive. So each restore starts a later one.
    ///
    /// # Errors
    ///
    /// When the files cannot be put back, or as [`PostgresBuilder::start`](crate::PostgresBuilder::start).
    pub fn restore(&self, backup: &PostgresBackup) -> io::Result<()> {
        self.kill()?;
        let copy = backup.folder.path().join("data");
        copy_timelines(&self.data().join("pg_wal"), &copy.join("pg_wal"))?;
        fs::remove_dir_all(self.data())?;
        prepare_recovery(&copy, self.data())?;
        self.start_with(&TO_THE_END_OF_THE_BACKUP)?;
        self.await_writes()
    }
}

impl PostgresBackup {
    pub(super) fn of(server: &PostgresServer, wal: PathBuf) -> io::Result<Self> {
        let folder = account::folder(&Medium::Disk.place(), "testbed-backup-")?;
        let primary = Primary::of(server);
        primary.copy_files(&folder.path().join("data"))?;
        Ok(Self { folder, wal, password: primary.password })
    }

    pub(super) fn up_to(&self, point: &str) -> Restore {
        let (data, wal) = (self.folder.path().join("data"), self.wal.clone());
        Restore { data, wal, password: self.password.clone(), point: point.to_owned() }
    }
}

impl Primary {
    pub(super) fn of(server: &PostgresServer) -> Self {
        let (data, socket_dir) = (server.data().to_owned(), server.socket_dir().to_owned());
        Self { data, socket_dir, port: server.port(), password: server.password().to_owned() }
    }

    /// Copies the primary to `data`, marks the copy as a standby, and returns the password.
    pub(super) fn copy(&self, data: &Path) -> io::Result<&str> {
        self.copy_files(data)?;
        account::write(&data.join("standby.signal"), "")?;
        Ok(&self.password)
    }

    /// The setting that its standby needs.
    pub(super) fn option(&self) -> (String, String) {
        let (host, port) = (self.socket_dir.display(), self.port);
        ("primary_conninfo".to_owned(), format!("host={host} port={port} user={TESTBED}"))
    }

    /// Copies the files by the low-level procedure of PostgreSQL's manual, since `pg_basebackup` refuses a server that is newer
    /// than itself.
    fn copy_files(&self, data: &Path) -> io::Result<()> {
        let (folder, port, user, database) = (&self.socket_dir, self.port, TESTBED, APP);
        let psql = Psql { folder, port, user, password: "", database };
        let (from, to) = (self.data.display(), data.display());
        // The beginning and the end have to be told on one connection. The WAL up to the end belongs to the copy.
        let label = psql.run(&format!(
            "SELECT :SERVER_VERSION_NUM < 150000 AS is_old \\gset
             \\o /dev/null
             \\if :is_old
             SELECT pg_start_backup('testbed', true, false);
             \\else
             SELECT pg_backup_start('testbed', true);
             \\endif
             \\! cp --archive '{from}' '{to}'
             \\o
             \\if :is_old
             SELECT labelfile FROM pg_stop_backup(false, false);
             \\else
             SELECT labelfile FROM pg_backup_stop(false);
             \\endif
             \\! cp --archive '{from}/pg_wal/.' '{to}/pg_wal'\n"
        ))?;
        fs::remove_file(data.join("postmaster.pid"))?;
        account::write(&data.join("backup_label"), label + "\n")
    }
}

impl Restore {
    /// Copies the backup to `data`, marks it for recovery, and returns its server's password.
    pub(super) fn copy(&self, data: &Path) -> io::Result<&str> {
        prepare_recovery(&self.data, data)?;
        Ok(&self.password)
    }

    /// The settings of the restore.
    pub(super) fn options(&self) -> [(String, String); 3] {
        let wal = self.wal.display();
        [
            ("restore_command", format!("cp \"{wal}/%f\" \"%p\"")),
            ("recovery_target_name", self.point.clone()),
            ("recovery_target_action", "promote".to_owned()),
        ]
        .map(|(name, value)| (name.to_owned(), value))
    }
}

fn prepare_recovery(backup: &Path, data: &Path) -> io::Result<()> {
    run(Command::new("cp").arg("-a").arg(backup).arg(data))?;
    account::write(&data.join("recovery.signal"), "")
}

/// A server takes the first timeline for which it finds no history file.
fn copy_timelines(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|it| it == "history") {
            account::write(&to.join(entry.file_name()), fs::read(entry.path())?)?;
        }
    }
    Ok(())
}
