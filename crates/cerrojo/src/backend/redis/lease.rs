//! A lease of the Redis store.

use std::sync::Arc;

use super::{
    answer::{GivenBack, Stamp},
    backend::Inner,
    format::Keys,
};
use crate::{
    LockName, NoToken, OwnerId, Result, Ttl,
    clock::Instant,
    spi::{Lease, not_held},
};

/// A lease of a [`Redis`](super::Redis) store.
#[derive(Debug)]
pub struct RedisLease {
    pub(super) store: Arc<Inner>,
    pub(super) name: LockName,
    pub(super) owner: OwnerId,
    /// The one that runs; a lock that was handed over has a short one at first.
    pub(super) ttl: Ttl,
    /// The one asked for.
    pub(super) whole_ttl: Ttl,
    pub(super) counted_from: Instant,
    /// From the server's last answer. Another end means that another process has renewed the lease.
    pub(super) stamp: Stamp,
}

impl RedisLease {
    fn keys(&self) -> Result<Keys> {
        self.store.keys(&self.name)
    }
}

impl Lease for RedisLease {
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

    fn is_provisional(&self) -> bool {
        self.ttl < self.whole_ttl
    }

    fn ends_by_itself(&self) -> bool {
        true
    }

    async fn renew(&mut self) -> Result<()> {
        let counted_from = Instant::now();
        let wanted = (self.whole_ttl, self.stamp.since);
        let renewed = self.store.renew(&self.keys()?, self.owner, wanted).await?;
        self.stamp.ends = renewed.ok_or_else(|| not_held(&self.name))?;
        (self.counted_from, self.ttl) = (counted_from, self.whole_ttl);
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        let keys = self.keys()?;
        match self.store.release(&keys, self.owner, &mut self.stamp.ends).await? {
            true => Ok(()),
            false => Err(not_held(&self.name)),
        }
    }

    async fn abandon(&mut self) -> Result<()> {
        match self.store.release_once(&self.keys()?, self.owner, self.stamp.ends).await? {
            GivenBack::Done => Ok(()),
            GivenBack::NotHeld | GivenBack::Ends(_) => Err(not_held(&self.name)),
        }
    }
}
