//! The files that a server reads.

use std::{fs, path::Path};

use cerrojo_testbed::temporary_folder;
use tempfile::TempDir;

use super::command;

pub(crate) const ALL: &[&str] = &["acquire", "look", "break"];

/// An entry of the tokens file. The client's name is the bearer token's part before its first `-`.
pub(crate) fn entry(bearer: &str, prefixes: &[&str], rights: &[&str]) -> String {
    let hash = command("sh").args(["-c", "printf %s \"$0\" | sha256sum", bearer]).output().unwrap();
    let hash = String::from_utf8_lossy(&hash.stdout[..64]);
    let name = bearer.split('-').next().unwrap();
    format!(
        "[[client]]\nname = {name:?}\nsha256 = {hash:?}\nprefixes = {prefixes:?}\nrights = {rights:?}\n"
    )
}

pub(crate) struct Files(TempDir);

impl Files {
    pub(crate) fn new() -> Self {
        Self(temporary_folder("serve-files-").unwrap())
    }

    pub(crate) fn folder(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.folder().join(name).display().to_string()
    }

    /// Replaces the file in one step, and returns its path.
    pub(crate) fn put(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        fs::write(self.path("new"), content).unwrap();
        fs::rename(self.path("new"), self.path(name)).unwrap();
        self.path(name)
    }

    pub(crate) fn copy(&self, name: &str, source: &Path) -> String {
        self.put(name, fs::read(source).unwrap())
    }
}
