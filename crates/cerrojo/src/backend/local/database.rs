//! The database thread of an open store. No other thread touches the database, so a hanging disk delays no task and no loss.
//!
//! Requests that are due together are one transaction. The writers of all processes queue for the write lock, a lock on the
//! file `turn`. It has a file of its own, because closing any descriptor of the database would drop SQLite's locks.

use std::{
    fs::File,
    sync::{Arc, mpsc::RecvTimeoutError},
};

use rusqlite::{Connection, OpenFlags};

use super::{
    error::{LocalError, Outcome},
    folder::{Files, Folder, Maintenance, TOUCH},
    process::Machine,
    queue::{BatchOutcome, Completion, Job, Queue},
    sockets::{PeerId, Sockets, Waker},
    spin::Spin,
    tables::Tables,
};
use crate::{
    StoreId,
    system::{self, FileId},
};

/// The state of the thread.
pub(super) struct Database {
    folder: Folder,
    lock_file: Arc<File>,
    tables: Tables,
    waker: Waker,
    /// The files that were opened. Other files at their paths would belong to another store.
    files: Files,
    maintenance: Maintenance,
}

/// The store's write lock, held until this is dropped. The kernel releases it when the process ends in any way.
struct WriteLock(Arc<File>);

impl WriteLock {
    fn take(file: &Arc<File>, folder: &Folder) -> Outcome<Self> {
        let failed = LocalError::io("take the write lock of", folder.path());
        file.lock().map_err(failed)?;
        Ok(Self(Arc::clone(file)))
    }
}

impl Drop for WriteLock {
    fn drop(&mut self) {
        if let Err(error) = system::unlock(&self.0) {
            tell!(warn, %error, "the store's write lock could not be released");
        }
    }
}

impl Database {
    pub(super) fn open(folder: Folder, machine: Machine, sockets: Arc<Sockets>) -> Outcome<Self> {
        let lock_file = Arc::new(folder.open_lock_file()?);
        let waker = Waker::new(sockets)?;
        let early = pre_open(&folder);
        let taken = WriteLock::take(&lock_file, &folder)?;
        let made = folder.make_database()?;
        let opened = still_there(early, &folder)
            .map_or_else(|| connection(&folder), Ok)
            .and_then(|db| Tables::open(db, machine));
        let tables = match opened {
            Ok(tables) => tables,
            Err(error) => {
                if made {
                    folder.remove_database();
                }
                return Err(error);
            }
        };
        if made {
            folder.sync()?;
        }
        tables.checkpoint_long_log(folder.log_bytes());
        let maintenance = Maintenance::begin(&folder)?;
        let files = folder.files()?;
        drop(taken);
        Ok(Self { folder, lock_file, tables, waker, files, maintenance })
    }

    pub(super) fn store_id(&self) -> StoreId {
        self.tables.store_id()
    }

    /// Serves batches until the store is closed.
    pub(super) fn serve(mut self, mut queue: Queue) {
        let spin = Spin::default();
        let has_more = |queue: &mut Queue| {
            queue.has_served_calls() && spin.find(|| queue.poll().then_some(())).is_some()
        };
        while has_more(&mut queue) || self.wait(&mut queue) {
            let (completions, committed) = self.serve_batch(queue.batch());
            for complete in completions {
                complete(committed.clone());
            }
        }
    }

    /// Waits for requests, and maintains the files meanwhile. False: the store is closed.
    fn wait(&mut self, queue: &mut Queue) -> bool {
        while !queue.poll() {
            match queue.wait(TOUCH) {
                Ok(()) => {}
                Err(RecvTimeoutError::Timeout) => self.maintenance.run_due(&self.folder),
                Err(RecvTimeoutError::Disconnected) => return false,
            }
        }
        true
    }

    /// Runs a batch under the write lock, and sends the wake-ups that follow from it.
    fn serve_batch(&mut self, batch: Vec<Job>) -> (Vec<Completion>, BatchOutcome<()>) {
        let write_lock = match self.take_write_lock() {
            Ok(write_lock) => write_lock,
            Err(error) => return refuse(batch, error),
        };
        let (completions, committed) = self.run_batch(batch);
        if committed.is_ok() {
            self.follow_up();
        }
        drop(write_lock);
        (completions, committed)
    }

    fn take_write_lock(&self) -> Outcome<WriteLock> {
        let write_lock = WriteLock::take(&self.lock_file, &self.folder)?;
        match self.folder.files() {
            Ok(found) if found == self.files => Ok(write_lock),
            _ => Err(LocalError::Replaced),
        }
    }

    fn run_batch(&mut self, batch: Vec<Job>) -> (Vec<Completion>, BatchOutcome<()>) {
        if let Err(error) = self.tables.begin(batch.len()) {
            return refuse(batch, error);
        }
        let completions = batch.into_iter().filter_map(|job| self.run_job(job)).collect();
        let committed = self.commit().map_err(|error| {
            self.tables.roll_back();
            Arc::new(error)
        });
        (completions, committed)
    }

    /// SQLite cannot choose inside a transaction whether to sync its commit, so this syncs the log itself.
    fn commit(&mut self) -> Outcome<()> {
        self.tables.commit()?;
        match self.tables.needs_sync() {
            true => self.folder.sync_log().map_err(LocalError::NotSynced),
            false => Ok(()),
        }
    }

    /// After some errors SQLite rolls back the whole batch. Later jobs must not commit alone.
    fn run_job(&mut self, job: Job) -> Option<Completion> {
        if self.tables.is_in_batch() {
            job(Ok(&mut self.tables))
        } else {
            job(Err(Arc::new(LocalError::RolledBack)))
        }
    }

    /// After a commit: sends wake-ups, removes dead sockets, and reserves more tokens.
    fn follow_up(&mut self) {
        loop {
            let effects = self.tables.take_effects();
            effects.gone.iter().for_each(|peer| self.waker.remove(*peer));
            let gone = self.waker.wake(&effects.wakes);
            if gone.is_empty() {
                break;
            }
            if let Err(error) = self.forget(&gone) {
                tell!(warn, %error, "processes that are gone could not be taken out of the queue");
                break;
            }
        }
        if let Err(error) = self.tables.reserve_if_low() {
            tell!(warn, %error, "no more tokens could be reserved; trying again with the next request");
        }
        self.maintenance.run_due(&self.folder);
    }

    fn forget(&mut self, gone: &[PeerId]) -> Outcome<()> {
        self.tables.begin(1)?;
        let forgotten = gone.iter().try_for_each(|peer| self.tables.forget(*peer));
        let committed = forgotten.and_then(|()| self.tables.commit());
        committed.inspect_err(|_| self.tables.roll_back())
    }
}

/// Answers a batch that cannot be begun.
fn refuse(batch: Vec<Job>, error: LocalError) -> (Vec<Completion>, BatchOutcome<()>) {
    let error = Arc::new(error);
    let completions = batch.into_iter().filter_map(|job| job(Err(Arc::clone(&error)))).collect();
    (completions, Err(error))
}

/// A connection that has read the database, and which file that was.
///
/// SQLite hangs if another thread was inside it during a fork. It had better hang here than while holding the write lock.
fn pre_open(folder: &Folder) -> Option<(Connection, FileId)> {
    let file = folder.database_in_use()?;
    let db = connection(folder).ok()?;
    // Opening the tables reports any error.
    drop(db.query_row("SELECT count(*) FROM sqlite_schema", [], |_| Ok(())));
    Some((db, file))
}

/// The connection, unless the file was replaced meanwhile. The caller has the write lock.
fn still_there(early: Option<(Connection, FileId)>, folder: &Folder) -> Option<Connection> {
    let (db, file) = early?;
    (folder.database_in_use() == Some(file)).then_some(db)
}

fn connection(folder: &Folder) -> Outcome<Connection> {
    // Only one thread uses the connection, so SQLite needs no mutex for it.
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(folder.database(), flags)?;
    // The timeout is for other tools that read the file. Our own writers hold the write lock, and never meet each other.
    connection.busy_timeout(std::time::Duration::from_secs(1))?;
    Ok(connection)
}
