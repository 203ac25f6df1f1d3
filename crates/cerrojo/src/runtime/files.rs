//! Durable replacement of a file: write and sync a [`Draft`] beside it, rename the draft, then [`sync_folder`].

#[cfg(unix)]
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::{
    fs::{self, File, Metadata},
    io::{self, Write},
    path::{Path, PathBuf},
};

/// A temporary file. Its name is removed when this is dropped, unless the file was renamed.
pub(crate) struct Draft(pub(crate) PathBuf);

/// Whether a draft must get the owner of the old file. Only root may give a file away.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum KeepOwner {
    Always,
    IfAllowed,
}

impl Draft {
    /// Creates and syncs the file, with the mode and owner of `old`. The error names the step that failed.
    pub(crate) fn write(
        &self,
        bytes: &[u8],
        old: Option<&Metadata>,
        keep: KeepOwner,
    ) -> Result<(), (&'static str, io::Error)> {
        let step = |what| move |error| (what, error);
        let mut options = File::options();
        // The draft of a private file is private from its creation.
        #[cfg(unix)]
        options.mode(old.map_or(0o666, |_| 0o600));
        let mut file =
            options.write(true).create_new(true).open(&self.0).map_err(step("create"))?;
        let take_access = |file: &File| {
            let copied = old.map_or(Ok(()), |old| copy_access(file, old, keep));
            copied.map_err(step("give the old owner and mode to"))
        };
        // A user's write clears the setuid and setgid bits. A file that may get another owner must not have them back.
        if keep == KeepOwner::IfAllowed {
            take_access(&file)?;
        }
        file.write_all(bytes).map_err(step("write"))?;
        if keep == KeepOwner::Always {
            take_access(&file)?;
        }
        file.sync_all().map_err(step("sync"))
    }

    pub(crate) fn rename(&mut self, to: &Path) -> io::Result<()> {
        fs::rename(&self.0, to).map(|()| self.0.clear())
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if self.0 != Path::new("") {
            drop(fs::remove_file(&self.0));
        }
    }
}

/// Sets the owner before the mode, because a change of owner clears the mode's special bits.
#[cfg_attr(not(unix), allow(unused_variables, reason = "only Unix has owners"))]
fn copy_access(file: &File, old: &Metadata, keep: KeepOwner) -> io::Result<()> {
    #[cfg(unix)]
    if file.metadata().map(|new| (new.uid(), new.gid()))? != (old.uid(), old.gid()) {
        match fchown(file, Some(old.uid()), Some(old.gid())) {
            Err(_) if keep == KeepOwner::IfAllowed => drop(fchown(file, None, Some(old.gid()))),
            changed => changed?,
        }
    }
    file.set_permissions(old.permissions())
}

/// Makes the names in a folder durable. Only Unix can do that.
pub(crate) fn sync_folder(folder: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(folder)?.sync_all() } else { Ok(()) }
}

pub(crate) fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
