//! The connection, batches and watches that the store and its sessions share.

use std::{fmt, sync::Arc};

use tokio_util::task::TaskTracker;

use super::{
    batch::Batches,
    config::Config,
    entry::Notes,
    error::EtcdError,
    keys::{STANDS, Space},
    link::Link,
    watches::Watches,
    wire::{LeaseRevokeRequest, RangeRequest},
};
use crate::Result;

/// The state that the store and its sessions share.
pub(super) struct Inner {
    pub(super) link: Arc<Link>,
    pub(super) batches: Batches,
    pub(super) watches: Watches,
    pub(super) space: Space,
    pub(super) notes: Notes,
    /// The cluster's address, for messages.
    pub(super) place: String,
    /// The tasks that revoke empty leases.
    pub(super) ending: TaskTracker,
}

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Etcd").field("place", &self.place).finish_non_exhaustive()
    }
}

impl Inner {
    pub(super) fn new(config: &Config) -> Result<Self, EtcdError> {
        let link = Arc::new(Link::new(config)?);
        let members: Vec<_> = config.members.iter().map(ToString::to_string).collect();
        Ok(Self {
            batches: Batches::new(Arc::clone(&link), config.call_limit * 4),
            watches: Watches::new(Arc::clone(&link), &config.space, config.call_limit),
            link,
            space: config.space.clone(),
            notes: Notes::default(),
            place: members.join(","),
            ending: TaskTracker::new(),
        })
    }

    /// Revokes the lease if it belonged to a detached lock. Such a lease has no other lock and no other user.
    pub(super) fn end_if_it_stands(&self, lease: i64) {
        let (link, key) = (Arc::clone(&self.link), self.space.session(lease));
        self.link.home.spawn(self.ending.track_future(async move {
            let session = link.ask(RangeRequest::one(&key)).await;
            if session.is_ok_and(|it| it.one().is_some_and(|it| it.value == STANDS)) {
                // If this fails, the TTL ends the lease.
                drop(link.ask(LeaseRevokeRequest { id: lease }).await);
            }
        }));
    }
}
