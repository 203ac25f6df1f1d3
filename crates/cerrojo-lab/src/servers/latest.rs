//! The latest copy of a store's data.

use std::{
    io,
    sync::{Mutex, PoisonError},
};

#[derive(Debug)]
pub(super) struct Latest<T>(Mutex<Option<T>>);

impl<T> Latest<T> {
    pub(super) fn none() -> Self {
        Self(Mutex::new(None))
    }

    /// Makes a new copy. If that fails, the one before stays.
    pub(super) fn renew(&self, copy: impl FnOnce() -> io::Result<T>) -> io::Result<()> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(copy()?);
        Ok(())
    }

    /// The copy stays for the next restore.
    pub(super) fn restore(&self, by: impl FnOnce(&T) -> io::Result<()>) -> io::Result<()> {
        let copy = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let none = || io::Error::new(io::ErrorKind::NotFound, "the store was never backed up");
        by(copy.as_ref().ok_or_else(none)?)
    }
}
