//! Fences in a table, for resources that are kept in InnoDB tables of any MySQL or MariaDB.
//!
//! The first statements of your own transaction check, raise and lock the fence's row, so check and access are one step. The lock can be
//! in any fenced store. If it is in this same server, a [guarded transaction](crate::backend::mysql::MySql::transaction) needs no
//! fence. For other drivers and languages, `docs/fences.md` has the same statements.
//!
//! ```no_run
//! # use cerrojo::{FencedGuard, fence::mysql::FenceTable};
//! # async fn book(guard: FencedGuard, mut connection: mysql_async::Conn) -> Result<(), Box<dyn std::error::Error>> {
//! use mysql_async::{TxOpts, prelude::Queryable};
//!
//! let fence = FenceTable::default();
//! fence.init(&mut connection, &["app"]).await?;      // once
//!
//! let mut transaction = connection.start_transaction(TxOpts::default()).await?;
//! fence.under(&guard).admit(&mut transaction, "account/7").await?;
//! transaction.query_drop("UPDATE account SET balance = balance - 10 WHERE id = 7").await?;
//! transaction.commit().await?;
//! # Ok(())
//! # }
//! ```

use std::fmt::Display;

use mysql_async::{Transaction, from_row_opt, prelude::Queryable};

pub use super::table_error::TableError;
use super::{
    OtherLock, Stale,
    check::{Under, takes_a_grant},
};
use crate::{
    Error, ErrorKind, LockName, Result, StoreId,
    net::mysql::{Answers, Hex, filled_in, is_busy, quoted, quoted_table, send, set_up_sql},
};

const TABLE: &str = "`cerrojo_fence`";
const RESOURCE_BYTES_MAX: usize = 1_024;

/// Makes the row unless it is there, and locks it. A locking read of a missing row would lock a gap, and deadlock with other names.
const LOCK: &str = "INSERT INTO `cerrojo_fence` (resource, store) VALUES (CONVERT(? USING utf8mb4), ?) ON DUPLICATE KEY UPDATE uses = uses";
/// The start of both checks. No assignment reads a column that another one changes, so their order does not matter.
const GIVEN: &str = "UPDATE (SELECT CAST(CONVERT(? USING utf8mb4) AS BINARY) AS resource, CAST(? AS BINARY) AS store, \
    CAST(? AS SIGNED) AS token, CAST(CONVERT(? USING utf8mb4) AS BINARY) AS lock_name) AS given \
    STRAIGHT_JOIN `cerrojo_fence` AS f FORCE INDEX (PRIMARY) ON f.resource = given.resource AND f.store = given.store \
    AND (f.lock_name IS NULL OR f.lock_name = given.lock_name)";
const WRITE: &str = "SET f.highest = given.token, f.written = given.token, f.lock_name = given.lock_name, f.uses = f.uses + 1 \
    WHERE f.highest <= given.token";
const READ: &str = "SET f.highest = GREATEST(f.highest, given.token), f.uses = f.uses + 1 WHERE f.written <= given.token";

/// Fences in a table, a row for each resource. By default it is `cerrojo_fence` in the connection's database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceTable {
    /// As SQL has it.
    table: String,
}

impl Default for FenceTable {
    fn default() -> Self {
        Self { table: TABLE.to_owned() }
    }
}

impl FenceTable {
    /// A table in this database. Its name has 1 to 64 characters of a-z, 0-9 and _.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for another name, or a database with `?` in its name.
    pub fn named(database: &str, table: &str) -> Result<Self> {
        if database.is_empty() || database.contains('?') {
            return Err(invalid(format!(
                "the database {database:?} must have a name without `?`, which marks a parameter"
            )));
        }
        Ok(Self {
            table: format!("{}.{}", quoted(database), quoted_table(table).map_err(invalid)?),
        })
    }

    /// Creates the table unless it is there, and lets these accounts use it: each is `USER` or `USER@HOST`, and must exist.
    ///
    /// # Errors
    ///
    /// [`TableError::Failed`].
    ///
    /// # Cancel safety
    ///
    /// It is not one transaction, and commits one that is open. When it is dropped or fails, call it again.
    pub async fn init(
        &self,
        connection: &mut impl Queryable,
        accounts: &[&str],
    ) -> Result<(), TableError> {
        let what = "create the fence table";
        let sql = self.init_sql(accounts).map_err(|error| TableError::failed(what, error))?;
        send(connection, "SET @cerrojo_mode = @@sql_mode")
            .await
            .map_err(|error| TableError::failed(what, error))?;
        let (made, restored) =
            (send(connection, &sql).await, send(connection, "SET sql_mode = @cerrojo_mode").await);
        made.and(restored).map(drop).map_err(|error| TableError::failed(what, error))
    }

    /// The SQL that [`FenceTable::init`] would run, for an administrator to read and apply.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for an account without a name.
    pub fn init_sql(&self, accounts: &[&str]) -> Result<String> {
        let create = self.with_table(include_str!("sql/mysql.sql"));
        set_up_sql((&self.table, &create), "SELECT, INSERT, UPDATE", accounts).map_err(invalid)
    }

    /// The two statements of [`Under::admit`], for sqlx, diesel or any other driver. Send them first in your transaction.
    ///
    /// The parameters of the first are the resource and the store's id. The second has these, the token, and the lock's name or NULL.
    /// **It must affect one row.** If it affects none, the token is refused: roll back.
    #[must_use]
    pub fn admit_statements(&self) -> [String; 2] {
        [LOCK, &format!("{GIVEN} {WRITE}")].map(|sql| self.with_table(sql))
    }

    /// The same for [`Under::admit_read`].
    #[must_use]
    pub fn admit_read_statements(&self) -> [String; 2] {
        [LOCK, &format!("{GIVEN} {READ}")].map(|sql| self.with_table(sql))
    }

    /// From now on the resource's fence accepts tokens of `store`. Call this after the store was replaced.
    ///
    /// The fence forgets the greatest token of the old store, so make sure that no holder of its tokens is still at work.
    /// To adopt the store that it knows changes nothing.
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
        connection: &mut impl Queryable,
        store: StoreId,
        resource: &str,
    ) -> Result<(), TableError> {
        let (table, key) = (&self.table, Hex(resource));
        let lock = filled_in(&self.with_table(LOCK), &[&key, &Hex(store.to_string())]);
        let sql = format!(
            "UPDATE {table} SET store = '{store}', highest = 0, written = 0 WHERE resource = {key} AND store <> '{store}'"
        );
        ask(connection, &lock, "adopt a store", resource).await?;
        ask(connection, &sql, "adopt a store", resource).await.map(drop)
    }

    /// The resource's fence forgets its greatest token and its lock's name, and keeps its store. Returns whether there is such a fence.
    ///
    /// Call this after a token of another lock name has raised the fence too far. **Stop all holders first:** a stale one would pass.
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
        connection: &mut impl Queryable,
        resource: &str,
    ) -> Result<bool, TableError> {
        let (table, key) = (&self.table, Hex(resource));
        let sql = format!(
            "UPDATE {table} SET highest = 0, written = 0, lock_name = NULL, uses = uses + 1 WHERE resource = {key}"
        );
        Ok(ask(connection, &sql, "lower the fence", resource).await?.changed_rows > 0)
    }

    fn with_table(&self, sql: &str) -> String {
        sql.replace(TABLE, &self.table)
    }
}

takes_a_grant!(FenceTable);

impl Under<'_, FenceTable> {
    /// Admits a token that is not smaller than the greatest seen of this resource, and remembers it when the transaction commits.
    ///
    /// **Call it first in every transaction that touches the resource.** After an earlier read, the transaction would not see
    /// the work of the last holder. A rollback to an earlier savepoint would lower the fence again. Commit even a transaction that only
    /// reads, and stop at the first error of any statement: after a deadlock, the server runs the following ones without the fence.
    ///
    /// It waits for the end of any transaction that was admitted before, for at most the session's `innodb_lock_wait_timeout`. Pass the
    /// fences of several resources in the same order everywhere. A resource's name has 1 to 1024 bytes. The first token sets the
    /// fence's store.
    ///
    /// # Errors
    ///
    /// [`TableError::Stale`], [`TableError::OtherStore`] and [`TableError::OtherLock`]: do nothing for this holder. [`TableError::Busy`]:
    /// retry. [`TableError::ReadOnly`]: the token is a reader's. In any case, roll the transaction back at once.
    ///
    /// # Cancel safety
    ///
    /// When dropped, the driver gives the connection up.
    pub async fn admit(
        self,
        transaction: &mut Transaction<'_>,
        resource: &str,
    ) -> Result<(), TableError> {
        self.grant.token.for_write()?;
        self.pass(self.fence.admit_statements(), "highest", transaction, resource).await
    }

    /// Admits any token for a transaction that only reads the resource, unless a greater token has written. Once the transaction has
    /// committed, no smaller token writes.
    ///
    /// Readers do not refuse each other, but their transactions run one at a time. All else is as with [`Under::admit`]. The fence does
    /// not see what the transaction does afterwards, and so cannot keep it from writing.
    ///
    /// # Errors
    ///
    /// As [`Under::admit`], but never [`TableError::ReadOnly`].
    ///
    /// # Cancel safety
    ///
    /// As [`Under::admit`].
    pub async fn admit_read(
        self,
        transaction: &mut Transaction<'_>,
        resource: &str,
    ) -> Result<(), TableError> {
        self.pass(self.fence.admit_read_statements(), "written", transaction, resource).await
    }

    /// `bound` is the column that the token must not be below.
    async fn pass(
        self,
        [lock, check]: [String; 2],
        bound: &str,
        transaction: &mut Transaction<'_>,
        resource: &str,
    ) -> Result<(), TableError> {
        let (what, table) = ("pass the fence", &self.fence.table);
        let (key, store, token) =
            (Hex(resource), Hex(self.grant.store.to_string()), self.grant.token.get());
        let name = self.lock.map(|name| Hex(name.as_str()));
        let name: &(dyn Display + Sync) = name.as_ref().map_or(&"NULL", |name| name);
        let (lock, check) =
            (filled_in(&lock, &[&key, &store]), filled_in(&check, &[&key, &store, &token, name]));
        ask(transaction, &lock, what, resource).await?;
        if ask(transaction, &check, what, resource).await?.changed_rows == 1 {
            return Ok(());
        }
        let sql = format!(
            "SELECT store, lock_name, {bound} FROM {table} WHERE resource = {key} FOR UPDATE"
        );
        let state = ask(transaction, &sql, what, resource)
            .await?
            .rows
            .pop()
            .and_then(|row| from_row_opt(row).ok());
        let damaged = || TableError::failed(what, format!("the row of {resource:?} is damaged"));
        let (store, bound_to, highest): (String, Option<String>, u64) =
            state.ok_or_else(damaged)?;
        let (expected, presented) = (store.parse().map_err(|_| damaged())?, self.grant.store);
        Err(
            match bound_to
                .map(|name| name.parse::<LockName>())
                .transpose()
                .map_err(|_| damaged())?
            {
                Some(expected) if self.lock != Some(&expected) => {
                    OtherLock { expected, presented: self.lock.cloned() }.into()
                }
                _ if expected != presented => {
                    TableError::OtherStore { resource: resource.to_owned(), expected, presented }
                }
                _ if token < highest => Stale { presented: token, highest }.into(),
                _ => damaged(),
            },
        )
    }
}

async fn ask(
    to: &mut impl Queryable,
    sql: &str,
    what: &'static str,
    resource: &str,
) -> Result<Answers, TableError> {
    if !(1..=RESOURCE_BYTES_MAX).contains(&resource.len()) {
        return Err(TableError::failed(
            what,
            format!(
                "a resource's name has 1 to {RESOURCE_BYTES_MAX} bytes, not {}",
                resource.len()
            ),
        ));
    }
    send(to, sql).await.map_err(|error| match is_busy(&error) {
        true => TableError::Busy { resource: resource.to_owned(), source: error.into() },
        false => TableError::failed(what, error),
    })
}

fn invalid(why: String) -> Error {
    Error::new(ErrorKind::Invalid, why)
}
