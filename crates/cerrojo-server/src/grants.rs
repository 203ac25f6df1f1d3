//! The leases that this server has granted or renewed. The store decides all: this table only counts them for the limits, tells
//! holds of their end, and keeps each lease for a quicker release.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use cerrojo::{AnyLocker, Delegated, Instant, LockName, OwnerId};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    limits::LockRoom,
    mutex::Mutex,
    store::{Listing, Store},
};

/// The shortest pause between two comparisons with the store.
const AUDIT_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Grants {
    table: Mutex<Table>,
    next_audit: tokio::sync::Mutex<Instant>,
}

/// The holders of each name. No list is empty.
#[derive(Debug, Default)]
struct Table(HashMap<LockName, Vec<Entry>>);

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
    /// Reports a change if the lease's connection to the store has been replaced.
    pub(crate) lockers: watch::Receiver<AnyLocker>,
}

impl Table {
    fn entry(&mut self, name: &LockName, owner: OwnerId) -> Option<&mut Entry> {
        self.0.get_mut(name)?.iter_mut().find(|entry| entry.owner == owner)
    }

    fn retain_of(&mut self, name: &LockName, stays: impl FnMut(&Entry) -> bool) {
        let Some(entries) = self.0.get_mut(name) else { return };
        entries.retain(stays);
        if entries.is_empty() {
            self.0.remove(name);
        }
    }

    fn retain(&mut self, stays: impl Fn(&LockName, &Entry) -> bool) {
        self.0.retain(|name, entries| {
            entries.retain(|entry| stays(name, entry));
            !entries.is_empty()
        });
    }
}

impl Grants {
    pub(crate) fn new() -> Self {
        Self { table: Mutex::default(), next_audit: Instant::from_nanos(0).into() }
    }

    pub(crate) fn count(&self) -> usize {
        self.table.lock().0.values().map(Vec::len).sum()
    }

    pub(crate) fn has(&self, name: &LockName, owner: OwnerId) -> bool {
        self.table.lock().entry(name, owner).is_some()
    }

    /// Records that `owner` holds the lock until `ends_at`, if there is room. The result is cancelled when the lease is released
    /// or broken through this server.
    pub(crate) fn note(
        &self,
        (name, owner): (&LockName, OwnerId),
        ends_at: Instant,
        room: impl FnOnce() -> Option<LockRoom>,
    ) -> CancellationToken {
        let (mut table, noted_at) = (self.table.lock(), Instant::now());
        if let Some(entry) = table.entry(name, owner) {
            (entry.noted_at, entry.ends_at) = (noted_at, entry.ends_at.max(ends_at));
            return entry.taken.clone();
        }
        let taken = CancellationToken::new();
        if let Some(room) = room() {
            let entry =
                Entry { owner, noted_at, ends_at, lease: None, taken: taken.clone(), _room: room };
            table.0.entry(name.clone()).or_insert_with(|| Vec::with_capacity(1)).push(entry);
        }
        taken
    }

    /// The store has answered a request that left at `asked_at` with an exclusive lease of `owner`. So the holders from before
    /// have gone. Later ones may be readers that a downgrade has let in.
    pub(crate) fn forget_others(&self, (name, owner): (&LockName, OwnerId), asked_at: Instant) {
        let stays = |entry: &Entry| entry.owner == owner || entry.noted_at >= asked_at;
        self.table.lock().retain_of(name, stays);
    }

    /// Keeps a lease that was noted. Returns it if it is not in the table.
    pub(crate) fn put_lease(&self, name: &LockName, kept: KeptLease) -> Option<KeptLease> {
        match self.table.lock().entry(name, kept.lease.owner()) {
            Some(entry) => entry.lease.replace(kept),
            None => Some(kept),
        }
    }

    pub(crate) fn take_lease(&self, name: &LockName, owner: OwnerId) -> Option<KeptLease> {
        self.table.lock().entry(name, owner)?.lease.take()
    }

    /// Forgets holders that have released the lock or were removed, and ends their holds.
    pub(crate) fn remove(&self, name: &LockName, is_holder: impl Fn(OwnerId) -> bool) {
        self.table.lock().retain_of(name, |entry| {
            let is_gone = is_holder(entry.owner);
            if is_gone {
                entry.taken.cancel();
            }
            !is_gone
        });
    }

    /// Ends the holds of broken holders. Their leases still count until they end.
    pub(crate) fn mark_broken(&self, name: &LockName, is_holder: impl Fn(OwnerId) -> bool) {
        let table = self.table.lock();
        let entries = table.0.get(name).into_iter().flatten();
        entries.filter(|entry| is_holder(entry.owner)).for_each(|entry| entry.taken.cancel());
    }

    pub(crate) fn sweep(&self) {
        let now = Instant::now();
        self.table.lock().retain(|_, entry| now < entry.ends_at);
    }

    /// Forgets the leases that the store no longer has. Behind a load balancer, most releases go to other servers.
    pub(crate) async fn audit(&self, store: &Store) {
        let mut next_audit = self.next_audit.lock().await;
        let start = Instant::now();
        if start < *next_audit {
            return;
        }
        if let Ok(listing) = Listing::of_all(store).await {
            let held: HashSet<_> = listing.holders.iter().map(|it| (&it.name, &it.owner)).collect();
            self.table.lock().retain(|name, entry| {
                let is_unseen = entry.noted_at >= start || !listing.covers(name);
                is_unseen || held.contains(&(name, &entry.owner.short()))
            });
        }
        *next_audit = Instant::now() + AUDIT_PAUSE.max(Instant::now().since(start) * 10);
    }
}
