//! Fences in a table, for resources that are kept in any PostgreSQL database.
//!
//! The fence's row is checked, raised and locked by the first statement of the user's own transaction: check and access are one step. It knows nothing
//! of where the lock is. (Where the lock is in the very database, a [guarded transaction](crate::backend::postgres::Postgres::transaction)
//! needs no fence.) `sql/fence.sql` is all of it, for programs in other languages.
//!
//! ```no_run
//! # use cerrojo::{FencedGuard, fence::postgres::FenceTable};
//! # async fn book(guard: FencedGuard, mut client: tokio_postgres::Client) -> Result<(), Box<dyn std::error::Error>> {
//! let fence = FenceTable::default();
//! fence.init(&mut client, &["app"]).await?;      // once
//!
//! let transaction = client.transaction().await?;
//! fence.under(&guard).admit(&transaction, "account/7").await?;
//! transaction.execute("UPDATE account SET balance = balance - 10 WHERE id = 7", &[]).await?;
//! transaction.commit().await?;
//! # Ok(())
//! # }
//! ```

use std::error::Error as StdError;

use tokio_postgres::{
    Client, GenericClient, Transaction,
    error::SqlState,
    types::{ToSql, Type},
};

use super::{
    PresentedGrant, PresentedToken, ReadOnly, Stale,
    under::{Under, takes_a_grant},
};
use crate::{
    Error, ErrorKind, Result, StoreId,
    kit::sql::{Names, quoted_role},
};

const TABLE: &str = include_str!("sql/fence.sql");
const GRANT: &str = include_str!("sql/grant.sql");
const ADMIT: &str = "SELECT \"cerrojo\".\"fence_admit\"($1::uuid, $2, $3)";
const ADMIT_READ: &str = "SELECT \"cerrojo\".\"fence_admit_read\"($1::uuid, $2, $3)";
const ADOPT: &str = "SELECT \"cerrojo\".\"fence_adopt\"($1::uuid, $2)";

/// Codes of our own functions.
const STALE: &str = "CR002";
const OTHER_STORE: &str = "CR005";

/// The codes of a conflict with a concurrent transaction.
const BUSY: [SqlState; 3] = [
    SqlState::T_R_SERIALIZATION_FAILURE,
    SqlState::T_R_DEADLOCK_DETECTED,
    SqlState::LOCK_NOT_AVAILABLE,
];

/// Why a transaction was not admitted. It can only be rolled back.
#[non_exhaustive]
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    /// The holder has been overtaken. Do nothing more for it.
    #[error(transparent)]
    Stale(#[from] Stale),
    /// A reader's token was given to [`FenceTable::admit`]. A transaction that only reads calls [`FenceTable::admit_read`].
    #[error(transparent)]
    ReadOnly(#[from] ReadOnly),
    /// The token is from another store than the earlier ones, so it cannot be compared.
    ///
    /// When the store was replaced on purpose, tell the fence by [`FenceTable::adopt`].
    #[error(
        "the fence of {resource:?} accepts tokens of store {expected}, but this token is from \
         store {presented}: if the store was replaced, the fence has to adopt the new one \
         first"
    )]
    OtherStore {
        /// The name of the resource.
        resource: String,
        /// The store that the fence knows.
        expected: StoreId,
        /// The store that was named with the token.
        presented: StoreId,
    },
    /// A conflict with another transaction: a serialization failure, a deadlock, a `lock_timeout`. Roll back and retry.
    #[error(
        "another transaction used the fence of {resource:?} at the same time: roll back and retry"
    )]
    Busy {
        /// The name of the resource.
        resource: String,
        /// The driver's error.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// The server refused, or could not be asked.
    #[error("cannot {what}{}", said(&**source))]
    Failed {
        /// The action that failed.
        what: &'static str,
        /// The driver's error.
        source: Box<dyn StdError + Send + Sync>,
    },
}

/// Fences in a table, `cerrojo.fence` unless named otherwise: a row for each resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceTable {
    names: Names,
}

impl Default for FenceTable {
    fn default() -> Self {
        Self { names: Names::of("fence") }
    }
}

impl FenceTable {
    /// A table of this name in this schema: each 1 to 40 characters of a-z, 0-9 and _.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for other names.
    pub fn named(schema: impl Into<String>, table: impl Into<String>) -> Result<Self> {
        let names = Names::of("fence").with_schema(schema.into());
        let names = names.and_then(|names| names.with_table(table.into()));
        Ok(Self { names: names.map_err(|why| Error::new(ErrorKind::Invalid, why))? })
    }

    /// Creates the table and its functions, and lets `roles` use them, in one transaction. It is safe to repeat, also
    /// from many processes at once.
    ///
    /// A table of the first release gets what readers need. That rewrites the table once, after the open transactions at it have ended.
    ///
    /// The role needs CREATE on the database, or on the schema where that exists; it owns the fences from then on.
    ///
    /// # Errors
    ///
    /// [`TableError::Failed`]. A failure leaves no partial change.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it takes effect wholly or not at all.
    pub async fn init(&self, client: &mut Client, roles: &[&str]) -> Result<(), TableError> {
        let what = "create the fence table";
        let failed = |error: tokio_postgres::Error| TableError::failed(what, error);
        let text = self.text(roles).map_err(|error| TableError::failed(what, error))?;
        let transaction = client.transaction().await.map_err(failed)?;
        transaction.batch_execute(&text).await.map_err(failed)?;
        transaction.commit().await.map_err(failed)
    }

    /// The SQL that [`FenceTable::init`] would run, for an administrator to read and apply.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a role without a name.
    pub fn init_sql(&self, roles: &[&str]) -> Result<String> {
        Ok(format!("BEGIN;\n{}COMMIT;\n", self.text(roles)?))
    }

    fn text(&self, roles: &[&str]) -> Result<String> {
        let roles: Result<Vec<_>> = roles.iter().map(|role| quoted_role(role)).collect();
        let grants =
            roles?.into_iter().map(|role| self.names.fill_in(GRANT).replace("\"a_role\"", &role));
        Ok(self.names.fill_in(TABLE) + &grants.collect::<String>())
    }

    /// Admits a token that is not smaller than the greatest seen of this resource, and remembers it when the transaction commits.
    ///
    /// Under an exclusive grant, call it before anything else in every transaction that touches the resource, also in one that only reads, and commit that too: a rolled
    /// back transaction raises nothing, so what was read in it may be overwritten by an older holder. At any isolation level, but not in a READ
    /// ONLY transaction, nor inside of a savepoint: to roll back to that would lower the fence again.
    ///
    /// It waits for the end of any transaction that was admitted before, for at most the session's `lock_timeout`. Pass the
    /// fences of several resources in the same order everywhere, as with any rows. A resource's name has 1 to 1024 bytes without
    /// a NUL. The first token sets the fence's store.
    ///
    /// # Errors
    ///
    /// [`TableError::Stale`] and [`TableError::OtherStore`]: do nothing for this holder. [`TableError::Busy`]: retry.
    /// [`TableError::ReadOnly`]: the token is a reader's. In any case, roll the transaction back.
    ///
    /// # Cancel safety
    ///
    /// When dropped, roll the transaction back.
    pub async fn admit(
        &self,
        transaction: &Transaction<'_>,
        store: StoreId,
        resource: &str,
        token: impl Into<PresentedToken>,
    ) -> Result<(), TableError> {
        self.call(ADMIT, transaction, resource, (token.into().for_write()?, store).into()).await
    }

    /// Admits any token for a transaction that only reads the resource, unless a greater token has written. Once the transaction has
    /// committed, no smaller token writes.
    ///
    /// Readers neither refuse nor wait for each other, except for the transaction that is the first ever at a resource. A reader waits for
    /// a writer's open transaction, and a writer for those of all readers. All else is as with [`FenceTable::admit`]: call it first, and commit.
    /// The fence does not see what the transaction does afterwards, and so cannot keep it from writing.
    ///
    /// # Errors
    ///
    /// As [`FenceTable::admit`], but never [`TableError::ReadOnly`]. A table of the first release needs [`FenceTable::init`] once more.
    ///
    /// # Cancel safety
    ///
    /// When dropped, roll the transaction back.
    pub async fn admit_read(
        &self,
        transaction: &Transaction<'_>,
        store: StoreId,
        resource: &str,
        token: impl Into<PresentedToken>,
    ) -> Result<(), TableError> {
        self.call(ADMIT_READ, transaction, resource, (token, store).into()).await
    }

    async fn call(
        &self,
        statement: &str,
        transaction: &Transaction<'_>,
        resource: &str,
        grant: PresentedGrant,
    ) -> Result<(), TableError> {
        let (token, store) = (grant.token.get(), grant.store);
        let number = i64::try_from(token).unwrap_or(i64::MAX);
        let parameters: [(&(dyn ToSql + Sync), Type); 3] =
            [(&store.to_string(), Type::TEXT), (&resource, Type::TEXT), (&number, Type::INT8)];
        let admitted = transaction.query_typed(&self.names.fill_in(statement), &parameters).await;
        admitted.map(drop).map_err(|error| refused(error, store, resource, token))
    }

    /// From now on the resource's fence accepts tokens of `store`. Call this after the store was replaced.
    ///
    /// The fence forgets the greatest token of the old store, so make sure that no holder of its tokens is still at work.
    /// To adopt the store that it knows changes nothing. Only the role that owns the fences may.
    ///
    /// # Errors
    ///
    /// [`TableError::Busy`], [`TableError::Failed`].
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn adopt(
        &self,
        client: &impl GenericClient,
        store: StoreId,
        resource: &str,
    ) -> Result<(), TableError> {
        let parameters: [(&(dyn ToSql + Sync), Type); 2] =
            [(&store.to_string(), Type::TEXT), (&resource, Type::TEXT)];
        let adopted = client.query_typed(&self.names.fill_in(ADOPT), &parameters).await;
        adopted.map(drop).map_err(|error| not_done("adopt a store", error, resource))
    }
}

takes_a_grant!(FenceTable);

impl Under<'_, FenceTable> {
    /// See [`FenceTable::admit`].
    pub async fn admit(
        self,
        transaction: &Transaction<'_>,
        resource: &str,
    ) -> Result<(), TableError> {
        self.fence.admit(transaction, self.grant.store, resource, self.grant.token).await
    }

    /// See [`FenceTable::admit_read`].
    pub async fn admit_read(
        self,
        transaction: &Transaction<'_>,
        resource: &str,
    ) -> Result<(), TableError> {
        self.fence.admit_read(transaction, self.grant.store, resource, self.grant.token).await
    }
}

impl TableError {
    fn failed(what: &'static str, source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self::Failed { what, source: source.into() }
    }
}

fn refused(
    error: tokio_postgres::Error,
    presented: StoreId,
    resource: &str,
    token: u64,
) -> TableError {
    let code = error.code().map(SqlState::code);
    let detail = error.as_db_error().and_then(|said| said.detail()).unwrap_or_default();
    match (code, detail.parse(), detail.replace('-', "").parse()) {
        (Some(STALE), Ok(highest), _) => Stale { presented: token, highest }.into(),
        (Some(OTHER_STORE), _, Ok(expected)) => {
            TableError::OtherStore { resource: resource.to_owned(), expected, presented }
        }
        _ => not_done("pass the fence", error, resource),
    }
}

fn not_done(what: &'static str, error: tokio_postgres::Error, resource: &str) -> TableError {
    if error.code().is_some_and(|code| BUSY.contains(code)) {
        return TableError::Busy { resource: resource.to_owned(), source: error.into() };
    }
    TableError::failed(what, error)
}

/// The server's message, which the driver leaves to the source, and advice.
fn said(error: &(dyn StdError + Send + Sync + 'static)) -> String {
    let of_server =
        error.downcast_ref::<tokio_postgres::Error>().and_then(|error| error.as_db_error());
    let Some(said) = of_server else {
        return format!(": {error}");
    };
    let advice = match said.code().code() {
        "3F000" | "42883" | "42P01" => {
            "; call FenceTable::init to create the table and its functions"
        }
        "42501" => "; call FenceTable::init to give the role its privileges",
        "25006" => {
            "; the fence records the token even for a read, so it does not work in a READ \
             ONLY transaction or on a standby"
        }
        _ => "",
    };
    format!(": {} (SQLSTATE {}){advice}", said.message(), said.code().code())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_roles_of_ones_own_are_put_in_everywhere() {
        let text = FenceTable::named("app", "gate").unwrap().init_sql(&["a\"b", "c"]).unwrap();
        for word in ["\"cerrojo\"", "\"fence", "a_role"] {
            assert!(!text.contains(word), "{word}");
        }
        for word in ["\"app\".\"gate_admit\"", "TO \"a\"\"b\"", "TO \"c\"", "BEGIN;\n", "COMMIT;\n"]
        {
            assert!(text.contains(word), "{word}");
        }
        assert!(FenceTable::named("app", "ga te").is_err());
        assert!(FenceTable::default().init_sql(&[""]).is_err());
    }
}
