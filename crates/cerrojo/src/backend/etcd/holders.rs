//! Finding the holders of a lock, and downgrading one.

use super::{
    client::EtcdClient,
    entry::{is_broken, share_of},
    error::EtcdError,
    keys::owner_of,
    wire::{Compare, KeyValue, RangeRequest, RequestOp, TxnRequest},
};
use crate::{
    LockName, OwnerId, Share,
    kit::{note::Note, sessions::count_holders},
};

impl EtcdClient {
    /// The earliest holder.
    pub(super) async fn first(&self, name: &LockName) -> Result<Option<KeyValue>, EtcdError> {
        Ok(self.link.ask(RangeRequest::oldest(&self.space.queue(name))).await?.one())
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
    pub(super) async fn holders(&self, name: &LockName) -> Result<Vec<KeyValue>, EtcdError> {
        match self.first(name).await? {
            Some(first) if !share_of(&first).is_exclusive() => {
                Ok(self.holders_and_waiters(name, 0).await?.0)
            }
            first => Ok(first.into_iter().collect()),
        }
    }

    /// The holder that `is_meant` picks, given the earliest one.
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

    /// Marks the owner's exclusive hold as a reader's. Returns its share afterwards; `None`: it is not held, or is broken.
    pub(super) async fn downgrade(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> Result<Option<Share>, EtcdError> {
        let is_own = |it: &KeyValue| owner_of(&it.key) == Some(owner) && !is_broken(&it.value);
        while let Some(held) = self.holder_from(name, self.first(name).await?, &is_own).await? {
            let share = share_of(&held);
            if !share.is_exclusive() {
                return Ok(Some(share));
            }
            let mut note = Note::read(&held.value).unwrap_or_default();
            note.downgraded = true;
            let mark = TxnRequest::when([Compare::changed(&held.key, held.mod_revision)])
                .then([RequestOp::change(&held.key, note.to_bytes())]);
            if self.link.ask(mark).await?.succeeded {
                return Ok(Some(Share::Shared));
            }
        }
        Ok(None)
    }
}
