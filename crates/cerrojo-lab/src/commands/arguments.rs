//! Arguments that several commands take.

use std::{
    fs,
    io::{self, Write},
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use tempfile::NamedTempFile;

use super::exit::Failure;
use crate::terminal;

/// The TTLs that every store takes, and that keep a run short.
const TTLS: std::ops::RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(30);

/// Reads `--ttl`.
pub(super) fn ttl(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let seconds = match (number.trim().parse::<f64>(), unit) {
        (Ok(number), "" | "s") => Some(number),
        (Ok(number), "ms") => Some(number / 1000.0),
        _ => None,
    };
    let ttl = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    ttl.filter(|ttl| TTLS.contains(ttl))
        .ok_or_else(|| "give a time from 1s to 30s, such as 2s or 1500ms".to_owned())
}

/// The seed that was given, or else a new one that is short enough to type.
#[allow(clippy::disallowed_methods, reason = "the one source of chance; the seed is printed")]
pub(super) fn seed(given: Option<u64>) -> u64 {
    given.unwrap_or_else(|| rand::random_range(1..1_000_000))
}

/// A file that a command writes at its end. It is opened first, so that a wrong path does not cost a run.
#[derive(Debug)]
pub(super) struct Output {
    path: PathBuf,
    /// `None` for a device or a pipe, which cannot be replaced.
    draft: Option<NamedTempFile>,
}

impl Output {
    pub(super) fn open(path: Option<&Path>) -> Result<Option<Self>, Failure> {
        let cannot = |path: &Path, error: io::Error| {
            let why = match error.kind() {
                io::ErrorKind::NotFound => "its folder does not exist".to_owned(),
                kind => kind.to_string(),
            };
            Failure::bad_input(format!("cannot write {}: {why}", path.display()))
        };
        path.map(|path| Self::at(path).map_err(|error| cannot(path, error))).transpose()
    }

    fn at(path: &Path) -> io::Result<Self> {
        let draft = match fs::metadata(path) {
            Ok(there) if there.is_dir() => return Err(io::ErrorKind::IsADirectory.into()),
            Ok(there) if !there.is_file() => None,
            _ if path.is_symlink() => None,
            _ => {
                let folder = std::path::absolute(path)?.with_file_name("");
                let mut draft = tempfile::Builder::new();
                Some(draft.permissions(fs::Permissions::from_mode(0o666)).tempfile_in(folder)?)
            }
        };
        Ok(Self { path: path.to_owned(), draft })
    }

    /// Whether writing this file would replace `other`.
    pub(super) fn is(&self, other: &Path) -> bool {
        let identity = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
        self.path == other
            || identity(other).is_some_and(|other| identity(&self.path) == Some(other))
    }

    /// Replaces the file as a whole.
    pub(super) fn save(self, content: &[u8]) -> io::Result<()> {
        let Self { path, draft } = self;
        let saved = match draft {
            Some(mut draft) => {
                draft.write_all(content).and_then(|()| Ok(draft.persist(&path).map(drop)?))
            }
            None => fs::write(&path, content),
        };
        let cannot = |error| io::Error::other(format!("cannot write {}: {error}", path.display()));
        saved.map_err(cannot)
    }

    /// As [`save`](Self::save), and says where the file is.
    pub(super) fn save_and_tell(self, content: &[u8]) -> io::Result<()> {
        let path = self.path.display().to_string();
        self.save(content)?;
        terminal::line(format_args!("Wrote {}", terminal::Plain(&path)));
        Ok(())
    }
}
