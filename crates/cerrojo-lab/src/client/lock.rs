//! What a client needs of a lock, whichever library takes it.

use std::io;

use cerrojo::Wait;

use super::messages::{Reply, Status};

/// One lock name in one store. Every call blocks.
pub(super) trait Lock {
    fn acquire(&mut self, wait: Wait) -> io::Result<Reply>;

    fn token(&self) -> Option<u64> {
        None
    }

    /// Checks that the lock is held, and only then does the work.
    fn run(&self, work: &mut dyn FnMut()) {
        if self.status().is_sure {
            work();
        }
    }

    fn status(&self) -> Status;

    /// The history has the store's answer.
    fn release(&mut self) -> io::Result<()>;

    fn take_turns(&mut self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn rest(&mut self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
