//! The store in a bucket, as the keeper sees it.

use std::{fmt, sync::Arc, time::Duration};

use super::{
    change::Call,
    draft::{Decision, Draft, Whose},
    lease::{BucketLease, free},
    store::Store,
    waiting,
};
use crate::{
    Activity, Break, HolderInfo, LockName, OwnerId, Result, Share, StoreId, Ttl,
    runtime::mutex::Mutex,
    spi::{Acquired, Backend, Inspect, Request},
};

/// Fenced locks in an object store. Clones share their connections, and what they have seen of other holders.
///
/// At most 32 requests are under way at a time. A call waits up to its time limit for a connection, and as long again for the
/// store.
#[derive(Clone)]
pub struct Bucket {
    pub(super) store: Arc<Store>,
}

impl Bucket {
    /// The id that the store got when it was made.
    #[must_use]
    pub fn store_id(&self) -> StoreId {
        self.store.id
    }
}

impl Backend for Bucket {
    type Lease = BucketLease;

    fn kind(&self) -> &'static str {
        self.store.place.kind
    }

    fn offers(&self, _: Share) -> Result<()> {
        Ok(())
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<BucketLease>> {
        waiting::acquire(&self.store, request).await
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let is_blind = self.store.is_successor;
        free(&self.store, &self.store.slots.of(name), |draft| {
            // Beside an exclusive holder, the other client was only waiting.
            let may_arrive = draft.has_write_under_way() || is_blind && !draft.is_taken();
            match draft.release(Whose::owner(owner)) {
                // An acquire that is still on its way then finds another version.
                Decision::Leave(was_held) if may_arrive => Decision::Write(was_held),
                decision => decision,
            }
        })
        .await
    }

    async fn release_version(
        &self,
        name: &LockName,
        owner: OwnerId,
        version: u64,
    ) -> Result<Option<u64>> {
        let (whose, other) = (Whose::owner(owner), Mutex::default());
        let step = |draft: &mut Draft<'_>| {
            *other.lock() = draft.version(whose).filter(|present| *present != version);
            if other.lock().is_some() { Decision::Leave(true) } else { draft.release(whose) }
        };
        let freed = free(&self.store, &self.store.slots.of(name), step).await;
        freed.map(|()| *other.lock())
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<BucketLease> {
        let (slot, whose) = (self.store.slots.of(name), Whose::owner(owner));
        let changed =
            self.store.change(&slot, Call::of_holder(), |draft| draft.renew(whose, ttl)).await?;
        changed.value?;
        BucketLease::new(&self.store, &slot, (owner, ttl), changed.written)
    }

    async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let slot = self.store.slots.of(name);
        self.store.change(&slot, Call::of_holder(), |draft| draft.downgrade(owner)).await?.value?;
        slot.freed.notify_waiters();
        Ok(())
    }

    async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        let slot = self.store.slots.of(name);
        self.store
            .change(&slot, Call::of_holder(), |draft| draft.set_activity(owner, activity))
            .await?
            .value
    }

    fn stand_back(&self, ttl: Ttl) -> Duration {
        waiting::time_to_win(self.store.place.config.longest_pause(ttl.get()))
    }

    async fn anew(&self) -> Result<Option<Self>> {
        Ok(Some(Self { store: self.store.successor().into() }))
    }
}

impl Inspect for Bucket {
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        self.store.list(after, limit).await
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        Ok(self.store.holders(name).await?.into_iter().next())
    }

    async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        self.store.holders(name).await
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        self.store.break_holders(name, None, when).await
    }

    async fn break_holder(
        &self,
        name: &LockName,
        holder: &str,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        self.store.break_holders(name, Some(holder), when).await
    }

    async fn prune(&self) -> Result<u64> {
        self.store.prune().await
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Bucket").field(&self.store.place.url()).finish()
    }
}
