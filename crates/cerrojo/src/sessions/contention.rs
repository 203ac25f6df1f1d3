//! Which names are likely to be held.

use std::{
    hash::BuildHasher,
    sync::atomic::{AtomicBool, Ordering},
};

use crate::LockName;

/// Whether the last request for a name had to wait. The next one then saves the try. Names share the flags, so it is only a hint.
#[derive(Debug)]
pub(super) struct Contention([AtomicBool; 256]);

impl Default for Contention {
    fn default() -> Self {
        Self(std::array::from_fn(|_| AtomicBool::new(false)))
    }
}

impl Contention {
    fn of(&self, name: &LockName) -> Option<&AtomicBool> {
        let [index, ..] = rapidhash::quality::SeedableState::fixed().hash_one(name).to_le_bytes();
        self.0.get(usize::from(index))
    }

    pub(super) fn is_likely(&self, name: &LockName) -> bool {
        self.of(name).is_some_and(|flag| flag.load(Ordering::Relaxed))
    }

    pub(super) fn set(&self, name: &LockName, has_waited: bool) {
        self.of(name).iter().for_each(|flag| flag.store(has_waited, Ordering::Relaxed));
    }
}
