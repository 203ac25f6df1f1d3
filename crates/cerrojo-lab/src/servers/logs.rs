//! The servers' logs as files that outlast them.

use std::{fs, io, iter::zip, path::Path};

/// Writes each log to `NAME.log` in `folder`.
pub(super) fn keep(
    folder: &Path,
    names: Vec<String>,
    logs: impl IntoIterator<Item = io::Result<String>>,
) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    zip(names, logs).try_for_each(|(name, log)| fs::write(folder.join(name + ".log"), log?))
}
