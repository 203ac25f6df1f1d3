//! A session that several use, and that can be closed for all of them.

use std::sync::{Arc, PoisonError, RwLock};

use super::connection::Connection;

/// Clones share it. The session ends once this is closed and no call is in flight.
#[derive(Clone, Debug)]
pub(super) struct SharedConnection(Arc<RwLock<Option<Connection>>>);

impl SharedConnection {
    pub(super) fn new(connection: Connection) -> Self {
        Self(Arc::new(RwLock::new(Some(connection))))
    }

    /// `None`: it was closed.
    pub(super) fn get(&self) -> Option<Connection> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn close(&self) {
        let connection = self.0.write().unwrap_or_else(PoisonError::into_inner).take();
        drop(connection);
    }

    /// Whether it has a user beside the store and the caller.
    pub(super) fn is_used_by_others(&self) -> bool {
        Arc::strong_count(&self.0) > 2
    }

    /// Whether only the caller has it.
    pub(super) fn is_unused(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    /// `None`: it has another user.
    pub(super) fn into_last(self) -> Option<Connection> {
        Arc::into_inner(self.0)?.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}
