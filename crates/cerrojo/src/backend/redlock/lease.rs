//! A lease of the Redlock store.

use std::sync::Arc;

use super::{
    backend::{Claim, GivenBack, Inner, Then},
    ballot::Late,
    version::{Version, Which},
};
use crate::{
    Identity, LockName, NoToken, OwnerId, Result, Ttl,
    clock::Instant,
    spi::{Lease, not_held},
};

/// A lease of a [`Redlock`](super::Redlock) store.
#[derive(Debug)]
pub struct RedlockLease {
    pub(super) store: Arc<Inner>,
    pub(super) name: LockName,
    pub(super) owner: OwnerId,
    pub(super) ttl: Ttl,
    pub(super) counted_from: Instant,
    pub(super) identity: Arc<Identity>,
    /// As it was seen last.
    pub(super) version: Version,
    /// Its id in the nodes' queues, if it waited.
    pub(super) place: Option<Vec<u8>>,
    /// The nodes that had not voted yet when it was granted.
    pub(super) late: Late,
}

impl RedlockLease {
    async fn give_back(&self, which: Which) -> Result<()> {
        let Self { name, owner, ttl, late, .. } = self;
        let then = Then::Call(self.place.as_deref());
        let given_back = GivenBack { which, name, owner: *owner, ttl: *ttl, then, late };
        match self.store.release(given_back).await? {
            true => Ok(()),
            false => Err(not_held(&self.name)),
        }
    }
}

impl Lease for RedlockLease {
    type Token = NoToken;

    fn owner(&self) -> OwnerId {
        self.owner
    }

    fn grant(&self) {}

    fn counted_from(&self) -> Instant {
        self.counted_from
    }

    fn ttl(&self) -> Ttl {
        self.ttl
    }

    fn ends_by_itself(&self) -> bool {
        true
    }

    async fn renew(&mut self) -> Result<()> {
        let counted_from = Instant::now();
        let Self { name, owner, ttl, identity, .. } = &*self;
        let renewed = self.store.renew(&Claim { name, owner: *owner, ttl: *ttl, identity }).await?;
        self.version = renewed.ok_or_else(|| not_held(&self.name))?;
        self.counted_from = counted_from;
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        self.give_back(Which::Latest(self.version.clone())).await
    }

    async fn abandon(&mut self) -> Result<()> {
        self.give_back(Which::Seen(self.version.clone())).await
    }
}
