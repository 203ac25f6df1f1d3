//! The memory store, which is the reference model.

use cerrojo::{
    Error, ErrorKind, Result,
    backend::memory::Memory,
    conformance::{Capabilities, Capability, Harness, Instance, Severed},
};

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
