//! The store's folder: private, on a local disk, protected from cleaners of temporary files, and with disk space reserved for
//! renewals.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::{
    fs::{
        AtFlags, CWD, FallocateFlags, FlockOperation, Timespec, Timestamps, UTIME_NOW, fallocate,
        flock, utimensat,
    },
    io::Errno,
};

use super::error::LocalError;
use crate::{clock::Instant, runtime::files::sync_folder};

/// The files of a store.
const DATABASE: &str = "locks.db";
const LOG: &str = "locks.db-wal";
const INDEX: &str = "locks.db-shm";
const LOCK_FILE: &str = "turn";
const WAKE: &str = "wake";
/// SQLite's rollback journal, left behind if the creation of a store was interrupted.
const JOURNAL: &str = "locks.db-journal";

/// The space reserved for the write-ahead log, so that renewals and releases work on a full disk. Deleting a padding file would
/// not help: the program that fills the disk would take that space.
pub(super) const LOG_ROOM: u64 = 4_352 * 1_024;
/// The smallest reservation that is worth making.
const LOG_ROOM_MIN: u64 = 64 * 1_024;

/// Device and inode.
pub(super) type FileId = (u64, u64);
/// Database, write-ahead log and its index.
pub(super) type Files = [FileId; 3];

/// Filesystems that several machines may have mounted: their clocks and process ids say nothing to each other.
///
/// The numbers are from `linux/magic.h`, statfs(2), and GNU coreutils (`src/stat.c`, marked "remote"). Local stacked
/// filesystems such as overlayfs are not included.
const SHARED_FILESYSTEMS: &[(u64, &str)] = &[
    (0x6969, "NFS"),
    (0x517B, "SMB"),
    (0xFE53_4D42, "SMB2"),
    (0xFF53_4D42, "CIFS"),
    (0x0102_1997, "9p"),
    (0x6573_5546, "FUSE or virtiofs"),
    (0x00C3_6400, "Ceph"),
    (0x0BD0_0BD0, "Lustre"),
    (0x0116_1970, "GFS2"),
    (0x7461_636F, "OCFS2"),
    (0x5346_414F, "AFS"),
    (0x6B41_4653, "kAFS"),
    (0x7375_7245, "Coda"),
    (0x786F_4256, "VirtualBox shared folder"),
    (0x2003_0528, "OrangeFS"),
    (0x1983_0326, "FhGFS/BeeGFS"),
    (0x4750_4653, "GPFS"),
    (0x6163_6673, "ACFS"),
    (0xAAD7_AAEA, "PanFS"),
    (0xBEEF_DEAD, "SNFS/StorNext"),
    (0xA501_FCF5, "VxFS"),
    (0x0131_11A8, "IBRIX"),
    (0x564C, "NCP"),
    (0xBACB_ACBC, "VMware shared folder"),
    (0x7C7C_6673, "Parallels shared folder"),
];

/// The folder of one store.
#[derive(Clone, Debug)]
pub(super) struct Folder(PathBuf);

impl Folder {
    /// Creates the folder for this user only, if it is missing, and checks its filesystem.
    pub(super) fn prepare(path: PathBuf) -> Result<Self, LocalError> {
        let made = make_private(&path)?;
        check_filesystem(&path)?;
        let folder = Self(path);
        folder.keep_others_out()?;
        make_private(&folder.wake())?;
        if made {
            folder.sync()?;
            folder.sync_parent()?;
        }
        Ok(folder)
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) fn database(&self) -> PathBuf {
        self.0.join(DATABASE)
    }

    pub(super) fn wake(&self) -> PathBuf {
        self.0.join(WAKE)
    }

    /// Opens the file on which writers take the write lock.
    pub(super) fn open_lock_file(&self) -> Result<File, LocalError> {
        let path = self.0.join(LOCK_FILE);
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(&path);
        file.map_err(LocalError::io("open", &path))
    }

    /// Makes the database file as an empty one of mode 0600, if there is none. True: made.
    ///
    /// Only a file that did not exist is opened here: closing a second descriptor of a database that SQLite has
    /// open in this process would drop SQLite's locks.
    pub(super) fn make_database(&self) -> Result<bool, LocalError> {
        let path = self.database();
        match OpenOptions::new().create_new(true).write(true).mode(0o600).open(&path) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            Err(error) => Err(LocalError::Io { what: "create", path, error }),
        }
    }

    /// Removes a database whose creation has failed.
    pub(super) fn remove_database(&self) {
        for suffix in ["", "-wal", "-shm"] {
            let mut path = self.database().into_os_string();
            path.push(suffix);
            if let Err(error) = fs::remove_file(&path)
                && error.kind() != io::ErrorKind::NotFound
            {
                tell!(warn, ?path, %error, "an incomplete database file could not be removed");
            }
        }
    }

    /// The size of the write-ahead log, 0 if there is none.
    pub(super) fn log_bytes(&self) -> u64 {
        fs::metadata(self.0.join(LOG)).map_or(0, |metadata| metadata.len())
    }

    /// Makes all commits durable. Those that have left the write-ahead log were synced by their checkpoint.
    pub(super) fn sync_log(&self) -> std::io::Result<()> {
        OpenOptions::new().write(true).open(self.0.join(LOG))?.sync_data()
    }

    /// Reserves as much space for the write-ahead log as possible. SQLite has no locks on that file, so it may be
    /// opened.
    fn reserve_log(&self) {
        let Ok(log) = OpenOptions::new().write(true).open(self.0.join(LOG)) else {
            return;
        };
        let taken = log.metadata().map_or(0, |metadata| metadata.blocks() * 512);
        if taken >= LOG_ROOM {
            return;
        }
        let rooms = std::iter::successors(Some(LOG_ROOM), |room| Some(room / 2));
        for room in rooms.take_while(|room| *room >= LOG_ROOM_MIN) {
            match fallocate(&log, FallocateFlags::KEEP_SIZE, 0, room) {
                Err(Errno::NOSPC | Errno::DQUOT) => {}
                reserved => {
                    tell!(trace, room, ?reserved, "reserving space for the write-ahead log");
                    return;
                }
            }
        }
    }

    /// Updates the timestamps of all files, by name: opening them would drop SQLite's locks.
    fn touch(&self) {
        let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
        let now = Timestamps { last_access: now, last_modification: now };
        for name in ["", DATABASE, LOG, INDEX, LOCK_FILE, WAKE] {
            if let Err(error) = utimensat(CWD, self.0.join(name), &now, AtFlags::empty()) {
                tell!(debug, name, %error, "cannot update the timestamps of a store file");
            }
        }
    }

    /// The folder itself.
    fn open(&self) -> Result<File, LocalError> {
        let path = self.0.clone();
        File::open(&path).map_err(LocalError::io("open", &path))
    }

    /// The files that are now at the database's paths.
    pub(super) fn files(&self) -> Result<Files, LocalError> {
        let id = |name| metadata(&self.0.join(name)).map(|metadata| id_of(&metadata));
        Ok([id(DATABASE)?, id(LOG)?, id(INDEX)?])
    }

    /// Which file the database is, if it is more than an empty file that was just made.
    pub(super) fn database_in_use(&self) -> Option<FileId> {
        let metadata = fs::metadata(self.database()).ok()?;
        (metadata.len() > 0).then(|| id_of(&metadata))
    }

    /// Makes the names in the folder durable.
    pub(super) fn sync(&self) -> Result<(), LocalError> {
        sync(&self.0)
    }

    fn sync_parent(&self) -> Result<(), LocalError> {
        let absolute = std::path::absolute(&self.0).map_err(LocalError::io("find", &self.0))?;
        absolute.parent().map_or(Ok(()), sync)
    }

    /// Makes the folder private if it contains only the store. It may have been made by hand, or given to a group.
    fn keep_others_out(&self) -> Result<(), LocalError> {
        let metadata = metadata(&self.0)?;
        let (owner, user) = (metadata.uid(), rustix::process::geteuid().as_raw());
        if owner != user {
            return Err(LocalError::NotOurs { path: self.0.clone(), owner, user });
        }
        let mode = metadata.mode() & 0o7777;
        if mode & 0o077 == 0 {
            return Ok(());
        }
        // A world-writable folder may already have been tampered with.
        if mode & 0o002 != 0 || !self.has_only_a_store_of(user) {
            return Err(LocalError::NotPrivate { path: self.0.clone(), mode: mode & 0o777 });
        }
        let closed = fs::set_permissions(&self.0, Permissions::from_mode(mode & !0o077));
        closed.map_err(LocalError::io("restrict the permissions of", &self.0))
    }

    fn has_only_a_store_of(&self, user: u32) -> bool {
        let is_ours = |entry: io::Result<fs::DirEntry>| -> io::Result<bool> {
            let entry = entry?;
            let names = [DATABASE, LOG, INDEX, JOURNAL, LOCK_FILE, WAKE];
            let metadata = entry.metadata()?;
            let is_known = names.iter().any(|name| entry.file_name() == *name);
            Ok(is_known && metadata.uid() == user && !metadata.is_symlink())
        };
        let entries = fs::read_dir(&self.0);
        entries.is_ok_and(|mut entries| entries.all(|entry| is_ours(entry).unwrap_or(false)))
    }
}

fn id_of(metadata: &fs::Metadata) -> FileId {
    (metadata.dev(), metadata.ino())
}

/// Makes a folder of mode 0700, whatever the umask. True: it was not there.
fn make_private(path: &Path) -> Result<bool, LocalError> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_dir() => return Ok(false),
        Ok(_) => return Err(LocalError::NotAFolder(path.to_owned())),
        // Creating the folder reports any error.
        Err(_) => {}
    }
    let failed = LocalError::io("create the folder", path);
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed)?;
    fs::set_permissions(path, Permissions::from_mode(0o700)).map_err(failed)?;
    Ok(true)
}

fn metadata(path: &Path) -> Result<fs::Metadata, LocalError> {
    fs::metadata(path).map_err(LocalError::io("read the metadata of", path))
}

fn sync(path: &Path) -> Result<(), LocalError> {
    sync_folder(path).map_err(LocalError::io("sync", path))
}

fn check_filesystem(path: &Path) -> Result<(), LocalError> {
    let stat = rustix::fs::statfs(path).map_err(LocalError::io("check the filesystem of", path))?;
    // The kernel's number has 32 bits; its type here is signed on some machines.
    let magic = u64::try_from(stat.f_type).unwrap_or_default() & 0xFFFF_FFFF;
    match shared_filesystem(magic) {
        Some(filesystem) => Err(LocalError::Shared { path: path.to_owned(), filesystem }),
        None => Ok(()),
    }
}

fn shared_filesystem(magic: u64) -> Option<&'static str> {
    SHARED_FILESYSTEMS.iter().find(|(number, _)| *number == magic).map(|(_, name)| *name)
}

/// How often the timestamps are updated. Cleaners of temporary folders count in days.
pub(super) const TOUCH: Duration = Duration::from_secs(60 * 60);
/// How often a busy store reserves the log's space again: truncating the log frees it.
const RESERVE: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Maintenance {
    /// The folder, held open with a shared lock, which systemd-tmpfiles respects.
    folder: File,
    reserve_at: Instant,
    touch_at: Instant,
}

impl Maintenance {
    /// The caller has the write lock.
    pub(super) fn begin(folder: &Folder) -> Result<Self, LocalError> {
        let now = Instant::now();
        let mut maintenance = Self { folder: folder.open()?, reserve_at: now, touch_at: now };
        maintenance.run_due(folder);
        Ok(maintenance)
    }

    /// Runs the tasks that are due.
    pub(super) fn run_due(&mut self, folder: &Folder) {
        let now = Instant::now();
        if now >= self.reserve_at {
            folder.reserve_log();
            self.reserve_at = now + RESERVE;
        }
        if now >= self.touch_at {
            // Fails while a cleaner holds the lock. The next round tries again.
            let locked = flock(&self.folder, FlockOperation::NonBlockingLockShared);
            tell!(trace, ?locked, "locking the folder against temporary-file cleaners");
            folder.touch();
            self.touch_at = now + TOUCH;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filesystems_of_several_machines_are_refused_by_name() {
        let cases = [
            (0x6969, "NFS"),
            (0xFF53_4D42, "CIFS"),
            (0x0102_1997, "9p"),
            (0x6573_5546, "FUSE or virtiofs"),
            (0x0BD0_0BD0, "Lustre"),
            (0x7461_636F, "OCFS2"),
            (0x4750_4653, "GPFS"),
            (0x6163_6673, "ACFS"),
            (0xAAD7_AAEA, "PanFS"),
            (0xBEEF_DEAD, "SNFS/StorNext"),
            (0xA501_FCF5, "VxFS"),
            (0xBACB_ACBC, "VMware shared folder"),
        ];
        for (magic, name) in cases {
            assert_eq!(shared_filesystem(magic), Some(name));
        }
        for local in [0xEF53_u64, 0x5846_5342, 0x9123_683E, 0x0102_1994, 0x794C_7630] {
            assert_eq!(shared_filesystem(local), None);
        }
    }
}
