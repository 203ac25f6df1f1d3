//! A lease of the Redlock store.

use std::sync::Arc;

use super::{
    ballot::Late,
    client::{QueueAction, RedlockClient, Release},
    version::{Version, VersionMatch},
};
use crate::{
    Identity, NoToken, Result,
    clock::Instant,
    spi::{
        Lease, not_held,
        terms::{Terms, lost_unless, methods_from_terms},
    },
};

/// A lease of a [`Redlock`](super::Redlock) store.
#[derive(Debug)]
pub struct RedlockLease {
    pub(super) store: Arc<RedlockClient>,
    pub(super) terms: Terms,
    pub(super) identity: Arc<Identity>,
    /// As it was seen last.
    pub(super) version: Version,
    /// Its id in the nodes' queues, if it waited.
    pub(super) queue_id: Option<Vec<u8>>,
    /// The nodes that had not voted yet when it was granted.
    pub(super) late: Late,
}

impl RedlockLease {
    async fn give_back(&self, which: VersionMatch) -> Result<()> {
        let (Terms { name, owner, ttl, .. }, late) = (&self.terms, &self.late);
        let then = QueueAction::Leave(self.queue_id.as_deref());
        let release = Release { which, name, owner: *owner, ttl: *ttl, then, late };
        lost_unless(self.store.release(release).await?, name)
    }
}

impl Lease for RedlockLease {
    type Token = NoToken;

    methods_from_terms!();

    fn grant(&self) {}

    async fn renew(&mut self) -> Result<()> {
        let counted_from = Instant::now();
        let renewed = self.store.renew(&self.terms, &self.identity).await?;
        (self.version, self.terms.share) = renewed.ok_or_else(|| not_held(&self.terms.name))?;
        self.terms.renewed(counted_from);
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        self.give_back(VersionMatch::Latest(self.version.clone())).await
    }

    async fn is_unchanged(&mut self) -> Result<bool> {
        self.store.has_version(&self.terms, &self.version).await
    }

    async fn abandon(&mut self) -> Result<()> {
        self.give_back(VersionMatch::LockState(self.version.clone())).await
    }
}
