//! The step at which the torture wants this worker to wait.

use std::{
    io,
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
};

use crate::{
    stage,
    torture::messages::{Cue, Order},
};

#[derive(Debug, Default)]
pub(super) struct Cues {
    cue: Mutex<Option<Cue>>,
    changed: Condvar,
}

impl Cues {
    pub(super) fn obey(&self, order: Order) {
        *self.lock() = match order {
            Order::Cue(cue) => Some(cue),
            Order::Go => None,
        };
        self.changed.notify_all();
    }

    pub(super) fn current(&self) -> Option<Cue> {
        *self.lock()
    }

    /// Says that the step is reached, and blocks until the order to go on.
    pub(super) fn reach(&self, cue: Cue) -> io::Result<()> {
        stage::say(&cue.number)?;
        drop(self.changed.wait_while(self.lock(), |current| *current == Some(cue)));
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Option<Cue>> {
        self.cue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
