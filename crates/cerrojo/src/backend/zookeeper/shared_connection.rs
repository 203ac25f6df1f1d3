//! A session that several use, and that can be closed for all of them.

use std::sync::{Arc, PoisonError, RwLock};

use super::connection::Wire;

/// Clones share it. The servers are told of its end once it is closed and nothing is under way on it.
#[derive(Clone, Debug)]
pub(super) struct SharedWire(Arc<RwLock<Option<Wire>>>);

impl SharedWire {
    pub(super) fn new(wire: Wire) -> Self {
        Self(Arc::new(RwLock::new(Some(wire))))
    }

    /// `None`: it was closed.
    pub(super) fn get(&self) -> Option<Wire> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn close(&self) {
        let wire = self.0.write().unwrap_or_else(PoisonError::into_inner).take();
        drop(wire);
    }

    /// Whether it has a user beside the store and the caller.
    pub(super) fn is_used_by_others(&self) -> bool {
        Arc::strong_count(&self.0) > 2
    }

    /// `None`: somebody else uses it.
    pub(super) fn into_last(self) -> Option<Wire> {
        Arc::into_inner(self.0)?.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}
