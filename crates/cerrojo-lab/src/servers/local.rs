//! The embedded store: a folder, and no server.

use std::{io, path::Path, time::Duration};

use tempfile::TempDir;

use super::{
    control::{Ability, Servers, Way},
    members::no_member,
};

#[derive(Debug)]
pub(super) struct Local {
    folder: TempDir,
}

impl Local {
    pub(super) fn start() -> io::Result<Self> {
        Ok(Self { folder: tempfile::Builder::new().prefix("lab-local-").tempdir()? })
    }
}

impl Servers for Local {
    fn names(&self) -> Vec<String> {
        Vec::new()
    }

    fn ports(&self) -> Vec<u16> {
        Vec::new()
    }

    fn url(&self, _: &[u16]) -> String {
        format!("local:{}", self.folder.path().join("store").display())
    }

    fn can(&self, _: Ability) -> bool {
        false
    }

    fn await_ready(&self) -> io::Result<()> {
        Ok(())
    }

    fn leader(&self) -> io::Result<Option<usize>> {
        Ok(None)
    }

    fn freeze(&self, server: usize) -> io::Result<()> {
        Err(no_member(server))
    }

    fn thaw(&self, server: usize) -> io::Result<()> {
        Err(no_member(server))
    }

    fn kill(&self, server: usize) -> io::Result<()> {
        Err(no_member(server))
    }

    fn restart(&self, server: usize) -> io::Result<()> {
        Err(no_member(server))
    }

    fn set_clock(&self, _: usize, _: i64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn isolate(&self, _: usize, _: Way) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn rejoin(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn back_up(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn restore(&self, _: Duration) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn keep_logs(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
