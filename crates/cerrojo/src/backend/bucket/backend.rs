//! The store in a bucket, as the keeper sees it: the backend, a waiter's polling, and the lease.

use std::{fmt, num::NonZeroU64, pin::pin, sync::Arc, time::Duration};

use super::{
    change::{Call, Written},
    draft::{Decision, Draft, Whose},
    slot::Slot,
    store::Store,
};
use crate::{
    Activity, Break, Error, ErrorKind, FencedGrant, FencingToken, HolderInfo, JobInfo, LockName,
    OwnerId, Result, Share, StoreId, Ttl,
    clock::{self, Instant},
    net::write_id::WriteId,
    runtime::{mutex::Mutex, rng},
    spi::{
        Acquired, Backend, Inspect, JobChange, JobChanged, Lease, Refusal, Request, not_held,
        terms::{Terms, lost_unless, methods_from_terms},
    },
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
        acquire_by_polling(&self.store, request).await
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
        time_to_win(self.store.place.config.longest_pause(ttl.get()))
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

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Bucket").field(&self.store.place.url()).finish()
    }
}

/// Asks again after each refusal, until the request's deadline. By default the pauses grow from 1 s to 5 s, each by half.
///
/// The waiter wakes earlier when a lease that it has watched ends, or when its own client frees the name.
async fn acquire_by_polling(
    store: &Arc<Store>,
    request: &Request,
) -> Result<Acquired<BucketLease>> {
    let slot = store.slots.of(request.name());
    let (mut pause, mut fresh_after) = (Duration::ZERO, Instant::now());
    loop {
        let is_last = !request.is_waiting();
        let freed = pin!(slot.freed.notified());
        let call = Call::of_newcomer(if is_last { Instant::now() } else { fresh_after });
        let changed = store.change(&slot, call, |draft| draft.acquire(request)).await;
        if changed.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable) {
            // The keeper asks again within a second. A store in trouble must not be polled faster than before.
            request.while_waiting(clock::sleep(pause * 2)).await;
        }
        let changed = changed?;
        let Some(blocked) = changed.value? else {
            let asked = (request.owner(), request.ttl());
            return BucketLease::new(store, &slot, asked, changed.written).map(Acquired::Granted);
        };
        // A look that another waiter of this client makes from now on serves this one too.
        fresh_after = Instant::now();
        pause = next_pause(pause, store.place.config.longest_pause(blocked.ttl));
        let due = blocked.ends_at.min(fresh_after + with_jitter(pause));
        if !is_last {
            request.while_queued(clock::until(due, freed)).await;
        }
        if is_last || request.is_cancelled() {
            return Ok(Acquired::Refused(Refusal::by(blocked.holder)));
        }
    }
}

/// How long a waiter with this longest pause may need to take a free lock: the pause with its jitter, a look, and a write.
fn time_to_win(longest: Duration) -> Duration {
    longest * 13 / 10 + Duration::from_millis(500)
}

/// The first pause is a fifth of the longest, and each later one grows by half.
fn next_pause(last: Duration, longest: Duration) -> Duration {
    (last * 3 / 2).clamp(longest / 5, longest)
}

/// A random time from 70 % to 130 % of the pause.
fn with_jitter(pause: Duration) -> Duration {
    pause / 10 + rng::jitter(pause * 6 / 5)
}

/// A lease in a [`Bucket`].
pub struct BucketLease {
    store: Arc<Store>,
    slot: Arc<Slot>,
    terms: Terms,
    token: NonZeroU64,
    /// The write that has started the present TTL.
    write: WriteId,
}

impl BucketLease {
    /// The lease whose term a write has started.
    fn new(
        store: &Arc<Store>,
        slot: &Arc<Slot>,
        (owner, ttl): (OwnerId, Ttl),
        written: Option<Written>,
    ) -> Result<Self> {
        let written = written.ok_or_else(|| not_held(&slot.name))?;
        let own = written.holder_of(owner).and_then(|holder| Some((holder.token?, holder.share)));
        let (token, share) = own.ok_or_else(|| not_held(&slot.name))?;
        let terms = Terms { share, ..Terms::new(&slot.name, owner, ttl, written.sent) };
        Ok(Self {
            store: Arc::clone(store),
            slot: Arc::clone(slot),
            terms,
            token,
            write: written.write,
        })
    }

    fn whose(&self) -> Whose {
        Whose { owner: self.terms.owner, token: Some(self.token) }
    }
}

impl Lease for BucketLease {
    type Token = FencingToken;

    methods_from_terms!();

    fn grant(&self) -> FencedGrant {
        FencedGrant { number: self.token, store: self.store.id }
    }

    fn version(&self) -> Option<u64> {
        Some(self.write.number())
    }

    async fn renew(&mut self) -> Result<()> {
        let (whose, ttl) = (self.whose(), self.terms.ttl);
        let changed = self
            .store
            .change(&self.slot, Call::of_holder(), |draft| draft.renew(whose, ttl))
            .await?;
        changed.value?;
        let written = changed.written.ok_or_else(|| not_held(&self.terms.name))?;
        self.terms.renewed(written.sent);
        self.terms.share = written.holder_of(whose.owner).map_or(self.terms.share, |own| own.share);
        self.write = written.write;
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        let whose = self.whose();
        free(&self.store, &self.slot, |draft| draft.release(whose)).await
    }

    async fn is_unchanged(&mut self) -> Result<bool> {
        let (whose, last) = (self.whose(), &self.write);
        let read = |draft: &mut Draft<'_>| Decision::Leave(!draft.has_other_term(whose, last));
        Ok(self.store.change(&self.slot, Call::of_holder(), read).await?.value)
    }

    async fn abandon(&mut self) -> Result<()> {
        let (whose, last) = (self.whose(), &self.write);
        free(&self.store, &self.slot, |draft| draft.abandon(whose, last)).await
    }
}

/// Ends a lease by `step`, which says whether it was held.
async fn free(
    store: &Store,
    slot: &Slot,
    step: impl Fn(&mut Draft<'_>) -> Decision<bool>,
) -> Result<()> {
    let step = |draft: &mut Draft<'_>| match step(draft) {
        Decision::Write(was_held) => Decision::Write(Some(was_held)),
        // Either our unanswered write released the lease and was overwritten since, or the lease was not held.
        Decision::Leave(_) if draft.may_have_written => Decision::Leave(None),
        Decision::Leave(was_held) => Decision::Leave(Some(was_held)),
    };
    let was_held = store.change(slot, Call::of_holder(), step).await?.value;
    slot.freed.notify_waiters();
    let unknown = || {
        let message = format!(
            "`{}` is not held by this owner now, but the answer to its release was lost",
            slot.name
        );
        Error::new(ErrorKind::Indeterminate, message)
    };
    lost_unless(was_held.ok_or_else(unknown)?, &slot.name)
}

impl fmt::Debug for BucketLease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("BucketLease");
        shown.field("terms", &self.terms).field("token", &self.token).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiter_polls_720_times_an_hour() {
        let next = |last: &Duration| Some(next_pause(*last, Duration::from_secs(5)));
        let pauses = std::iter::successors(Some(Duration::ZERO), next).skip(1);
        let millis: Vec<_> = pauses.clone().take(6).map(|pause| pause.as_millis()).collect();
        assert_eq!(millis, [1_000, 1_500, 2_250, 3_375, 5_000, 5_000]);
        let secs = pauses.take(720).map(with_jitter).sum::<Duration>().as_secs();
        assert!((3_400..3_800).contains(&secs), "{secs} s");
    }
}
