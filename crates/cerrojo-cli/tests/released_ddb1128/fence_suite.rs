//! The crate `cerrojo-fence-suite`, on a fence of the user's.

use std::{fs, path::PathBuf};

use cerrojo::{
    FencedGuard,
    fence::{FileError, file::FencedFile},
};
use cerrojo_fence_suite::{Capability, Client, Failure, Harness, Rejection, Storage, Suite};
use tempfile::TempDir;

tests![the_suite_passes_a_fenced_file];

#[derive(Clone)]
pub(crate) struct Files;

pub(crate) struct Folder(TempDir);

pub(crate) struct FileClient(FencedFile);

impl Harness for Files {
    type Storage = Folder;
    type Client = FileClient;

    fn name(&self) -> String {
        "files".to_owned()
    }

    fn capabilities(&self) -> &[Capability] {
        &[Capability::Tokens, Capability::StateAsBytes]
    }

    fn fresh(&self) -> Result<Folder, Failure> {
        Ok(Folder(tempfile::tempdir()?))
    }

    async fn open(&self, address: &str) -> Result<FileClient, Failure> {
        Ok(FileClient(FencedFile::at(address)))
    }
}

impl Folder {
    fn state(&self) -> PathBuf {
        self.0.path().join("value.fence")
    }
}

impl Storage for Folder {
    fn address(&self) -> String {
        self.0.path().join("value").display().to_string()
    }

    fn restart(&mut self) -> Result<(), Failure> {
        Ok(())
    }

    fn lock_url(&self) -> Option<String> {
        None
    }

    fn lose_state(&mut self) -> Result<(), Failure> {
        Ok(fs::remove_file(self.state())?)
    }

    fn cut_state_short(&mut self) -> Result<(), Failure> {
        let state = fs::read(self.state())?;
        Ok(fs::write(self.state(), &state[..state.len() / 2])?)
    }
}

/// It has only the required methods, and has to compile.
impl Storage for Files {
    fn address(&self) -> String {
        String::new()
    }

    fn restart(&mut self) -> Result<(), Failure> {
        Ok(())
    }
}

fn rejection(error: FileError) -> Rejection {
    match error {
        FileError::Stale(_) | FileError::ReadOnly(_) | FileError::OtherStore { .. } => {
            Rejection::Refused
        }
        other => Rejection::Unknown(other.into()),
    }
}

impl Client for FileClient {
    async fn read(&mut self, guard: &FencedGuard) -> Result<String, Rejection> {
        let bytes = self.0.under(guard).read().await.map_err(rejection)?;
        Ok(String::from_utf8(bytes.unwrap_or_default())?)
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

async fn the_suite_passes_a_fenced_file() {
    let run = || {
        let suite: Suite<Files> = Suite::of(Files).repeating_faults(1).clone();
        let cases: Vec<libtest_mimic::Trial> = suite.trials();
        assert!(!cases.is_empty() && cases.iter().all(|case| case.name().starts_with("files::")));
        let _: String = suite.left_out();
        suite.run("a_read_by_34_refuses_the_late_write_of_33").unwrap();
        assert!(suite.run("no such case").is_err());
    };
    std::thread::spawn(run).join().unwrap();
}
