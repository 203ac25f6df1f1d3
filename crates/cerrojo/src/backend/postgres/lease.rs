//! A lease of the PostgreSQL store.

use std::sync::Arc;

use super::{answer::Answer, client::PgClient};
use crate::{
    FencedGrant, FencingToken, Result,
    kit::lease::{Terms, lost_unless, methods_from_terms},
    spi::{Lease, not_held},
};

/// A lease of a [`Postgres`](super::Postgres) store.
#[derive(Debug)]
pub struct PostgresLease {
    pub(super) store: Arc<PgClient>,
    pub(super) terms: Terms,
    pub(super) grant: FencedGrant,
    /// The end that the store last reported. Until its first renewal, a handed-over lease has minus its length here.
    pub(super) ends_us: Option<i64>,
}

impl Lease for PostgresLease {
    type Token = FencingToken;

    methods_from_terms!();

    fn grant(&self) -> FencedGrant {
        self.grant
    }

    async fn renew(&mut self) -> Result<()> {
        let Terms { ref name, owner, ttl, .. } = self.terms;
        let limit = self.store.renewal_limit(ttl);
        let (granted, counted_from) = self.store.renew(name, owner, ttl, limit).await?;
        self.ends_us = granted.ends_us;
        // A late request of ours may have got a new grant, with another token. This grant has ended then.
        if granted.number != self.grant.number {
            return Err(not_held(&self.terms.name));
        }
        self.terms.renewed(counted_from);
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        self.store.release(&self.terms.name, self.terms.owner, self.ends_us).await
    }

    async fn abandon(&mut self) -> Result<()> {
        let Terms { ref name, owner, .. } = self.terms;
        let answer = self.store.release_once(name, owner, self.ends_us).await?;
        lost_unless(matches!(answer, Answer::Released), name)
    }
}
