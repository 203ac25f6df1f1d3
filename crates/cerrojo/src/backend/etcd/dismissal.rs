//! Removing a waiter: the operator marks its entry, and the waiter leaves.
//!
//! A deletion would not tell the waiter why its entry has gone, and could hit a lock that has just been granted.

use std::sync::Arc;

use super::{
    batch::Lane,
    client::EtcdClient,
    error::EtcdError,
    session::PAUSE,
    watches::{Subject, Urgency},
    wire::{KeyValue, RangeRequest},
};
use crate::{LockName, clock, runtime::rng, spi::note::Note};

impl EtcdClient {
    /// False: the entry has changed since it was read.
    pub(super) async fn dismiss(
        &self,
        name: &LockName,
        entry: &KeyValue,
    ) -> Result<bool, EtcdError> {
        let note =
            Note::dismissing(&entry.value).ok_or_else(|| EtcdError::ForeignWaiter(name.clone()))?;
        self.rewrite(entry, &note).await
    }

    /// Ready when the entry with this key has the mark.
    pub(super) async fn until_dismissed(self: Arc<Self>, key: Box<[u8]>) {
        loop {
            let watch = Box::pin(self.watches.of(&Subject::change_of(&key), Urgency::None)).await;
            let entry = Box::pin(self.batches.read(Lane::Asking, RangeRequest::one(&key))).await;
            match (watch, entry.map(|mut found| found.pop())) {
                (_, Ok(Some(entry))) if Note::is_dismissal(&entry.value) => return,
                (Ok(mut watch), Ok(_)) => drop(watch.event().await),
                _ => clock::sleep(rng::jitter(PAUSE)).await,
            }
        }
    }
}
