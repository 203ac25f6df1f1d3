//! Listing and breaking locks.

use std::{collections::BTreeMap, time::Duration};

use prost::Message;

use super::{
    backend::{EtcdStore, marking},
    connection::ANSWER_MAX,
    error::EtcdError,
    keys::owner_of,
    wire::{KeyValue, LeaseTimeToLiveRequest, RangeRequest},
};
use crate::{
    HolderInfo, Identity, LockName, Result, WaiterInfo,
    kit::{error::At, note::Note},
    spi::{Break, Inspect},
};

/// How many keys are read at once, at most, and about how many bytes.
const PAGE: (usize, usize) = (1_000, 1 << 20);

impl EtcdStore {
    async fn first(&self, name: &LockName) -> Result<Option<KeyValue>, EtcdError> {
        let read = RangeRequest::oldest(&self.inner.space.queue(name));
        Ok(self.inner.link.ask(read).await?.one())
    }

    async fn find_holder(&self, name: &LockName) -> Result<Option<HolderInfo>, EtcdError> {
        let Some(first) = self.first(name).await? else { return Ok(None) };
        // Best effort: there is a holder even if this fails. A lease with less than a second left reports none.
        let lease = self.inner.link.ask(LeaseTimeToLiveRequest { id: first.lease }).await;
        let seconds = lease.ok().and_then(|lease| u64::try_from(lease.ttl).ok());
        let seconds = seconds.filter(|seconds| *seconds > 0);
        let ends_in = seconds.map(Duration::from_secs);
        Ok(Some(HolderInfo { ends_in, ..holder_info(name, &first) }))
    }

    /// Reads all keys at one revision, because keys and names sort differently. Keeps only `limit` of them.
    async fn find_all(
        &self,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Vec<HolderInfo>, EtcdError> {
        let mut firsts: BTreeMap<LockName, KeyValue> = BTreeMap::new();
        let mut page = RangeRequest::all(&self.inner.space.all());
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
            // Just behind it.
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

    /// Breaks the grant that the first read finds, and no later one.
    async fn break_grant(
        &self,
        name: &LockName,
        when: Break,
    ) -> Result<Option<HolderInfo>, EtcdError> {
        let mut meant = None;
        while let Some(first) = self.first(name).await? {
            if *meant.get_or_insert(first.create_revision) != first.create_revision {
                break;
            }
            let is_done = match when {
                Break::Now => self.take_away(&first).await?,
                Break::AtExpiry => self.mark_broken(name, &first).await?,
            };
            if is_done {
                return Ok(Some(holder_info(name, &first)));
            }
        }
        Ok(None)
    }

    /// Its holder finds the mark at the next renewal.
    async fn mark_broken(&self, name: &LockName, first: &KeyValue) -> Result<bool, EtcdError> {
        let note = Note::read(&first.value);
        let note = note.ok_or_else(|| EtcdError::NotOurs(name.clone()))?;
        Ok(self.inner.link.ask(marking(first, note)).await?.succeeded)
    }
}

/// Describes the holder of a key. Of another program's key only the lease is known.
fn holder_info(name: &LockName, first: &KeyValue) -> HolderInfo {
    let note = Note::read(&first.value);
    let owner = owner_of(&first.key);
    HolderInfo {
        share: crate::Share::Exclusive,
        name: name.clone(),
        owner: owner.map_or_else(|| format!("{:x}", first.lease), |owner| owner.short()),
        token: u64::try_from(first.create_revision).ok(),
        identity: note.as_ref().map_or_else(Identity::default, Note::identity),
        held_for: None,
        ends_in: None,
        broken: note.is_some_and(|note| note.broken),
    }
}

impl Inspect for EtcdStore {
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        self.find_all(after, limit).await.at(&self.inner.endpoint)
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.find_holder(name).await.at(&self.inner.endpoint)
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        let limit = i64::try_from(1 + WaiterInfo::LISTED_MAX).unwrap_or(i64::MAX);
        let read = RangeRequest { limit, ..RangeRequest::oldest(&self.inner.space.queue(name)) };
        let entries = self.inner.link.ask(read).await.at(&self.inner.endpoint)?.kvs;
        Ok(entries
            .iter()
            .skip(1)
            .map(|entry| WaiterInfo::of_entry(holder_info(name, entry)))
            .collect())
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        self.break_grant(name, when).await.at(&self.inner.endpoint)
    }

    /// There is nothing to prune: keys end with their leases.
    async fn prune(&self) -> Result<u64> {
        Ok(0)
    }
}
