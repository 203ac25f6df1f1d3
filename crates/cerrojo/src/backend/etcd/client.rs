//! The client that the store and its sessions share. It also finds the holders of a lock, and changes their notes.

use std::{fmt, sync::Arc};

use tokio_util::task::TaskTracker;

use super::{
    batch::{Batches, Lane},
    config::Config,
    entry::{Notes, is_broken, share_of},
    error::EtcdError,
    keys::{DETACHED, KeySpace, owner_of},
    link::Link,
    watches::Watches,
    wire::{Compare, KeyValue, LeaseRevokeRequest, RangeRequest, RequestOp, TxnRequest},
};
use crate::{Activity, LockName, OwnerId, Result, Share, sessions::count_holders, spi::note::Note};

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

    /// The earliest holder.
    pub(super) async fn first(
        &self,
        lane: Lane,
        name: &LockName,
    ) -> Result<Option<KeyValue>, EtcdError> {
        Ok(self.batches.read(lane, RangeRequest::oldest(&self.space.queue(name))).await?.pop())
    }

    /// The holders and up to `waiters` waiters, each the earliest first.
    pub(super) async fn holders_and_waiters(
        &self,
        name: &LockName,
        waiters: usize,
    ) -> Result<(Vec<KeyValue>, Vec<KeyValue>), EtcdError> {
        let limit = i64::from(Share::HOLDERS_MAX) + i64::try_from(waiters).unwrap_or_default();
        let read = RangeRequest { limit, ..RangeRequest::oldest(&self.space.queue(name)) };
        let mut entries = self.link.ask(read).await?.kvs;
        let mut behind = entries.split_off(count_holders(entries.iter().map(share_of)));
        behind.truncate(waiters);
        Ok((entries, behind))
    }

    /// All holders, the earliest first. Behind an exclusive one the queue is not read.
    pub(super) async fn holders(
        &self,
        lane: Lane,
        name: &LockName,
    ) -> Result<Vec<KeyValue>, EtcdError> {
        match self.first(lane, name).await? {
            Some(first) if !share_of(&first).is_exclusive() => {
                Ok(self.holders_and_waiters(name, 0).await?.0)
            }
            first => Ok(first.into_iter().collect()),
        }
    }

    /// The holder that `is_meant` picks.
    pub(super) async fn holder(
        &self,
        name: &LockName,
        is_meant: &(dyn Fn(&KeyValue) -> bool + Sync),
    ) -> Result<Option<KeyValue>, EtcdError> {
        self.holder_from(name, self.first(Lane::Keeping, name).await?, is_meant).await
    }

    /// As [`Self::holder`], for a caller that has already read the earliest holder.
    pub(super) async fn holder_from(
        &self,
        name: &LockName,
        first: Option<KeyValue>,
        is_meant: &(dyn Fn(&KeyValue) -> bool + Sync),
    ) -> Result<Option<KeyValue>, EtcdError> {
        match first {
            Some(first) if is_meant(&first) => Ok(Some(first)),
            Some(first) if !share_of(&first).is_exclusive() => {
                Ok(self.holders_and_waiters(name, 0).await?.0.into_iter().find(is_meant))
            }
            _ => Ok(None),
        }
    }

    /// False: the owner does not hold the lock.
    pub(super) async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<bool, EtcdError> {
        let is_own = |it: &KeyValue| owner_of(&it.key) == Some(owner);
        while let Some(held) = self.holder(name, &is_own).await? {
            if self
                .rewrite(
                    &held,
                    &Note::read(&held.value).unwrap_or_default().with_activity(activity),
                )
                .await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// False: the entry has changed since it was read.
    pub(super) async fn rewrite(&self, entry: &KeyValue, note: &Note) -> Result<bool, EtcdError> {
        let rewrite = TxnRequest::when([Compare::changed(&entry.key, entry.mod_revision)])
            .then([RequestOp::change(&entry.key, note.to_bytes())]);
        Ok(self.link.ask(rewrite).await?.succeeded)
    }

    /// Marks the owner's exclusive hold as a reader's. Returns its share afterwards; `None`: it is not held, or is broken.
    pub(super) async fn downgrade(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> Result<Option<Share>, EtcdError> {
        let is_own = |it: &KeyValue| owner_of(&it.key) == Some(owner) && !is_broken(&it.value);
        while let Some(held) = self.holder(name, &is_own).await? {
            let share = share_of(&held);
            if !share.is_exclusive() {
                return Ok(Some(share));
            }
            let mut note = Note::read(&held.value).unwrap_or_default();
            note.downgraded = true;
            if self.rewrite(&held, &note).await? {
                return Ok(Some(Share::Shared));
            }
        }
        Ok(None)
    }
}
