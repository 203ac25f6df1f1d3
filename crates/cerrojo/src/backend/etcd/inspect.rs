//! Listing and breaking locks.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use prost::Message;

use super::{
    backend::{EtcdStore, marking},
    batch::Lane,
    connection::ANSWER_MAX,
    entry::share_of,
    error::EtcdError,
    keys::owner_of,
    wire::{KeyValue, LeaseTimeToLiveRequest, RangeRequest},
};
use crate::{
    HolderInfo, Identity, JobInfo, LockName, Result, WaiterInfo,
    net::error::At,
    spi::{Break, Inspect, JobChange, JobChanged, note::Note},
};

/// How many keys are read at once, at most, and about how many bytes.
const PAGE: (usize, usize) = (1_000, 1 << 20);
/// For how many holders calls are made at a time.
const CALLS_MAX: usize = 64;

impl EtcdStore {
    /// The time left of a lease. `None` if the call fails, or if less than a second is left.
    async fn ends_in(&self, lease: i64) -> Option<Duration> {
        let lease = self.inner.link.ask(LeaseTimeToLiveRequest { id: lease }).await.ok()?;
        u64::try_from(lease.ttl).ok().filter(|seconds| *seconds > 0).map(Duration::from_secs)
    }

    async fn find_holder(&self, name: &LockName) -> Result<Option<HolderInfo>, EtcdError> {
        let Some(first) = self.inner.first(Lane::Asking, name).await? else { return Ok(None) };
        let ends_in = self.ends_in(first.lease).await;
        Ok(Some(HolderInfo { ends_in, ..holder_info(name, &first) }))
    }

    async fn find_holders(&self, name: &LockName) -> Result<Vec<HolderInfo>, EtcdError> {
        let holders = self.inner.holders(Lane::Asking, name).await?;
        let mut leases: Vec<_> = holders.iter().map(|holder| holder.lease).collect();
        leases.sort_unstable();
        leases.dedup();
        let mut ends = Vec::new();
        for some in leases.chunks(CALLS_MAX) {
            ends.extend(join_all(some.iter().map(|lease| self.ends_in(*lease))).await);
        }
        let end = |lease| *ends.get(leases.binary_search(&lease).ok()?)?;
        let info = |it: &KeyValue| HolderInfo { ends_in: end(it.lease), ..holder_info(name, it) };
        Ok(holders.iter().map(info).collect())
    }

    /// Reads all keys at one revision, because keys and names sort differently. Keeps only `limit` of them.
    async fn find_all(
        &self,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Vec<HolderInfo>, EtcdError> {
        let mut firsts: BTreeMap<LockName, KeyValue> = BTreeMap::new();
        let mut page = RangeRequest::all(&self.inner.space.all());
        page.key = self.inner.space.start_of_queues();
        let mut count = PAGE.0;
        loop {
            page.limit = i64::try_from(count).unwrap_or(i64::MAX);
            // A long answer delays the other users of the connection.
            let bytes = if count > 1 { PAGE.1 * 2 } else { ANSWER_MAX };
            let found = match Box::pin(self.inner.link.ask_up_to(bytes, page.clone())).await {
                // Another program's keys may be large.
                Err(error) if error.is_answer_too_long() && count > 1 => {
                    count = count.div_ceil(8);
                    continue;
                }
                found => found?,
            };
            if page.revision == 0 {
                page.revision = found.revision();
            }
            count = (found.kvs.len() * PAGE.1 / found.encoded_len().max(1)).clamp(1, PAGE.0);
            let last = found.kvs.last().filter(|_| found.more).map(|last| last.key.clone());
            self.add(&mut firsts, found.kvs, after, limit);
            let Some(last) = last else { break };
            // The next page starts just behind the last key.
            page.key = [last.as_slice(), &[0]].concat();
        }
        Ok(firsts.iter().map(|(name, first)| holder_info(name, first)).collect())
    }

    fn add(
        &self,
        firsts: &mut BTreeMap<LockName, KeyValue>,
        entries: Vec<KeyValue>,
        after: Option<&LockName>,
        limit: usize,
    ) {
        for entry in entries {
            let name = self.inner.space.lock_of(&entry);
            let Some(name) = name.filter(|name| after.is_none_or(|after| name > after)) else {
                continue;
            };
            let is_first =
                firsts.get(&name).is_none_or(|first| entry.create_revision < first.create_revision);
            if is_first {
                firsts.insert(name, entry);
            }
            if firsts.len() > limit {
                firsts.pop_last();
            }
        }
    }

    /// Breaks the grants that the first read finds, and no later one. Returns the earliest that was still there.
    async fn break_all(
        &self,
        name: &LockName,
        when: Break,
    ) -> Result<Option<HolderInfo>, EtcdError> {
        let mut earliest = None;
        for some in self.inner.holders(Lane::Keeping, name).await?.chunks(CALLS_MAX) {
            let breaks = some.iter().map(|meant| self.break_grant(name, meant.clone(), when));
            for broken in join_all(breaks).await {
                earliest = earliest.or(broken?);
            }
        }
        Ok(earliest)
    }

    async fn break_one(
        &self,
        name: &LockName,
        holder: &str,
        when: Break,
    ) -> Result<Option<HolderInfo>, EtcdError> {
        match self.inner.holder(name, &|it| short_owner(it) == holder).await? {
            Some(meant) => self.break_grant(name, meant, when).await,
            None => Ok(None),
        }
    }

    /// Breaks one grant. While it changes, this retries without a pause until the locker's time limit (5 s). `None`:
    /// the grant has ended by itself.
    async fn break_grant(
        &self,
        name: &LockName,
        mut meant: KeyValue,
        when: Break,
    ) -> Result<Option<HolderInfo>, EtcdError> {
        loop {
            let is_done = match when {
                Break::Now => self.take_away(&meant).await?,
                Break::AtExpiry => self.mark_broken(name, &meant).await?,
            };
            if is_done {
                return Ok(Some(holder_info(name, &meant)));
            }
            let Some(now) = self.read_again(&meant).await? else { return Ok(None) };
            meant = now;
        }
    }

    /// Marks a waiter for removal, and retries while its entry changes.
    async fn dismiss(&self, name: &LockName, id: &str) -> Result<Option<WaiterInfo>, EtcdError> {
        loop {
            let (_, waiters) = self.inner.holders_and_waiters(name, WaiterInfo::LISTED_MAX).await?;
            let Some(meant) = waiters.iter().find(|entry| short_owner(entry) == id) else {
                return Ok(None);
            };
            if self.inner.dismiss(name, meant).await? {
                return Ok(Some(waiter_info(name, meant)));
            }
        }
    }

    /// Marks an entry as broken. Its holder finds the mark at the next renewal.
    async fn mark_broken(&self, name: &LockName, entry: &KeyValue) -> Result<bool, EtcdError> {
        let note = Note::read(&entry.value);
        let note = note.ok_or_else(|| EtcdError::NotOurs(name.clone()))?;
        Ok(self.inner.link.ask(marking(entry, note)).await?.succeeded)
    }
}

/// Describes the holder of a key. Of another program's key only the lease is known.
fn holder_info(name: &LockName, entry: &KeyValue) -> HolderInfo {
    let note = Note::read(&entry.value);
    HolderInfo {
        share: share_of(entry),
        name: name.clone(),
        owner: short_owner(entry),
        token: u64::try_from(entry.create_revision).ok(),
        identity: note.as_ref().map_or_else(Identity::default, Note::identity),
        held_for: None,
        ends_in: None,
        activity: note.as_ref().and_then(Note::activity),
        broken: note.is_some_and(|note| note.broken),
    }
}

fn waiter_info(name: &LockName, entry: &KeyValue) -> WaiterInfo {
    WaiterInfo::of_entry(
        holder_info(name, entry),
        Note::read(&entry.value).and_then(|note| note.since_ms),
    )
}

fn short_owner(entry: &KeyValue) -> String {
    owner_of(&entry.key).map_or_else(|| format!("{:x}", entry.lease), |owner| owner.short())
}

impl Inspect for EtcdStore {
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        self.find_all(after, limit).await.at(&self.inner.endpoint)
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.find_holder(name).await.at(&self.inner.endpoint)
    }

    async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        self.find_holders(name).await.at(&self.inner.endpoint)
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        let read = self.inner.holders_and_waiters(name, WaiterInfo::LISTED_MAX).await;
        let (_, waiters) = read.at(&self.inner.endpoint)?;
        Ok(waiters.iter().map(|entry| waiter_info(name, entry)).collect())
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        self.break_all(name, when).await.at(&self.inner.endpoint)
    }

    async fn break_holder(
        &self,
        name: &LockName,
        holder: &str,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        self.break_one(name, holder, when).await.at(&self.inner.endpoint)
    }

    async fn break_waiter(&self, name: &LockName, waiter: &str) -> Result<Option<WaiterInfo>> {
        self.dismiss(name, waiter).await.at(&self.inner.endpoint)
    }

    /// There is nothing to prune: keys end with their leases.
    async fn prune(&self) -> Result<u64> {
        Ok(0)
    }

    async fn job(&self, name: &LockName) -> Result<JobInfo> {
        self.inner.read_job(name).await?.0.parse(name)
    }

    async fn job_names(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<LockName>> {
        self.inner.job_names(after, limit).await
    }

    async fn change_job(&self, name: &LockName, change: &JobChange) -> Result<Option<JobChanged>> {
        self.inner.change_job(name, change).await
    }
}
