//! A store with sessions as a backend.

use std::{future, sync::Arc, time::Duration};

use futures_util::future::{MaybeDone, maybe_done};
use tokio::sync::Semaphore;

use super::{
    SessionStore,
    cleanup::OwnerKey,
    client::{Client, Contention, TRIES_MAX, ended_too_soon, remove_from_all},
    lease::SessionLease,
    pool::{Pool, Sharing},
    waiting::Outcome,
};
use crate::{
    Activity, HolderInfo, JobInfo, LockName, OwnerId, Result, Share, Ttl, WaiterInfo, clock,
    runtime::mutex::Mutex,
    spi::{
        Acquired, Backend, Break, Inspect, JobChange, JobChanged, Refusal, Request, no_downgrade,
        not_held, only_exclusive, other_total, terms::lost_unless,
    },
};

/// How long `close` waits for unused sessions to end.
const CLOSE_LIMIT: Duration = Duration::from_secs(2);
/// After this time, or after an error, a `give_back` also tries outside the sessions that the owner has used. Their connections may
/// hang.
const SESSION_SLOW: Duration = Duration::from_millis(700);
/// How many entries of waiters change their session at a time.
const MOVING_MAX: usize = 32;
/// An acquire whose entry has disappeared starts again until its deadline. After `TRIES_MAX` attempts it pauses this
/// long before each.
const PAUSE: Duration = Duration::from_millis(50);

/// A backend made of a [`SessionStore`]. Clones share everything.
#[derive(Debug)]
pub struct Sessions<S: SessionStore> {
    client: Arc<Client<S>>,
}

impl<S: SessionStore> Clone for Sessions<S> {
    fn clone(&self) -> Self {
        Self { client: Arc::clone(&self.client) }
    }
}

impl<S: SessionStore> Sessions<S> {
    /// The locks of this store. Does no I/O.
    #[must_use]
    pub fn new(store: S, sharing: Sharing) -> Self {
        let store = Arc::new(store);
        let pool = Arc::new(Pool::new(Arc::clone(&store)));
        Self {
            client: Arc::new(Client {
                store,
                pool,
                sharing,
                uncertain: Mutex::default(),
                moving: Semaphore::new(MOVING_MAX),
                contention: Contention::default(),
            }),
        }
    }

    /// Adds a session that the store has opened for this TTL while it connected, later than `opened`.
    pub(crate) fn add_session(&self, ttl: Ttl, session: S::Session, opened: clock::Instant) {
        self.client.pool.add(ttl, session, opened);
    }

    /// The store itself.
    #[must_use]
    pub fn store(&self) -> &S {
        &self.client.store
    }
}

impl<S: SessionStore> Backend for Sessions<S> {
    type Lease = SessionLease<S>;

    fn kind(&self) -> &'static str {
        self.client.store.kind()
    }

    fn offers(&self, share: Share) -> Result<()> {
        if share.is_exclusive() || self.client.store.has_shares() {
            return Ok(());
        }
        Err(only_exclusive(self.kind()))
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<SessionLease<S>>> {
        let client = &self.client;
        for tries in 0_u32.. {
            if tries >= TRIES_MAX && request.while_waiting(clock::sleep(PAUSE)).await.is_none() {
                break;
            }
            match client.attempt(request, tries == 0).await? {
                Outcome::Granted(lease) => return Ok(Acquired::Granted(lease)),
                Outcome::Refused if request.keeps_place() => {
                    return Ok(Acquired::Refused(Refusal::default()));
                }
                Outcome::Refused => {
                    // The refusal is certain even if the holder cannot be read.
                    let holder = Box::pin(client.store.holder(request.name())).await;
                    return Ok(Acquired::Refused(Refusal::by(holder.unwrap_or_default())));
                }
                Outcome::OtherTotal(total) => {
                    return Err(other_total(request.name(), request.share(), total));
                }
                Outcome::Removed => return Ok(Acquired::Refused(Refusal::removed())),
                Outcome::Gone => {}
            }
        }
        Err(ended_too_soon(request.name()))
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let sessions = self.client.take_uncertain(&OwnerKey::new(name, owner)).sessions;
        let mut beside = maybe_done(Box::pin(self.release(name, owner)));
        let if_slow = async {
            clock::sleep(SESSION_SLOW).await;
            (&mut beside).await;
            future::pending().await
        };
        let removed = tokio::select! {
            biased;
            removed = remove_from_all(&sessions, name, owner) => removed,
            never = if_slow => never,
        };
        if removed.is_err() {
            (&mut beside).await;
        }
        // Only a session's own answer says that no request of it can still arrive.
        let was_there = removed? || matches!(beside, MaybeDone::Done(Ok(())));
        if !was_there && sessions.iter().all(|live| live.has_ended()) {
            return self.release(name, owner).await;
        }
        lost_unless(was_there, name)
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<SessionLease<S>> {
        self.client.resume(name, owner, ttl, None).await
    }

    async fn renew(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<SessionLease<S>> {
        self.client.detach(name, owner, ttl).await
    }

    async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.offers(Share::Shared)?;
        match self.client.store.downgrade(name, owner).await? {
            Some(Share::Shared) => Ok(()),
            Some(_) => Err(no_downgrade(name)),
            None => Err(not_held(name)),
        }
    }

    async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        self.client.store.set_activity(name, owner, activity).await
    }

    async fn release_version(
        &self,
        name: &LockName,
        owner: OwnerId,
        version: u64,
    ) -> Result<Option<u64>> {
        self.client.store.remove_version(name, owner, version).await
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let was_there = self.client.store.remove(name, owner).await?;
        lost_unless(was_there, name)
    }

    async fn withdraw(&self, name: &LockName, owner: OwnerId) {
        let sessions = self.client.take_uncertain(&OwnerKey::new(name, owner)).sessions;
        drop(remove_from_all(&sessions, name, owner).await);
    }

    /// A store with a runtime of its own outlives the caller's runtime.
    async fn anew(&self) -> Result<Option<Self>> {
        Ok(self.client.store.home().map(|_| self.clone()))
    }

    /// Closes the sessions that have no other user, such as another locker.
    async fn close(&self) {
        let closed = async { tokio::join!(self.client.pool.close(), self.client.store.close()) };
        // If the store does not answer, the TTL ends the sessions.
        let _ = clock::within(CLOSE_LIMIT, closed).await;
    }
}

impl<S: SessionStore> Inspect for Sessions<S> {
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        self.client.store.list(after, limit).await
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.client.store.holder(name).await
    }

    async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        self.client.store.holders(name).await
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        self.client.store.waiters(name).await
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        self.client.store.break_lock(name, when).await
    }

    async fn break_holder(
        &self,
        name: &LockName,
        holder: &str,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        self.client.store.break_holder(name, holder, when).await
    }

    async fn break_waiter(&self, name: &LockName, waiter: &str) -> Result<Option<WaiterInfo>> {
        self.client.store.break_waiter(name, waiter).await
    }

    async fn prune(&self) -> Result<u64> {
        self.client.store.prune().await
    }

    async fn job(&self, name: &LockName) -> Result<JobInfo> {
        self.client.store.job(name).await
    }

    async fn job_names(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<LockName>> {
        self.client.store.job_names(after, limit).await
    }

    async fn change_job(&self, name: &LockName, change: &JobChange) -> Result<Option<JobChanged>> {
        self.client.store.change_job(name, change).await
    }
}
