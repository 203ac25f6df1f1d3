//! The engine, as the keeper sees it.

use std::{fmt, sync::Arc, time::Duration};

use super::{
    change::Call,
    draft::{Decision, Draft, Whose},
    lease::{EngineLease, free},
    records::Records,
    settings::Settings,
    store::{self, Store},
    waiting,
};
use crate::{
    Activity, Break, Error, ErrorKind, HolderInfo, JobInfo, LockName, OwnerId, Result, Share,
    StoreId, Ttl, WaiterInfo,
    net::request::RequestError,
    runtime::mutex::Mutex,
    spi::{Acquired, Backend, Inspect, JobChange, JobChanged, Request},
};

const NO_STORE: &str = "there is no store here yet: check the URL, and run `cerrojo store init` once, or `init_store` in Rust";

/// Fenced locks in the records of `R`. Clones share `R`, and what they have seen of other holders.
///
/// At most 32 calls are under way at a time. A call waits up to its time limit for its turn, and as long again for the store.
pub struct Engine<R: Records> {
    store: Arc<Store<R>>,
}

impl<R: Records> Engine<R> {
    /// Opens a store that [`Engine::init`] has made, with one read. So a mistyped address is not a second store.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for wrong settings, or if there is no store; else what the read says.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(records: R, settings: Settings) -> Result<Self> {
        let id = async || {
            settings.check()?;
            Ok(store::read_id(&records).await?.ok_or_else(|| RequestError::invalid(NO_STORE))?.0)
        };
        let id = settings.patience().repeat(&id).await.map_err(|error| error.at(&settings.url))?;
        Ok(Self { store: Store::new(records.into(), settings, id).into() })
    }

    /// Makes the store unless it is there, and opens it. Many clients may call it at once, also while the store is in use.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for wrong settings; else what the requests say.
    ///
    /// # Cancel safety
    ///
    /// When dropped, the store is made or not.
    pub async fn init(records: R, settings: Settings) -> Result<Self> {
        let id = async || {
            settings.check()?;
            store::make_id(&records).await
        };
        let id = settings.patience().repeat(&id).await.map_err(|error| error.at(&settings.url))?;
        Ok(Self { store: Store::new(records.into(), settings, id).into() })
    }

    /// The id that the store got when it was made.
    #[must_use]
    pub fn store_id(&self) -> StoreId {
        self.store.id
    }

    pub(crate) fn records(&self) -> &R {
        &self.store.records
    }

    pub(crate) fn url(&self) -> &str {
        &self.store.settings.url
    }
}

impl<R: Records> Clone for Engine<R> {
    fn clone(&self) -> Self {
        Self { store: Arc::clone(&self.store) }
    }
}

impl<R: Records> Backend for Engine<R> {
    type Lease = EngineLease<R>;

    fn kind(&self) -> &'static str {
        self.store.settings.kind
    }

    fn offers(&self, share: Share) -> Result<()> {
        if share.is_exclusive() || self.store.settings.has_queue() {
            return Ok(());
        }
        let message =
            "another library's `format` has exclusive locks only: no readers and no permits";
        Err(Error::new(ErrorKind::Invalid, message))
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<EngineLease<R>>> {
        waiting::acquire(&self.store, request).await
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let (is_blind, owner) = (self.store.is_successor, self.store.stored(owner));
        free(&self.store, &self.store.slots.of(name), |draft| {
            // Beside an exclusive holder, the other client was only waiting.
            let may_arrive = draft.has_write_under_way() || is_blind && !draft.is_taken();
            draft.queue.leave(owner, None);
            match draft.release(Whose::owner(owner)) {
                // An acquire that is still on its way then finds another version.
                Decision::Leave(was_held) if may_arrive || draft.queue.is_changed() => {
                    Decision::Write(was_held)
                }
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
        let (whose, other) = (Whose::owner(self.store.stored(owner)), Mutex::default());
        let step = |draft: &mut Draft<'_>| {
            *other.lock() = draft.version(whose).filter(|present| *present != version);
            if other.lock().is_some() { Decision::Leave(true) } else { draft.release(whose) }
        };
        let freed = free(&self.store, &self.store.slots.of(name), step).await;
        freed.map(|()| *other.lock())
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<EngineLease<R>> {
        let (slot, whose) = (self.store.slots.of(name), Whose::owner(self.store.stored(owner)));
        let changed =
            self.store.change(&slot, Call::of_holder(), |draft| draft.renew(whose, ttl)).await?;
        changed.value?;
        EngineLease::new(&self.store, &slot, (owner, ttl), changed.written)
    }

    async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.offers(Share::Shared)?;
        let (slot, owner) = (self.store.slots.of(name), self.store.stored(owner));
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
        let (slot, owner) = (self.store.slots.of(name), self.store.stored(owner));
        self.store
            .change(&slot, Call::of_holder(), |draft| draft.set_activity(owner, activity))
            .await?
            .value
    }

    fn stand_back(&self, _: Ttl) -> Duration {
        self.store.settings.foreign_turn.unwrap_or_default()
    }

    async fn anew(&self) -> Result<Option<Self>> {
        Ok(Some(Self { store: self.store.successor().into() }))
    }
}

impl<R: Records> Inspect for Engine<R> {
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

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        self.store.waiters(name).await
    }

    async fn break_waiter(&self, name: &LockName, waiter: &str) -> Result<Option<WaiterInfo>> {
        self.store.break_waiter(name, waiter).await
    }

    async fn prune(&self) -> Result<u64> {
        self.store.prune().await
    }

    async fn job(&self, name: &LockName) -> Result<JobInfo> {
        self.store.job(name).await
    }

    async fn job_names(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<LockName>> {
        self.store.job_names(after, limit).await
    }

    async fn change_job(&self, name: &LockName, change: &JobChange) -> Result<Option<JobChanged>> {
        self.store.change_job(name, change).await
    }
}

impl<R: Records> fmt::Debug for Engine<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Engine").field(&self.url()).finish()
    }
}
