//! The harness of the embedded store: a temporary folder for each case.

use std::{fs::File, path::PathBuf};

use cerrojo::{
    Result,
    backend::local::Local,
    conformance::{Capabilities, Capability, Harness, Instance, Severed},
};
use tempfile::TempDir;

#[derive(Clone, Debug)]
pub(super) struct LocalHarness;

pub(super) struct LocalInstance(TempDir);

impl LocalInstance {
    /// The store makes its folder itself, for its owner alone.
    fn folder(&self) -> PathBuf {
        self.0.path().join("store")
    }
}

impl Harness for LocalHarness {
    type Backend = Local;
    type Instance = LocalInstance;

    fn name(&self) -> String {
        "local".to_owned()
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::none()
            .with(Capability::Fenced)
            .with(Capability::Fifo)
            .with(Capability::Processes)
            .with(Capability::Sever)
            .with(Capability::ProofOfDeath)
            .with(Capability::ListsWaiters)
            .with(Capability::Explains)
            .with(Capability::Push)
            .with(Capability::PromisesStand)
            .with(Capability::OutlivesRuntime)
            .with(Capability::NamesHolder)
            .with(Capability::Readers)
            .with(Capability::Permits)
            .with_descriptors_max(16)
    }

    async fn fresh(&self) -> Result<LocalInstance> {
        Ok(LocalInstance(tempfile::tempdir().expect("a temporary folder")))
    }

    async fn open(&self, url: &str) -> Result<Local> {
        Local::connect(url).await
    }
}

impl Instance for LocalInstance {
    type Backend = Local;

    async fn connect(&self) -> Result<Local> {
        Local::connect(self.folder()).await
    }

    fn url(&self) -> Option<String> {
        Some(self.folder().to_str()?.to_owned())
    }

    /// Takes the writers' turn, and gives it to nobody.
    fn sever(&self) -> Option<Severed> {
        let turn = File::options().write(true).open(self.folder().join("turn")).ok()?;
        turn.lock().ok()?;
        Some(Severed::new(turn))
    }
}
