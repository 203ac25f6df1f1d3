//! A small filesystem of its own.

use std::{ffi::CString, fs::File, io, path::Path};

use rustix::mount::{MountFlags, UnmountFlags};
use tempfile::TempDir;

use crate::{daemon::LIMIT, time::await_that};

/// A tmpfs of a given size on a temporary folder, unmounted when dropped.
#[derive(Debug)]
pub struct Disk {
    folder: TempDir,
}

impl Disk {
    /// Why there can be no disk here, if there can be none.
    #[must_use]
    pub fn unavailable() -> Option<String> {
        let why = |error| format!("a tmpfs cannot be mounted here (needs root): {error}");
        Self::new(64 * 1024).err().map(why)
    }

    /// An empty disk of `size_bytes`, rounded up to whole pages.
    ///
    /// # Errors
    ///
    /// When mounting is not allowed: see [`Disk::unavailable`].
    pub fn new(size_bytes: u64) -> io::Result<Self> {
        let folder = tempfile::Builder::new().prefix("testbed-disk-").tempdir()?;
        let size = CString::new(format!("size={size_bytes},mode=0755"))?;
        rustix::mount::mount(
            "tmpfs",
            folder.path(),
            "tmpfs",
            MountFlags::empty(),
            size.as_c_str(),
        )?;
        Ok(Self { folder })
    }

    /// Where the disk is mounted.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Gives the disk another size.
    ///
    /// # Errors
    ///
    /// When more than that is in use.
    pub fn resize(&self, size_bytes: u64) -> io::Result<()> {
        self.remount(MountFlags::empty(), &format!("size={size_bytes}"))
    }

    /// Makes the disk read-only, as soon as no file on it is open for writing. A child that is being started shares our open
    /// files for a moment.
    ///
    /// # Errors
    ///
    /// When a file is still open after a minute.
    pub fn set_read_only(&self) -> io::Result<()> {
        let remount = || self.remount(MountFlags::RDONLY, "").map(Some);
        await_that("no file open for writing", LIMIT, remount)
    }

    /// Makes the disk writable again.
    ///
    /// # Errors
    ///
    /// When mounting is not allowed any more.
    pub fn set_writable(&self) -> io::Result<()> {
        self.remount(MountFlags::empty(), "")
    }

    /// Fills all room that is left with the file `ballast`.
    ///
    /// # Errors
    ///
    /// When writing fails for another reason than a full disk.
    pub fn fill(&self) -> io::Result<()> {
        self.fill_except(0)
    }

    /// As [`Disk::fill`], but leaves `room_bytes` free, rounded down to whole pages.
    ///
    /// # Errors
    ///
    /// When writing fails for another reason than a full disk.
    pub fn fill_except(&self, room_bytes: u64) -> io::Result<()> {
        let mut ballast = self.empty_ballast()?;
        match io::copy(&mut io::repeat(0x5a), &mut ballast) {
            Err(error) if error.kind() != io::ErrorKind::StorageFull => Err(error),
            _ => ballast.set_len(ballast.metadata()?.len().saturating_sub(room_bytes)),
        }
    }

    /// Frees the room that [`Disk::fill`] took.
    ///
    /// # Errors
    ///
    /// When the disk is read-only.
    pub fn free(&self) -> io::Result<()> {
        self.empty_ballast().map(drop)
    }

    /// A removed file would keep its room while it is open, as it may be in a child that another test is starting.
    fn empty_ballast(&self) -> io::Result<File> {
        File::create(self.path().join("ballast"))
    }

    fn remount(&self, flags: MountFlags, options: &str) -> io::Result<()> {
        Ok(rustix::mount::mount_remount(self.path(), flags, options)?)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Detaches the mount, so that an open file does not keep the folder. A drop cannot report an error.
        let _ = rustix::mount::unmount(self.path(), UnmountFlags::DETACH);
    }
}
