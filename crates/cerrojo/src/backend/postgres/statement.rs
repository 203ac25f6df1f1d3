//! The first statement of a guarded transaction, for any driver.

use std::fmt;

use super::{
    backend::Postgres,
    client::PgClient,
    error::{CallError, LOST, PgError, STALE},
};
use crate::{Claim, Error, ErrorKind, Result, StoreId, fence::Stale, net::error::StoreError};

/// The owner is bound as text, so that a driver needs no type for UUIDs.
const GUARD: &str = "SELECT \"cerrojo\".\"lock_guard\"($1, $2::text::uuid, $3)";
/// For a claim that is known to be a share.
const GUARD_SHARE: &str = "SELECT \"cerrojo\".\"lock_guard_share\"($1, $2::text::uuid, $3)";

/// The statement that makes a transaction a [guarded](Postgres::transaction) one, and its three parameters.
///
/// Send it first in the transaction, outside of any savepoint, to the lock's own database. Without a transaction around it, it
/// guards nothing. If it fails, roll back. Time limits and the commit are your driver's: see `docs/operations/postgres.md`. Like
/// [`Postgres::enter`], it leaves a reader's transaction writable.
#[derive(Clone)]
pub struct GuardStatement {
    sql: String,
    owner: String,
    claim: Claim,
    endpoint: String,
}

impl Postgres {
    /// The first statement of a [guarded transaction](Postgres::transaction), for sqlx, diesel or any other driver. Does no I/O.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a guard of another store.
    pub fn guard_statement(&self, claim: impl Into<Claim>) -> Result<GuardStatement> {
        let (PgClient { names, endpoint, .. }, claim) = (&*self.inner, claim.into());
        let Claim { name, store, owner, .. } = &claim;
        if self.inner.store()? != *store {
            let message = format!(
                "postgres at {endpoint}: the claim on `{name}` belongs to another store, {store}"
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        let is_share = !claim.share.is_exclusive() && self.inner.workers.had_shares();
        Ok(GuardStatement {
            sql: names.fill_in(if is_share { GUARD_SHARE } else { GUARD }),
            owner: owner.to_hex(),
            claim,
            endpoint: endpoint.to_string(),
        })
    }
}

impl GuardStatement {
    /// The SQL. It is the same for all exclusive locks of a store, another one serves all its shares, and it has no lock name in it.
    #[must_use]
    pub fn sql(&self) -> &str {
        &self.sql
    }

    /// `$1`, of type `text`: the lock name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.claim.name.as_str()
    }

    /// `$2`, of type `text`: the owner id. A secret, not for logs.
    #[must_use]
    pub fn owner(&self) -> &str {
        &self.owner
    }

    /// `$3`, of type `bigint`: the fencing token.
    #[must_use]
    pub fn token(&self) -> i64 {
        i64::try_from(self.claim.token.get()).unwrap_or(i64::MAX)
    }

    /// Reads the SQLSTATE, detail and hint of the server's error for this statement.
    ///
    /// [`ErrorKind::Lost`]: the lock is not held any more; the source is [`Stale`] if a greater token was granted.
    /// [`ErrorKind::Invalid`]: the connection leads to another database. `None`: the error says nothing about the lock.
    #[must_use]
    pub fn refusal(
        &self,
        sqlstate: &str,
        detail: Option<&str>,
        hint: Option<&str>,
    ) -> Option<Error> {
        let there = hint.and_then(|hint| hint.rsplit(' ').next()?.parse::<StoreId>().ok());
        let is_elsewhere = there.is_some_and(|there| there != self.claim.store);
        let (name, presented) = (self.name().to_owned(), self.claim.token.get());
        let error = match (sqlstate, detail.and_then(|detail| detail.parse().ok())) {
            (STALE | LOST, _) if is_elsewhere => PgError::WrongDatabase(name),
            ("3F000" | "42883" | "42P01", _) => PgError::WrongDatabase(name),
            (STALE, Some(highest)) => CallError::Stale(Stale { presented, highest }).into(),
            (STALE | LOST, _) => CallError::NotHeld(self.claim.name.clone()).into(),
            _ => return None,
        };
        Some(error.at(&self.endpoint))
    }
}

impl fmt::Debug for GuardStatement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GuardStatement").field("claim", &self.claim).finish_non_exhaustive()
    }
}
