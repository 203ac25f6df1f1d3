//! The embedded store: a folder, and no server.

use std::{
    fs::{self, DirBuilder, File, TryLockError},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    time::Duration,
};

use cerrojo::Deadline;
use cerrojo_testbed::temporary_folder;
use tempfile::TempDir;

use super::control::{Ability, Latest, Servers, Way, no_member, unable};
use crate::{blocking, interrupt};

const DATABASE: &str = "locks.db";
const LOG: &str = "locks.db-wal";

/// How long a backup waits for the clients.
const FILE_LOCK_LIMIT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Local {
    folder: TempDir,
    copy: Latest<TempDir>,
}

impl Local {
    pub(super) fn start() -> io::Result<Self> {
        let store = Self { folder: temporary_folder("lab-local-")?, copy: Latest::none() };
        // Creates the store now, so that each backup has the store id.
        blocking::init(&store.url(&[]))?;
        Ok(store)
    }

    fn store(&self) -> PathBuf {
        self.folder.path().join("store")
    }
}

impl Servers for Local {
    fn names(&self) -> Vec<String> {
        Vec::new()
    }

    fn ports(&self) -> Vec<u16> {
        Vec::new()
    }

    fn url(&self, _: &[u16]) -> String {
        format!("local:{}", self.store().display())
    }

    fn can(&self, ability: Ability) -> bool {
        ability == Ability::Restore
    }

    fn await_ready(&self) -> io::Result<()> {
        Ok(())
    }

    fn leader(&self) -> io::Result<Option<usize>> {
        Ok(None)
    }

    fn freeze(&self, server: usize) -> io::Result<()> {
        Err(no_member(server))
    }

    fn thaw(&self, server: usize) -> io::Result<()> {
        Err(no_member(server))
    }

    fn kill(&self, server: usize) -> io::Result<()> {
        Err(no_member(server))
    }

    fn restart(&self, server: usize) -> io::Result<()> {
        Err(no_member(server))
    }

    fn set_clock(&self, _: usize, _: i64) -> io::Result<()> {
        Err(unable(Ability::Clock))
    }

    fn isolate(&self, _: usize, _: Way) -> io::Result<()> {
        Err(unable(Ability::Isolate))
    }

    fn rejoin(&self) -> io::Result<()> {
        Ok(())
    }

    fn back_up(&self) -> io::Result<()> {
        self.copy.renew(|| {
            let copy = temporary_folder("lab-local-copy-")?;
            let _file_lock = take_file_lock(&self.store())?;
            copy_database(&self.store(), copy.path()).map(|()| copy)
        })
    }

    fn restore(&self, _: Duration) -> io::Result<()> {
        // The store's page also waits for a minute, since tokens can be that far ahead of the clock. That happens only after a
        // reboot.
        self.copy.restore(|copy| {
            fs::remove_dir_all(self.store())?;
            DirBuilder::new().mode(0o700).create(self.store())?;
            copy_database(copy.path(), &self.store())
        })?;
        // The first grant raises the tokens to its client's clock, so that clock must be right.
        blocking::await_grant(&self.url(&[]), Duration::ZERO)
    }

    fn keep_logs(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}

/// Takes the store's file lock, whose file is named `turn`. No client writes until the file is dropped. A client that is frozen
/// while it has the file lock keeps us out.
fn take_file_lock(store: &Path) -> io::Result<File> {
    let (file, deadline) = (File::open(store.join("turn"))?, Deadline::after(FILE_LOCK_LIMIT));
    while !deadline.has_passed() {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => interrupt::sleep(Duration::from_millis(1))?,
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
    Err(io::Error::new(io::ErrorKind::TimedOut, "a client does not release the store's file lock"))
}

/// Closing these files drops a process's locks on them, so this process must not have the store open.
fn copy_database(from: &Path, to: &Path) -> io::Result<()> {
    // The log goes first: the last client that closes the store moves it into the database, and removes it.
    match fs::copy(from.join(LOG), to.join(LOG)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => fs::copy(from.join(DATABASE), to.join(DATABASE)).map(drop),
    }
}
