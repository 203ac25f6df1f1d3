//! A counter behind Cerrojo's fence.

use cerrojo::{FencingToken, fence::Fence};

use crate::fault::Fault;

pub(crate) struct Counter {
    fault: Option<Fault>,
    fence: Fence,
    value: u64,
}

impl Counter {
    pub(crate) fn new(fault: Option<Fault>) -> Self {
        Self { fault, fence: Fence::default(), value: 0 }
    }

    pub(crate) fn read(&mut self, token: FencingToken) -> Option<u64> {
        let before = self.fence;
        self.fence.admit(token).ok()?;
        if self.fault == Some(Fault::FenceRaisedOnlyByWrites) {
            self.fence = before;
        }
        Some(self.value)
    }

    pub(crate) fn write(&mut self, token: FencingToken, value: u64) -> Option<()> {
        self.fence.admit(token).ok()?;
        self.value = value;
        Some(())
    }
}
