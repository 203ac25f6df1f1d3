//! A copy of a server's data.

use std::{io, path::PathBuf};

use tempfile::TempDir;

use crate::sweeper::temporary_folder;

/// A copy of the data of Redis, MySQL, etcd or ZooKeeper, removed when dropped. It can be restored any number of times.
#[derive(Debug)]
pub struct Backup(TempDir);

impl Backup {
    pub(crate) fn new() -> io::Result<Self> {
        temporary_folder("testbed-backup-").map(Self)
    }

    /// The file or folder that holds the data.
    pub(crate) fn data(&self) -> PathBuf {
        self.0.path().join("data")
    }
}
