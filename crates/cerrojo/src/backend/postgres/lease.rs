//! A lease of the PostgreSQL store.

use std::sync::Arc;

use super::{answer::Answer, backend::Inner};
use crate::{
    FencedGrant, FencingToken, LockName, OwnerId, Result, Ttl,
    clock::Instant,
    spi::{Lease, not_held},
};

/// A lease of a [`Postgres`](super::Postgres) store.
#[derive(Debug)]
pub struct PostgresLease {
    pub(super) store: Arc<Inner>,
    pub(super) name: LockName,
    pub(super) owner: OwnerId,
    pub(super) grant: FencedGrant,
    /// The one that runs; a lock that was handed over has a short one at first.
    pub(super) ttl: Ttl,
    /// The one asked for.
    pub(super) whole_ttl: Ttl,
    pub(super) counted_from: Instant,
    /// The end that the store last reported. A handed-over lease learns it at its first renewal.
    pub(super) ends_us: Option<i64>,
}

impl Lease for PostgresLease {
    type Token = FencingToken;

    fn owner(&self) -> OwnerId {
        self.owner
    }

    fn grant(&self) -> FencedGrant {
        self.grant
    }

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
        let limit = self.store.renewal_limit(self.whole_ttl);
        let renewed = self.store.renew(&self.name, self.owner, self.whole_ttl, limit).await?;
        let Some((granted, counted_from)) = renewed else {
            return Err(not_held(&self.name));
        };
        self.ends_us = granted.ends_us;
        // A late request of ours may have got a new grant, with another token. This grant has ended then.
        if granted.number != self.grant.number {
            return Err(not_held(&self.name));
        }
        (self.counted_from, self.ttl) = (counted_from, self.whole_ttl);
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        match self.store.release(&self.name, self.owner, self.ends_us).await? {
            true => Ok(()),
            false => Err(not_held(&self.name)),
        }
    }

    async fn abandon(&mut self) -> Result<()> {
        match self.store.release_once(&self.name, self.owner, self.ends_us).await? {
            Answer::Released => Ok(()),
            _ => Err(not_held(&self.name)),
        }
    }
}
