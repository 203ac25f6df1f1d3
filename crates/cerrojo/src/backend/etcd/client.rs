//! The connection, batches and watches that the store and its sessions share.

use std::{fmt, sync::Arc};

use tokio_util::task::TaskTracker;

use super::{
    batch::{Batches, Lane},
    config::Config,
    entry::Notes,
    error::EtcdError,
    keys::{DETACHED, KeySpace},
    link::Link,
    watches::Watches,
    wire::{LeaseRevokeRequest, RangeRequest},
};
use crate::Result;

/// The state that the store and its sessions share.
pub(super) struct EtcdClient {
    pub(super) link: Arc<Link>,
    pub(super) batches: Batches,
    pub(super) watches: Watches,
    pub(super) space: KeySpace,
    pub(super) notes: Notes,
    /// The cluster's address, for messages.
    pub(super) endpoint: String,
    /// The tasks that revoke empty leases.
    pub(super) cleanup: TaskTracker,
}

impl fmt::Debug for EtcdClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Etcd").field("place", &self.endpoint).finish_non_exhaustive()
    }
}

impl EtcdClient {
    pub(super) fn new(config: &Config) -> Result<Self, EtcdError> {
        let link = Arc::new(Link::new(config)?);
        let members: Vec<_> = config.members.iter().map(ToString::to_string).collect();
        Ok(Self {
            batches: Batches::new(Arc::clone(&link), config.call_limit * 4),
            watches: Watches::new(Arc::clone(&link), &config.space, config.call_limit),
            link,
            space: config.space.clone(),
            notes: Notes::default(),
            endpoint: members.join(","),
            cleanup: TaskTracker::new(),
        })
    }

    /// Revokes the lease if it belonged to a detached lock. Such a lease has no other lock and no other user.
    pub(super) fn revoke_if_detached(&self, lease: i64) {
        let (link, batches) = (Arc::clone(&self.link), self.batches.clone());
        let read = RangeRequest::one(&self.space.session(lease));
        self.link.runtime.spawn(self.cleanup.track_future(async move {
            let session = batches.read(Lane::Asking, read).await;
            if session.is_ok_and(|it| it.first().is_some_and(|it| it.value == DETACHED)) {
                // If this fails, the TTL ends the lease.
                drop(link.ask(LeaseRevokeRequest { id: lease }).await);
            }
        }));
    }
}
