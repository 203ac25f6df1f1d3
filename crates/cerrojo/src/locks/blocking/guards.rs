//! Several locks that a blocking locker holds together.

use std::sync::Arc;

use super::{guard::Guard, thread::LockerThread};
use crate::{IntoLockName, JointSignal, LockGuard, Result};

/// The locks of [`Locker::acquire_all`](super::Locker::acquire_all). Dropping this releases them all.
#[must_use = "dropping the guards releases the locks"]
#[derive(Debug)]
pub struct Guards<G: LockGuard> {
    guards: Vec<Guard<G>>,
    signal: JointSignal,
}

impl<G: LockGuard> Guards<G> {
    pub(super) fn new(guards: crate::Guards<G>, thread: &Arc<LockerThread>) -> Self {
        let signal = guards.signal();
        Self { guards: guards.into_iter().map(|guard| Guard::new(guard, thread)).collect(), signal }
    }

    /// See [`crate::Guards::get`].
    pub fn get(&self, name: impl IntoLockName) -> Option<&Guard<G>> {
        self.guards.get(self.signal.position(name)?)
    }

    /// The guards, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &Guard<G>> {
        self.guards.iter()
    }

    /// See [`crate::Guards::signal`].
    #[must_use]
    pub fn signal(&self) -> JointSignal {
        self.signal.clone()
    }

    /// [`Guard::check`] for all of them, with the same errors.
    pub fn check(&self) -> Result<()> {
        self.guards.iter().try_for_each(Guard::check)
    }

    /// See [`crate::Guards::release`], also for errors.
    pub fn release(self) -> Result<()> {
        crate::locks::guards::worst(self.guards.into_iter().rev().map(Guard::release))
    }
}
