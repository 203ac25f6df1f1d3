//! Guarded transactions: the user's transactions that only the holder of a lock can commit.
//!
//! The guard locks the row of the holder's grant. Each write that takes the holder out of the lock has to delete that row.

use std::{
    fmt,
    ops::{Deref, DerefMut},
    sync::Arc,
};

use mysql_async::{Conn, Transaction, prelude::Queryable};

use super::{
    backend::MySql,
    error::{NO_DATABASE, NO_VARIABLE, of_request, said},
    rows::{IS_PRIMARY, Rows, columns},
    session::{Session, closing},
};
use crate::{
    Claim, Error, ErrorKind, Result, Share,
    cas::format::Marker,
    clock,
    fence::Stale,
    net::mysql::{Answers, Hex, NO_TABLE, code_of, filled_in, is_busy, send},
    spi::not_held,
};

/// The row of a grant. The name is converted, so that the connection's character set does not matter.
const GRANT: &str = "WHERE name = CAST(CONVERT(? USING utf8mb4) AS BINARY) AND token = CAST(? AS SIGNED) AND store = ? AND share = ?";
/// MySQL says so when it closes an idle connection.
const WAS_IDLE: u16 = 4031;

/// A transaction in the lock's own server, begun by [`MySql::transaction`]. Use it like the driver's connection that it owns.
///
/// Dropped without [`commit`](Self::commit) or [`rollback`](Self::rollback), it closes the connection, which rolls it back.
#[must_use = "dropping the transaction rolls it back"]
pub struct GuardedTransaction {
    session: Session,
    rows: Arc<Rows>,
    /// The statement that gives the connection its own settings back.
    restore: String,
}

impl fmt::Debug for GuardedTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GuardedTransaction").finish_non_exhaustive()
    }
}

impl Deref for GuardedTransaction {
    type Target = Conn;

    fn deref(&self) -> &Conn {
        &self.session
    }
}

impl DerefMut for GuardedTransaction {
    fn deref_mut(&mut self) -> &mut Conn {
        &mut self.session
    }
}

impl GuardedTransaction {
    /// Commits, and returns the connection. `Ok` means that it was committed before anyone else was granted the lock.
    ///
    /// It waits for as long as the server takes.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Unavailable`] if the server had ended the transaction before, as after a deadlock or a pause: nothing was committed.
    /// [`ErrorKind::Indeterminate`] if the connection broke meanwhile: begin another transaction under the same lock, which waits for this
    /// one, and read the data.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn commit(mut self) -> Result<Conn> {
        let (url, connection) = (&self.rows.pool.config.settings.url, &mut *self.session);
        let (error, is_undone) = match send(connection, "RELEASE SAVEPOINT cerrojo_guard").await {
            Err(error) => (error, true),
            Ok(_) => match send(connection, "COMMIT AND NO CHAIN NO RELEASE").await {
                Ok(_) => return Ok(self.restored().await),
                Err(error) => {
                    let is_undone = is_busy(&error) || code_of(&error) == Some(WAS_IDLE);
                    (error, is_undone)
                }
            },
        };
        let (kind, what) = match is_undone {
            true => (ErrorKind::Unavailable, "the transaction had ended before its commit"),
            false => {
                (ErrorKind::Indeterminate, "it is unknown whether the transaction was committed")
            }
        };
        Err(Error::new(kind, format!("{url}: {what}: {}", said(&error))).with_source(error))
    }

    /// Rolls the transaction back, and returns the connection.
    ///
    /// # Errors
    ///
    /// When the connection broke: then it is undone too.
    ///
    /// # Cancel safety
    ///
    /// May be dropped: it is undone.
    pub async fn rollback(mut self) -> Result<Conn> {
        match send(&mut *self.session, "ROLLBACK AND NO CHAIN NO RELEASE").await {
            Ok(_) => Ok(self.restored().await),
            Err(error) => {
                Err(of_request(&error).at(&self.rows.pool.config.settings.url).with_source(error))
            }
        }
    }

    /// The transaction has ended. If this fails, the connection is broken, and its next use tells so.
    async fn restored(mut self) -> Conn {
        drop(send(&mut *self.session, &self.restore).await);
        Session::into_inner(self.session)
    }
}

impl MySql {
    /// Begins a transaction on your own connection that only the lock's holder can commit. It excludes other holders without any
    /// assumption about time, if all guarded data is in InnoDB tables of this server.
    ///
    /// The holder keeps its lock or share until the transaction has ended, whatever the clocks say. Renewals pass, and other shares
    /// come and go. A release, a downgrade or a break has to wait. The server disconnects a client that is idle in the transaction
    /// for longer than the TTL of its grant, in whole seconds.
    ///
    /// Transactions of one grant run one at a time, and each sees what the last one did. **A reader's transaction is read-only,** and
    /// waits for no other. The isolation level is that of the connection, which must have no open transaction.
    ///
    /// **Do not begin or commit a transaction inside it, and run no DDL:** the server would commit, and end the guard.
    ///
    /// ```no_run
    /// # async fn book(pool: mysql_async::Pool) -> Result<(), Box<dyn std::error::Error>> {
    /// use cerrojo::{FencedLocker, backend::mysql::MySql};
    /// use mysql_async::prelude::Queryable;
    ///
    /// let store = MySql::connect("mysql://app@db/app").await?;
    /// let locks = FencedLocker::new(store.clone());
    ///
    /// let guard = locks.acquire("account/7").await?;
    /// let mut transaction = store.transaction(&guard, pool.get_conn().await?).await?;
    /// transaction.query_drop("UPDATE account SET balance = balance - 10 WHERE id = 7").await?;
    /// transaction.commit().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when the lock is not held with this token and share any more, with [`Stale`] as its source where a greater
    /// token has been granted. [`ErrorKind::Unavailable`] when an earlier transaction of this grant stays open for longer than the call
    /// limit. [`ErrorKind::Invalid`] for a claim of another store, or a connection to another server. The connection is then closed.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time; the connection is closed.
    pub async fn transaction(
        &self,
        claim: impl Into<Claim>,
        connection: Conn,
    ) -> Result<GuardedTransaction> {
        let (guard, rows) = (self.guard_statement(claim)?, Arc::clone(&self.0.records().rows));
        let (table, mut session) = (&rows.table, closing(connection));
        let row = guard.filled_in(&format!("FROM {table} FORCE INDEX (PRIMARY) {GRANT}"));
        let (mode, enter) = match guard.claim.share {
            Share::Shared => {
                (" READ ONLY", format!("SELECT 1 {row} AND {IS_PRIMARY} LOCK IN SHARE MODE"))
            }
            _ => ("", guard.filled_in(&guard.sql)),
        };
        // Another node of Galera may not have the grant yet.
        let (own_wait, wait) = match rows.pool.is_galera() {
            true => (
                ", ', wsrep_sync_wait = ', @@wsrep_sync_wait",
                ", wsrep_sync_wait = @@wsrep_sync_wait | 3",
            ),
            false => ("", ""),
        };
        // Without autocommit, a statement that follows a rollback by the server is not committed, and `commit` misses the savepoint.
        let sql = format!(
            "SELECT CONCAT('SET autocommit = ', @@autocommit + 0, ', wait_timeout = ', @@wait_timeout{own_wait}); \
             SET autocommit = 0, wait_timeout = 2{wait}; START TRANSACTION{mode}; SAVEPOINT cerrojo_guard; {enter}; \
             SET wait_timeout = COALESCE((SELECT ttl_secs {row}), 2)"
        );
        let first = guard.send(&rows, &mut *session, &sql).await?.rows.into_iter().next();
        let restore = first
            .ok_or_else(|| "the server has not told its settings".to_owned().into())
            .and_then(columns);
        let restore = restore.map_err(|error| error.at(&rows.pool.config.settings.url))?;
        Ok(GuardedTransaction { session, rows, restore })
    }

    /// Guards a transaction that you have just begun. This must be its first statement, before any read and any savepoint.
    ///
    /// Use it for several locks, always in the same order, or to get the driver's own transaction type. Unlike
    /// [`MySql::transaction`], it sets no time limit for a frozen client, and leaves a reader's transaction writable.
    /// On another node of Galera than the lock's, the session needs `wsrep_sync_wait = 3`.
    /// **Stop at the first error of any statement:** after a deadlock, the server runs the following ones without the guard.
    ///
    /// # Errors
    ///
    /// As [`MySql::transaction`]. Roll the transaction back at once: until then it can block the next holder.
    ///
    /// # Cancel safety
    ///
    /// When dropped, the driver gives the connection up.
    pub async fn enter(
        &self,
        claim: impl Into<Claim>,
        transaction: &mut Transaction<'_>,
    ) -> Result<()> {
        let guard = self.guard_statement(claim)?;
        guard
            .send(&self.0.records().rows, transaction, &guard.filled_in(&guard.sql))
            .await
            .map(drop)
    }

    /// The first statement of a [guarded transaction](MySql::enter), for sqlx, diesel or any other driver. Does no I/O.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a claim of another store.
    pub fn guard_statement(&self, claim: impl Into<Claim>) -> Result<GuardStatement> {
        let (claim, table) = (claim.into(), &self.0.records().rows.table);
        if claim.store != self.store_id() {
            let message = format!(
                "{}: the claim on `{}` belongs to another store, {}",
                self.0.url(),
                claim.name,
                claim.store
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        let sql = format!("UPDATE {table} FORCE INDEX (PRIMARY) SET uses = uses + 1 {GRANT}");
        let parameters = [
            claim.name.to_string(),
            claim.token.get().to_string(),
            claim.store.to_string(),
            claim.share.to_string(),
        ];
        Ok(GuardStatement { sql, parameters, claim })
    }
}

/// The statement that makes a transaction a [guarded](MySql::enter) one, and its four parameters.
///
/// Send it first in the transaction, and pass the number of affected rows to [`check`](Self::check). **It does not fail by itself,
/// and outside a transaction it guards nothing.** Time limits and the commit are your driver's job: set the session's
/// `wait_timeout`, or a frozen client keeps the lock for hours.
#[derive(Clone, Debug)]
pub struct GuardStatement {
    sql: String,
    parameters: [String; 4],
    claim: Claim,
}

impl GuardStatement {
    /// The SQL. It is the same for all locks and shares of a store.
    #[must_use]
    pub fn sql(&self) -> &str {
        &self.sql
    }

    /// The values of the four question marks, as texts: the lock name, the token, the store's id and the share.
    #[must_use]
    pub fn parameters(&self) -> [&str; 4] {
        self.parameters.each_ref().map(String::as_str)
    }

    /// Says whether the transaction is guarded now.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] unless the statement has affected one row. Roll the transaction back at once.
    pub fn check(&self, affected_rows: u64) -> Result<()> {
        if affected_rows == 1 { Ok(()) } else { Err(not_held(&self.claim.name)) }
    }

    fn filled_in(&self, sql: &str) -> String {
        let [name, _, store, share] = self.parameters().map(Hex);
        filled_in(sql, &[&name, &self.claim.token.get(), &store, &share])
    }

    /// Sends statements with the guard. A writer's guard changes a row. A reader's returns one, after that with the settings.
    async fn send(&self, rows: &Rows, to: &mut impl Queryable, sql: &str) -> Result<Answers> {
        let settings = &rows.pool.config.settings;
        let entering = async {
            let answers = send(to, sql).await?;
            match answers.changed_rows > 0 || answers.rows.len() > 1 {
                true => Ok(Ok(answers)),
                false => self.refusal(rows, to).await.map(Err),
            }
        };
        let (url, limit) = (&settings.url, settings.call_limit);
        match clock::within(limit, entering).await {
            Ok(Ok(entered)) => entered,
            Ok(Err(error))
                if matches!(code_of(&error), Some(NO_TABLE | NO_DATABASE | NO_VARIABLE)) =>
            {
                Err(self.elsewhere(url))
            }
            Ok(Err(error)) => Err(of_request(&error).at(url).with_source(error)),
            Err(_) => Err(Error::new(
                ErrorKind::Unavailable,
                format!(
                    "{url}: the guard got no answer within {limit:?}: an earlier transaction of this grant may still be open"
                ),
            )),
        }
    }

    /// Asks why the guard has found no grant.
    async fn refusal(&self, rows: &Rows, to: &mut impl Queryable) -> mysql_async::Result<Error> {
        let (Claim { name, token, store, .. }, table, url) =
            (&self.claim, &rows.table, &rows.pool.config.settings.url);
        let sql = format!(
            "SELECT s.record, COALESCE(r.highest, 0), {IS_PRIMARY} FROM {table} s \
             LEFT JOIN {table} r ON r.name = {} AND r.token = 0 WHERE s.name < X'01' AND s.token = 0",
            Hex(name.as_str())
        );
        let found = send(to, &sql)
            .await?
            .rows
            .pop()
            .and_then(|row| columns::<(String, u64, bool)>(row).ok());
        Ok(
            match found.filter(|(marker, _, is_primary)| {
                *is_primary && Marker::read(marker).is_ok_and(|id| id == *store)
            }) {
                None => self.elsewhere(url),
                Some((_, highest, _)) if highest > token.get() => {
                    not_held(name).with_source(Stale { presented: token.get(), highest })
                }
                Some(_) => not_held(name),
            },
        )
    }

    fn elsewhere(&self, url: &str) -> Error {
        let message = format!(
            "{url}: the connection does not lead to the primary that has the lock `{}`: use a fence table there",
            self.claim.name
        );
        Error::new(ErrorKind::Invalid, message)
    }
}
