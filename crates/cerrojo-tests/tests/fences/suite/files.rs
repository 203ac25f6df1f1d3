//! A file, a log, and a state file around a resource that has a lock of its own.

use std::{
    fs::{self, File},
    path::PathBuf,
};

use cerrojo::{
    FencedGuard, Share,
    fence::{FileError, file::FencedFile, log::FencedLog, state::StateFile},
};
use cerrojo_fence_suite::{Client, Failure, Rejection, Storage};
use cerrojo_tests::fenced_value::{cut_states_short, lose_states};
use tempfile::TempDir;

use super::set_up::{ALL, SetUp};

pub(super) const FILE: SetUp<Folder, OfFile> = SetUp {
    name: "file",
    can: ALL,
    fresh: Folder::new,
    open: |path| Box::pin(async move { Ok(OfFile(FencedFile::at(path))) }),
};
pub(super) const LOG: SetUp<Folder, OfLog> = SetUp {
    name: "log",
    can: ALL,
    fresh: Folder::new,
    open: |path| Box::pin(async move { Ok(OfLog(FencedLog::at(path))) }),
};
pub(super) const STATE_FILE: SetUp<Folder, OfStateFile> = SetUp {
    name: "state-file",
    can: ALL,
    fresh: Folder::new,
    open: |path| Box::pin(async move { Ok(OfStateFile(path.into())) }),
};

pub(super) struct Folder(TempDir);

impl Folder {
    pub(super) fn new() -> Result<Self, Failure> {
        Ok(Self(cerrojo_testbed::temporary_folder("fence-")?))
    }
}

impl Storage for Folder {
    fn address(&self) -> String {
        self.0.path().join("value").display().to_string()
    }

    /// Files have no process. The program `fenced_file` has their power losses.
    fn restart(&mut self) -> Result<(), Failure> {
        Ok(())
    }

    fn lose_state(&mut self) -> Result<(), Failure> {
        lose_states(self.0.path())
    }

    fn cut_state_short(&mut self) -> Result<(), Failure> {
        cut_states_short(self.0.path())
    }
}

pub(super) fn rejection(error: FileError) -> Rejection {
    match error {
        FileError::Stale(_) | FileError::OtherStore { .. } | FileError::ReadOnly(_) => {
            Rejection::Refused
        }
        other => other.into(),
    }
}

pub(super) struct OfFile(FencedFile);

impl Client for OfFile {
    async fn read(&mut self, guard: &FencedGuard) -> Result<String, Rejection> {
        let contents = self.0.under(guard).read().await.map_err(rejection)?;
        Ok(String::from_utf8(contents.unwrap_or_default())?)
    }

    async fn write(
        &mut self,
        guard: &FencedGuard,
        value: String,
        checked: fn(),
    ) -> Result<(), Rejection> {
        let change = move |_: Option<&[u8]>| {
            checked();
            value
        };
        self.0.under(guard).update(change).await.map_err(rejection)
    }
}

/// The value is the last record.
pub(super) struct OfLog(FencedLog);

impl Client for OfLog {
    async fn read(&mut self, guard: &FencedGuard) -> Result<String, Rejection> {
        let last = self.0.under(guard).read().await.map_err(rejection)?.last().transpose()?;
        Ok(String::from_utf8(last.map(|record| record.bytes).unwrap_or_default())?)
    }

    async fn write(
        &mut self,
        guard: &FencedGuard,
        value: String,
        checked: fn(),
    ) -> Result<(), Rejection> {
        checked();
        self.0.under(guard).append(value).await.map_err(rejection)
    }
}

pub(super) struct OfStateFile(pub(super) PathBuf);

impl OfStateFile {
    pub(super) fn own_lock(&self) -> Result<File, Rejection> {
        let file = File::create(self.0.with_extension("own-lock"))?;
        file.lock()?;
        Ok(file)
    }

    pub(super) async fn admit(&self, guard: &FencedGuard) -> Result<(), Rejection> {
        StateFile::of(&self.0).under(guard).admit().await.map(drop).map_err(rejection)
    }

    pub(super) fn replace(&self, value: &str) -> Result<(), Rejection> {
        let draft = self.0.with_extension(std::process::id().to_string());
        Ok(fs::write(&draft, value).and_then(|()| fs::rename(draft, &self.0))?)
    }
}

impl Client for OfStateFile {
    async fn read(&mut self, guard: &FencedGuard) -> Result<String, Rejection> {
        let _lock = self.own_lock()?;
        if guard.share() == Share::Shared {
            StateFile::of(&self.0).under(guard).admit_read().await.map_err(rejection)?;
        } else {
            self.admit(guard).await?;
        }
        Ok(fs::read_to_string(&self.0)?)
    }

    async fn write(
        &mut self,
        guard: &FencedGuard,
        value: String,
        checked: fn(),
    ) -> Result<(), Rejection> {
        let _lock = self.own_lock()?;
        self.admit(guard).await?;
        checked();
        self.replace(&value)
    }
}
