//! Adds events to a history that several processes write.

use std::{
    fs::File,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use serde::Serialize;

use super::{Event, Note};

/// A history that is open for appending. Clones share the file.
#[derive(Clone, Debug)]
pub struct HistoryFile {
    file: Arc<File>,
    path: PathBuf,
}

impl HistoryFile {
    /// Opens the file, and creates it if it is missing.
    ///
    /// # Errors
    ///
    /// When it cannot be opened.
    pub fn append_to(path: &Path) -> io::Result<Self> {
        let file = File::options().create(true).append(true).open(path)?;
        Ok(Self { file: Arc::new(file), path: path.to_owned() })
    }

    /// The path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Adds the events in one write, so that no line of another process comes between them.
    ///
    /// # Errors
    ///
    /// When the file cannot be written.
    pub fn add(&self, events: &[Event]) -> io::Result<()> {
        self.write(events)
    }

    /// Adds a note.
    ///
    /// # Errors
    ///
    /// When the file cannot be written.
    pub fn note(&self, note: Note) -> io::Result<()> {
        self.write(&[note])
    }

    fn write(&self, events: &[impl Serialize]) -> io::Result<()> {
        let mut lines = Vec::new();
        for event in events {
            serde_json::to_writer(&mut lines, event)?;
            lines.push(b'\n');
        }
        (&*self.file).write_all(&lines)
    }
}
