//! File operations whose errors name the file.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use crate::process::Outcome;

pub(crate) fn read(file: &Path) -> Result<String, String> {
    fs::read(file).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).map_err(at(file))
}

/// Creates the file's folder if it is missing.
pub(crate) fn write(file: &Path, text: &str) -> Outcome {
    create_parent(file)?;
    fs::write(file, text).map_err(at(file))
}

/// Creates the folder of `to` if it is missing.
pub(crate) fn copy(from: &Path, to: &Path) -> Outcome {
    create_parent(to)?;
    fs::copy(from, to).map(drop).map_err(at(from))
}

/// Waits until no other process has locked the file, and locks it until the result is dropped.
pub(crate) fn lock(file: &Path) -> Result<fs::File, String> {
    create_parent(file)?;
    fs::File::create(file).and_then(|open| open.lock().map(|()| open)).map_err(at(file))
}

/// Leaves an empty folder.
pub(crate) fn clear(folder: &Path) -> Outcome {
    if folder.exists() {
        fs::remove_dir_all(folder).map_err(at(folder))?;
    }
    fs::create_dir_all(folder).map_err(at(folder))
}

/// The entries of a folder, sorted.
pub(crate) fn list(folder: &Path) -> Result<Vec<PathBuf>, String> {
    let entries = fs::read_dir(folder).map_err(at(folder))?;
    let paths: io::Result<Vec<_>> = entries.map(|entry| Ok(entry?.path())).collect();
    let mut paths = paths.map_err(at(folder))?;
    paths.sort();
    Ok(paths)
}

pub(crate) fn size_bytes(file: &Path) -> Result<u64, String> {
    fs::metadata(file).map(|metadata| metadata.len()).map_err(at(file))
}

/// The last part of a path.
pub(crate) fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn create_parent(file: &Path) -> Outcome {
    file.parent().map_or(Ok(()), |folder| fs::create_dir_all(folder).map_err(at(folder)))
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}
