//! Renewing by the owner id where there is no room for a lease.

use std::sync::Arc;

use super::{
    alive::Alive,
    backend::Inner,
    entry::Entry,
    error::EtcdError,
    session::{EtcdSession, STANDS},
    wire::RangeRequest,
};
use crate::{Ttl, clock::Instant};

/// Why a session has no lease.
pub(super) type NoRoom = Arc<EtcdError>;

impl EtcdSession {
    /// A session for a full database. A lock that it renews stays in its old lease.
    pub(super) fn without_lease(store: Arc<Inner>, ttl: Ttl, why: EtcdError) -> Self {
        let mut session = Self::new(store, 0, ttl, STANDS);
        session.no_room = Some(Arc::new(why));
        session
    }

    /// Restarts the TTL of the lock's current lease. That must be a detached lease of the same length.
    pub(super) async fn stay(&self, entry: &Entry, no_room: &NoRoom) -> Result<bool, EtcdError> {
        let link = &self.store.link;
        let key = self.store.space.session(entry.lease);
        let stands =
            link.ask(RangeRequest::one(&key)).await?.one().is_some_and(|it| it.value == STANDS);
        let sent = Instant::now();
        if stands && Alive::new(entry.lease, self.ttl).show(link).await?.since >= sent {
            return Ok(true);
        }
        Err(EtcdError::Shared(Arc::clone(no_room)))
    }
}
