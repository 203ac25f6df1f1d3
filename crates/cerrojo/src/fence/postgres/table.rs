//! The table of fences, the calls of its functions, and their errors.

use tokio_postgres::{
    Client, GenericClient, Transaction,
    error::SqlState,
    types::{ToSql, Type},
};

use crate::{
    Error, ErrorKind, LockName, Result, StoreId,
    fence::{
        OtherLock, PresentedGrant, PresentedToken, Stale,
        check::{Under, takes_a_grant},
        table_error::TableError,
    },
    values::sql::{Names, quoted_role},
};

const TABLE: &str = include_str!("../sql/fence.sql");
const GRANT: &str = include_str!("../sql/grant.sql");
/// The statement without a lock name, and the one with it. A table of an earlier release has only the first function.
const ADMIT: [&str; 2] = [
    "SELECT \"cerrojo\".\"fence_admit\"($1::uuid, $2, $3)",
    "SELECT \"cerrojo\".\"fence_admit_named\"($1::uuid, $2, $3, $4)",
];
const ADMIT_READ: [&str; 2] = [
    "SELECT \"cerrojo\".\"fence_admit_read\"($1::uuid, $2, $3)",
    "SELECT \"cerrojo\".\"fence_admit_read_named\"($1::uuid, $2, $3, $4)",
];
const LOWER: &str = "SELECT \"cerrojo\".\"fence_lower\"($1)";
const ADOPT: &str = "SELECT \"cerrojo\".\"fence_adopt\"($1::uuid, $2)";

/// Fences in a table, `cerrojo.fence` unless named otherwise: a row for each resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceTable {
    pub(in crate::fence) names: Names,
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
    /// A table of 0.1.0 (9c80fe4) gets what readers need. That rewrites the table once, after the open transactions at it have ended.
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
        apply(client, "create the fence table", self.text(roles)).await
    }

    /// The SQL that [`FenceTable::init`] would run, for an administrator to read and apply.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a role without a name.
    pub fn init_sql(&self, roles: &[&str]) -> Result<String> {
        Ok(format!("BEGIN;\n{}COMMIT;\n", self.text(roles)?))
    }

    pub(in crate::fence) fn text(&self, roles: &[&str]) -> Result<String> {
        self.with_grants((TABLE, GRANT), roles)
    }

    /// A file of SQL with this table's names, and then its grants for each role.
    pub(in crate::fence) fn with_grants(
        &self,
        (objects, grant): (&str, &str),
        roles: &[&str],
    ) -> Result<String> {
        let roles: Result<Vec<_>> = roles.iter().map(|role| quoted_role(role)).collect();
        Ok(self.names.fill_in(objects) + &self.names.grants(grant, &roles?))
    }

    /// Admits a token that is not smaller than the greatest seen of this resource, and remembers it when the transaction commits.
    ///
    /// Under an exclusive grant, call it first in every transaction that touches the resource. Commit even a transaction that
    /// only reads: a rollback does not raise the fence, so an older holder could still overwrite what was read.
    ///
    /// It works at any isolation level, but not in a READ ONLY transaction. It is refused inside a savepoint, because a rollback
    /// to the savepoint would lower the fence again.
    ///
    /// It waits for the end of any transaction that was admitted before, for at most the session's `lock_timeout`. Pass the
    /// fences of several resources in the same order everywhere, as with any rows. A resource's name has 1 to 1024 bytes without
    /// a NUL. The first token sets the fence's store.
    ///
    /// # Errors
    ///
    /// [`TableError::Stale`], [`TableError::OtherStore`] and [`TableError::OtherLock`]: do nothing for this holder. [`TableError::Busy`]: retry.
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
        self.under((token, store)).admit(transaction, resource).await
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
    /// As [`FenceTable::admit`], but never [`TableError::ReadOnly`]. A table of 0.1.0 (9c80fe4) needs [`FenceTable::init`] once more.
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
        self.under((token, store)).admit_read(transaction, resource).await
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

    /// The resource's fence forgets its greatest token and its lock's name, and keeps its store. Returns whether there is such a fence.
    ///
    /// Call this after a token of another lock name has raised the fence too far. **Stop all holders first:** a stale one would pass.
    /// Only the role that owns the fences may. A table of an earlier release needs [`FenceTable::init`] once more.
    ///
    /// # Errors
    ///
    /// As [`FenceTable::adopt`].
    ///
    /// # Cancel safety
    ///
    /// As [`FenceTable::adopt`].
    pub async fn lower(
        &self,
        client: &impl GenericClient,
        resource: &str,
    ) -> Result<bool, TableError> {
        let rows = client.query_typed(&self.names.fill_in(LOWER), &[(&resource, Type::TEXT)]).await;
        let found = rows.and_then(|rows| rows.first().map_or(Ok(false), |row| row.try_get(0)));
        found.map_err(|error| not_done("lower the fence", error, resource))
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
        self.grant.token.for_write()?;
        self.call(ADMIT, transaction, resource).await
    }

    /// See [`FenceTable::admit_read`].
    pub async fn admit_read(
        self,
        transaction: &Transaction<'_>,
        resource: &str,
    ) -> Result<(), TableError> {
        self.call(ADMIT_READ, transaction, resource).await
    }

    async fn call(
        self,
        [bare, named]: [&str; 2],
        transaction: &Transaction<'_>,
        resource: &str,
    ) -> Result<(), TableError> {
        let (store, lock) = (self.grant.store.to_string(), self.lock.map(LockName::as_str));
        let number = i64::try_from(self.grant.token.get()).unwrap_or(i64::MAX);
        let parameters: [(&(dyn ToSql + Sync), Type); 4] = [
            (&store, Type::TEXT),
            (&resource, Type::TEXT),
            (&number, Type::INT8),
            (&lock, Type::TEXT),
        ];
        let statement = self.fence.names.fill_in(if lock.is_some() { named } else { bare });
        let admitted = transaction.query_typed(&statement, &parameters).await;
        admitted.map(drop).map_err(|error| refused(error, resource, self.grant, self.lock))
    }
}

/// Runs the SQL in one transaction.
pub(in crate::fence) async fn apply(
    client: &mut Client,
    what: &'static str,
    text: Result<String>,
) -> Result<(), TableError> {
    let failed = |error: tokio_postgres::Error| TableError::failed(what, error);
    let text = text.map_err(|error| TableError::failed(what, error))?;
    let transaction = client.transaction().await.map_err(failed)?;
    transaction.batch_execute(&text).await.map_err(failed)?;
    transaction.commit().await.map_err(failed)
}

/// Codes of our own functions.
const STALE: &str = "CR002";
const OTHER_STORE: &str = "CR005";
const OTHER_LOCK: &str = "CR009";

/// The codes of a conflict with a concurrent transaction.
const BUSY: [SqlState; 3] = [
    SqlState::T_R_SERIALIZATION_FAILURE,
    SqlState::T_R_DEADLOCK_DETECTED,
    SqlState::LOCK_NOT_AVAILABLE,
];

pub(in crate::fence) fn refused(
    error: tokio_postgres::Error,
    resource: &str,
    grant: PresentedGrant,
    lock: Option<&LockName>,
) -> TableError {
    let (token, presented) = (grant.token.get(), grant.store);
    let code = error.code().map(SqlState::code);
    let detail = error.as_db_error().and_then(|said| said.detail()).unwrap_or_default();
    if let (Some(OTHER_LOCK), Ok(expected)) = (code, detail.parse()) {
        return OtherLock { expected, presented: lock.cloned() }.into();
    }
    match (code, detail.parse(), detail.replace('-', "").parse()) {
        (Some(STALE), Ok(highest), _) => Stale { presented: token, highest }.into(),
        (Some(OTHER_STORE), _, Ok(expected)) => {
            TableError::OtherStore { resource: resource.to_owned(), expected, presented }
        }
        _ => not_done("pass the fence", error, resource),
    }
}

pub(in crate::fence) fn not_done(
    what: &'static str,
    error: tokio_postgres::Error,
    resource: &str,
) -> TableError {
    if error.code().is_some_and(|code| BUSY.contains(code)) {
        return TableError::Busy { resource: resource.to_owned(), source: error.into() };
    }
    TableError::failed(what, error)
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
