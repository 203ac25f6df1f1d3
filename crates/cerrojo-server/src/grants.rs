//! The locks that this server has granted or renewed. The store decides all: this table only counts them for the limits, tells
//! holds of their end, and keeps each lease for a quicker release.

use std::{collections::HashMap, time::Duration};

use cerrojo::{AnyLocker, Delegated, Instant, LockName, OwnerId};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    limits::LockRoom,
    mutex::Mutex,
    store::{LISTED_MAX, Store},
};

/// The shortest pause between two comparisons with the store.
const AUDIT_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Grants {
    by_name: Mutex<HashMap<LockName, Entry>>,
    next_audit: tokio::sync::Mutex<Instant>,
}

#[derive(Debug)]
struct Entry {
    owner: OwnerId,
    noted_at: Instant,
    ends_at: Instant,
    lease: Option<KeptLease>,
    taken: CancellationToken,
    _room: LockRoom,
}

#[derive(Debug)]
pub(crate) struct KeptLease {
    pub(crate) lease: Delegated,
    /// Has changed if the lease is from a connection to the store that was replaced.
    pub(crate) lockers: watch::Receiver<AnyLocker>,
}

impl Grants {
    pub(crate) fn new() -> Self {
        Self { by_name: Mutex::default(), next_audit: Instant::from_nanos(0).into() }
    }

    pub(crate) fn count(&self) -> usize {
        self.by_name.lock().len()
    }

    pub(crate) fn has(&self, name: &LockName, owner: OwnerId) -> bool {
        self.by_name.lock().get(name).is_some_and(|entry| entry.owner == owner)
    }

    /// Records that `owner` holds the lock until `ends_at`, if there is room. The result is cancelled when the lock is released
    /// or broken through this server.
    pub(crate) fn note(
        &self,
        (name, owner): (&LockName, OwnerId),
        ends_at: Instant,
        room: impl FnOnce() -> Option<LockRoom>,
    ) -> CancellationToken {
        let (mut by_name, noted_at) = (self.by_name.lock(), Instant::now());
        if let Some(entry) = by_name.get_mut(name).filter(|entry| entry.owner == owner) {
            (entry.noted_at, entry.ends_at) = (noted_at, entry.ends_at.max(ends_at));
            return entry.taken.clone();
        }
        let taken = CancellationToken::new();
        if let Some(room) = room() {
            let entry =
                Entry { owner, noted_at, ends_at, lease: None, taken: taken.clone(), _room: room };
            by_name.insert(name.clone(), entry);
        }
        taken
    }

    /// Keeps the lease of a noted lock. Returns it if the lock is not in the table.
    pub(crate) fn put_lease(&self, name: &LockName, kept: KeptLease) -> Option<KeptLease> {
        match self.by_name.lock().get_mut(name).filter(|entry| entry.owner == kept.lease.owner()) {
            Some(entry) => entry.lease.replace(kept),
            None => Some(kept),
        }
    }

    pub(crate) fn take_lease(&self, name: &LockName, owner: OwnerId) -> Option<KeptLease> {
        self.by_name.lock().get_mut(name).filter(|entry| entry.owner == owner)?.lease.take()
    }

    /// This holder has released the lock, or it was freed.
    pub(crate) fn remove(&self, name: &LockName, is_holder: impl FnOnce(OwnerId) -> bool) {
        let mut by_name = self.by_name.lock();
        if by_name.get(name).is_some_and(|entry| is_holder(entry.owner))
            && let Some(entry) = by_name.remove(name)
        {
            entry.taken.cancel();
        }
    }

    /// This holder's lock was broken, and stays held for now.
    pub(crate) fn mark_broken(&self, name: &LockName, is_holder: impl FnOnce(OwnerId) -> bool) {
        if let Some(entry) = self.by_name.lock().get(name)
            && is_holder(entry.owner)
        {
            entry.taken.cancel();
        }
    }

    pub(crate) fn sweep(&self) {
        let now = Instant::now();
        self.by_name.lock().retain(|_, entry| now < entry.ends_at);
    }

    /// Forgets the locks that the store no longer has. Behind a load balancer, most releases go to other servers.
    pub(crate) async fn audit(&self, store: &Store) {
        let mut next_audit = self.next_audit.lock().await;
        let start = Instant::now();
        if start < *next_audit {
            return;
        }
        if let Ok(holders) = store.list("", None, LISTED_MAX).await {
            let last = holders.last().filter(|_| holders.len() >= LISTED_MAX).map(|it| &it.name);
            let held: HashMap<_, _> = holders.iter().map(|it| (&it.name, &it.owner)).collect();
            self.by_name.lock().retain(|name, entry| {
                let is_unseen = entry.noted_at >= start || last.is_some_and(|last| name > last);
                is_unseen || held.get(name).is_some_and(|owner| **owner == entry.owner.short())
            });
        }
        *next_audit = Instant::now() + AUDIT_PAUSE.max(Instant::now().since(start) * 10);
    }
}
