//! A lease of the Redis store.

use std::sync::Arc;

use super::{
    answer::{Released, Stamp},
    client::RedisClient,
};
use crate::{
    NoToken, Result,
    clock::Instant,
    net::error::At,
    spi::{
        Lease,
        terms::{Terms, lost_unless, methods_from_terms},
    },
};

/// Two reads of the same end differ by less. It is half of `RISE` in value.lua.
const SAME_END_MS: u64 = 5;

/// A lease of a [`Redis`](super::Redis) store.
#[derive(Debug)]
pub struct RedisLease {
    pub(super) store: Arc<RedisClient>,
    pub(super) terms: Terms,
    /// From the server's last answer. Another end means that another process has renewed the lease.
    pub(super) stamp: Stamp,
}

impl Lease for RedisLease {
    type Token = NoToken;

    methods_from_terms!();

    fn grant(&self) {}

    fn version(&self) -> Option<u64> {
        Some(self.stamp.ends).filter(|ends| *ends > 0)
    }

    async fn renew(&mut self) -> Result<()> {
        let (counted_from, limit) = (Instant::now(), self.store.renewal_limit(self.terms.ttl));
        (self.stamp.ends, self.terms.share) =
            self.store.renew(&self.terms, self.stamp.since, limit).await?;
        self.terms.renewed(counted_from);
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        self.store.release(&self.terms.name, self.terms.owner, &mut self.stamp.ends).await
    }

    async fn is_unchanged(&mut self) -> Result<bool> {
        let keys = self.store.keys(&self.terms.name)?;
        // No lease ends at 0, so this only reads the real end.
        let answer = self.store.release_once(&keys, self.terms.owner, 0).await;
        Ok(match answer.at(&self.store.endpoint)? {
            Released::Ends(ends) => ends.abs_diff(self.stamp.ends) < SAME_END_MS,
            Released::Done | Released::NotHeld => false,
        })
    }

    async fn abandon(&mut self) -> Result<()> {
        let Terms { ref name, owner, .. } = self.terms;
        let keys = self.store.keys(name)?;
        let answer = self.store.release_once(&keys, owner, self.stamp.ends).await;
        lost_unless(answer.at(&self.store.endpoint)? == Released::Done, name)
    }
}
