//! A lease of the PostgreSQL store.

use std::sync::Arc;

use super::{
    batch::Answer,
    client::{PgClient, Whose},
};
use crate::{
    FencedGrant, FencingToken, Result,
    spi::{
        Lease, not_held,
        terms::{Terms, lost_unless, methods_from_terms},
    },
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

impl PostgresLease {
    fn whose(&self) -> Whose<'_> {
        Whose { name: &self.terms.name, owner: self.terms.owner, share: self.terms.share }
    }
}

impl Lease for PostgresLease {
    type Token = FencingToken;

    methods_from_terms!();

    fn grant(&self) -> FencedGrant {
        self.grant
    }

    fn version(&self) -> Option<u64> {
        self.ends_us.map(i64::cast_unsigned)
    }

    async fn renew(&mut self) -> Result<()> {
        let ttl = self.terms.ttl;
        let limit = self.store.renewal_limit(ttl);
        let (granted, counted_from) = self.store.renew(self.whose(), ttl, limit).await?;
        (self.ends_us, self.terms.share) = (granted.ends_us, granted.share);
        // A late request of ours may have got a new grant, with another token. This grant has ended then.
        if granted.number != self.grant.number {
            return Err(not_held(&self.terms.name));
        }
        self.terms.renewed(counted_from);
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        self.store.release(self.whose(), self.ends_us).await
    }

    async fn is_unchanged(&mut self) -> Result<bool> {
        if self.ends_us.is_none() {
            return Ok(true);
        }
        // No lease ends at 0, so this only reads the real end.
        Ok(match self.store.release_once(self.whose(), Some(0)).await? {
            // Until its first renewal, the end of a lease that was handed over is not known.
            Answer::Renewed(held) => held.ends_us == self.ends_us || self.ends_us < Some(0),
            _ => false,
        })
    }

    async fn abandon(&mut self) -> Result<()> {
        let answer = self.store.release_once(self.whose(), self.ends_us).await?;
        lost_unless(matches!(answer, Answer::Released), &self.terms.name)
    }
}
