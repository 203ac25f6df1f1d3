//! The files of a fresh cluster, on disk or in memory. Each process makes them once, and copies them for each server.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

use tempfile::TempDir;

use super::{
    account,
    psql::{APP, TESTBED},
};
use crate::{process::run, sweeper::LastingFolder};

/// The name of the cluster's folder within the template's folder.
const DATA: &str = "template";

/// A cluster that has never run, and its superuser's password.
#[derive(Debug)]
pub(super) struct Template {
    folder: LastingFolder,
    password: String,
}

impl Template {
    /// This process's template on `medium`. The first caller makes it, and all others wait.
    pub(super) fn on(medium: Medium) -> io::Result<&'static Self> {
        static DISK: OnceLock<Result<Template, String>> = OnceLock::new();
        static MEMORY: OnceLock<Result<Template, String>> = OnceLock::new();
        let place = match medium {
            Medium::Disk => &DISK,
            Medium::Memory => &MEMORY,
        };
        let made = place.get_or_init(|| Self::make(medium).map_err(|error| error.to_string()));
        made.as_ref().map_err(|error| io::Error::other(error.clone()))
    }

    /// A folder for one more server, within the template's. A server whose folder is gone ends by itself within a minute.
    pub(super) fn server_folder(&self) -> io::Result<TempDir> {
        account::folder(self.folder.path(), "server-")
    }

    /// Copies the template to `data`, which must not exist yet, and returns the password of `postgres`.
    pub(super) fn copy(&self, data: &Path) -> io::Result<&str> {
        run(Command::new("cp").arg("-a").arg(self.folder.path().join(DATA)).arg(data))?;
        Ok(&self.password)
    }

    fn make(medium: Medium) -> io::Result<Self> {
        let folder = LastingFolder::of(account::folder(&medium.place(), "testbed-postgres-")?)?;
        let password = password()?;
        initialize(folder.path(), &password)?;
        populate(folder.path())?;
        Ok(Self { folder, password })
    }
}

fn initialize(folder: &Path, password: &str) -> io::Result<()> {
    let file = folder.join("password");
    account::write(&file, password)?;
    let mut initdb = account::command(&account::program("initdb")?)?;
    initdb.arg("--pgdata").arg(folder.join(DATA)).arg("--pwfile").arg(file).arg("--no-sync");
    initdb.args(["--username=postgres", "--auth=scram-sha-256"]);
    run(initdb.args(["--no-locale", "--encoding=UTF8"]))
}

/// Creates the testbed's role and database in single-user mode, which needs no connection and takes one statement on each line.
fn populate(folder: &Path) -> io::Result<()> {
    let script = folder.join("script");
    let roles = format!("CREATE ROLE {TESTBED} SUPERUSER LOGIN REPLICATION\n");
    fs::write(&script, format!("{roles}CREATE DATABASE {APP}\n"))?;
    let mut postgres = account::command(&account::program("postgres")?)?;
    postgres.args(["--single", "-F", "-D"]).arg(folder.join(DATA)).arg("postgres");
    run(postgres.stdin(File::open(script)?))
}

fn password() -> io::Result<String> {
    let mut bytes = [0; 16];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// A filesystem in memory, on every Linux; in containers it is often small.
const MEMORY: &str = "/dev/shm";

/// Room for some servers of several tests at once.
const MEMORY_BYTES_MIN: u64 = 1 << 30;

/// The longest usable path of the temporary folder. The kernel takes at most 107 bytes for the path of a unix socket, and our
/// own folders need the rest.
const PLACE_BYTES_MAX: usize = 45;

/// Where temporary folders go if the usual place has too long a name.
const SHORT: &str = "/tmp";

/// The storage for a server's files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Medium {
    /// Where temporary folders are.
    #[default]
    Disk,
    /// Memory, if it has room. A cluster is a thousand small files: they cost a filesystem much to make and remove.
    Memory,
}

impl Medium {
    /// Where its folders go.
    pub(super) fn place(self) -> PathBuf {
        let usual = std::env::temp_dir();
        if self == Self::Memory && room_bytes(Path::new(MEMORY)) >= MEMORY_BYTES_MIN {
            PathBuf::from(MEMORY)
        } else if usual.as_os_str().len() <= PLACE_BYTES_MAX {
            usual
        } else {
            PathBuf::from(SHORT)
        }
    }
}

/// The free bytes at `place`, or 0 if they cannot be read.
fn room_bytes(place: &Path) -> u64 {
    rustix::fs::statvfs(place).map_or(0, |it| it.f_bavail.saturating_mul(it.f_frsize))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_that_is_missing_has_no_room() {
        assert_eq!(room_bytes(Path::new("/no/such/folder")), 0);
        assert_ne!(room_bytes(Path::new("/tmp")), 0);
    }
}
