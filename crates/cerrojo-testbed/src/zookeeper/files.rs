//! The files in which a server keeps its data.

use std::{fs, io, path::Path};

/// Holds the latest epoch for which a member has promised to follow. The next leader takes a greater one.
const ACCEPTED_EPOCH: &str = "acceptedEpoch";

/// Makes `to` a copy of `from`, which has no folders in it.
pub(super) fn replace(to: &Path, from: &Path) -> io::Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        fs::copy(entry.path(), to.join(entry.file_name()))?;
    }
    Ok(())
}

pub(super) fn accepted_epoch(data: &Path) -> io::Result<u64> {
    fs::read_to_string(data.join(ACCEPTED_EPOCH))?.trim().parse().map_err(io::Error::other)
}

pub(super) fn set_accepted_epoch(data: &Path, epoch: u64) -> io::Result<()> {
    fs::write(data.join(ACCEPTED_EPOCH), format!("{epoch}\n"))
}
