//! A lease of the PostgreSQL store.

use std::{num::NonZeroI64, sync::Arc};

use super::{
    batch::{Answer, Granted},
    client::{PgClient, Whose},
};
use crate::{
    FencedGrant, FencingToken, Result, StoreId,
    spi::{
        Lease, not_held,
        terms::{Terms, lost_unless, methods_from_terms},
    },
};

/// A lease of a [`Postgres`](super::Postgres) store.
#[derive(Debug)]
pub struct PostgresLease {
    store: Arc<PgClient>,
    terms: Terms,
    /// The grant that the store knows. Passing does not change it.
    grant: FencedGrant,
    /// The end that the store last reported. Until its first renewal, a handed-over lease has minus its length here.
    ends_us: Option<NonZeroI64>,
    /// See [`Granted::reserved`].
    reserved: u8,
    /// How many of the reserved numbers have been handed out.
    passed: u8,
}

impl PostgresLease {
    pub(super) fn new(store: Arc<PgClient>, id: StoreId, terms: Terms, granted: Granted) -> Self {
        let Granted { number, ends_us, share, reserved } = granted;
        let (terms, grant) = (Terms { share, ..terms }, FencedGrant { number, store: id });
        Self {
            store,
            terms,
            grant,
            ends_us: ends_us.and_then(NonZeroI64::new),
            reserved,
            passed: 0,
        }
    }

    fn ends_us(&self) -> Option<i64> {
        self.ends_us.map(NonZeroI64::get)
    }

    fn whose(&self) -> Whose<'_> {
        Whose { name: &self.terms.name, owner: self.terms.owner, share: self.terms.share }
    }
}

impl Lease for PostgresLease {
    type Token = FencingToken;

    methods_from_terms!();

    fn grant(&self) -> FencedGrant {
        FencedGrant { number: self.grant.number.saturating_add(self.passed.into()), ..self.grant }
    }

    fn pass(&mut self) -> bool {
        let has_token = self.passed < self.reserved;
        self.passed += u8::from(has_token);
        has_token
    }

    fn version(&self) -> Option<u64> {
        self.ends_us().map(i64::cast_unsigned)
    }

    async fn renew(&mut self) -> Result<()> {
        let ttl = self.terms.ttl;
        let limit = self.store.renewal_limit(ttl);
        let (granted, counted_from) = self.store.renew(self.whose(), ttl, limit).await?;
        (self.ends_us, self.terms.share) =
            (granted.ends_us.and_then(NonZeroI64::new), granted.share);
        // A late request of ours may have got a new grant, with another token. This grant has ended then.
        if granted.number != self.grant.number {
            return Err(not_held(&self.terms.name));
        }
        self.terms.renewed(counted_from);
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        self.store.release(self.whose(), self.ends_us()).await
    }

    async fn is_unchanged(&mut self) -> Result<bool> {
        if self.ends_us.is_none() {
            return Ok(true);
        }
        // No lease ends at 0, so this only reads the real end.
        Ok(match self.store.release_once(self.whose(), Some(0)).await? {
            // Until its first renewal, the end of a lease that was handed over is not known.
            Answer::Renewed(held) => held.ends_us == self.ends_us() || self.ends_us() < Some(0),
            _ => false,
        })
    }

    async fn abandon(&mut self) -> Result<()> {
        let answer = self.store.release_once(self.whose(), self.ends_us()).await?;
        lost_unless(matches!(answer, Answer::Released), &self.terms.name)
    }
}
