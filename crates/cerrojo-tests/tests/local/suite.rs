//! The conformance harnesses of the embedded store, which gets a temporary folder for each case, and of the memory store.

use std::{fs::File, path::PathBuf};

use cerrojo::{
    Error, ErrorKind, Result,
    backend::local::Local,
    backend::memory::Memory,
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
            .with(Capability::Jobs)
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

    /// Holds the store's write lock, which blocks all its calls.
    fn sever(&self) -> Option<Severed> {
        let write_lock = File::options().write(true).open(self.folder().join("turn")).ok()?;
        write_lock.lock().ok()?;
        Some(Severed::new(write_lock))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct MemoryHarness;

pub(crate) struct MemoryInstance(Memory);

impl Harness for MemoryHarness {
    type Backend = Memory;
    type Instance = MemoryInstance;

    fn name(&self) -> String {
        "memory".to_owned()
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::none()
            .with(Capability::Fenced)
            .with(Capability::Fifo)
            .with(Capability::Sever)
            .with(Capability::NamesHolder)
            .with(Capability::ListsWaiters)
            .with(Capability::Explains)
            .with(Capability::Jobs)
            .with(Capability::Push)
            .with(Capability::Readers)
            .with(Capability::Permits)
            .with(Capability::PromisesStand)
            .with(Capability::OutlivesRuntime)
    }

    async fn fresh(&self) -> Result<MemoryInstance> {
        Ok(MemoryInstance(Memory::new()))
    }

    async fn open(&self, _url: &str) -> Result<Memory> {
        Err(Error::new(ErrorKind::Invalid, "a memory store is inside one process"))
    }
}

impl Instance for MemoryInstance {
    type Backend = Memory;

    async fn connect(&self) -> Result<Memory> {
        Ok(self.0.clone())
    }

    fn sever(&self) -> Option<Severed> {
        Some(Severed::new(self.0.interrupt()))
    }
}
