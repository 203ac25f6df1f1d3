//! The engine's records as the rows of one table. `table.sql` describes them.
//!
//! A write that changes the holders also changes the rows of their grants, in the same transaction. It locks the grants that it
//! removes before the record. So it waits for their guarded transactions, and meanwhile does not block the renewals of others.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use tokio::sync::Semaphore;

use super::{
    poller::Poller,
    pool::{Pool, Work},
    rows::{IS_PRIMARY, Id, MICROS, NOW, Rows, Version, columns, part},
};
use crate::{
    LockName, StoreId,
    cas::{Content, Grant, Key, Kind, Listed, Look, Page, Place, Records, format::Marker},
    net::{
        mysql::{Hex, ROW_IS_LOCKED},
        request::{Answer, RequestError},
    },
    runtime::rng,
};

const PAGE: usize = 1_000;
const GUARDED: &str =
    "a guarded transaction of the holder is still open, or a backup blocks the table";

pub(super) struct Table {
    pub(super) rows: Arc<Rows>,
    poller: Poller,
    has_rights: AtomicBool,
    /// Only a quarter of the connections may wait for guarded transactions, so that renewals find one.
    waits: Semaphore,
}

/// One write of a record.
struct Write<'a> {
    table: &'a str,
    name: Hex<&'a str>,
    part: i64,
    id: Hex<Id>,
    new: &'a Content,
    old: Option<&'a Version>,
}

impl Table {
    pub(super) fn new(pool: Arc<Pool>) -> Self {
        let rows =
            Arc::new(Rows { table: pool.config.quoted_table(), pool, store: Default::default() });
        let waits = Semaphore::new(rows.pool.config.connections.div_ceil(4));
        Self {
            poller: Poller::new(Arc::clone(&rows)),
            rows,
            has_rights: AtomicBool::new(false),
            waits,
        }
    }

    /// Runs a statement that changes no row if its condition fails.
    async fn change_one(&self, sql: &str) -> Answer<()> {
        let changed_rows = self.rows.pool.run(sql).await?.changed_rows;
        if changed_rows == 0 { Err(RequestError::conflict()) } else { Ok(()) }
    }

    async fn write_with_grants(&self, write: &Write<'_>) -> Answer<()> {
        // A holder that only renews beside a dead one must not wait. Others should, or one transaction after another could starve them.
        let may_wait = !write.new.entered.is_empty() || write.new.holders == 0;
        match self.commit(write, "FOR UPDATE NOWAIT").await {
            Err(error) if error.is_guarded && may_wait => match self.waits.try_acquire() {
                Ok(_permit) => self.commit(write, "FOR UPDATE").await,
                Err(_) => Err(error),
            },
            answer => answer,
        }
    }

    async fn commit(&self, write: &Write<'_>, locking: &str) -> Answer<()> {
        let Rows { pool, table, store } = &*self.rows;
        let mut sql = write.with_grants(*store.get().ok_or_else(RequestError::conflict)?, locking);
        if !self.has_rights.load(Relaxed) {
            // An account that could take a lock, but not give it back, learns of that now.
            sql = format!(
                "UPDATE {table} SET uses = 0 WHERE FALSE LIMIT 0; DELETE FROM {table} WHERE FALSE LIMIT 0; {sql}"
            );
        }
        let work = if write.new.left.is_empty() { Work::Transaction } else { Work::BehindGuards };
        let is_guarded = |code| work == Work::BehindGuards && ROW_IS_LOCKED.contains(&code);
        let changed_rows = match pool.commit(&sql, work).await {
            Ok(answers) => answers.changed_rows,
            Err(failure) if failure.code.is_some_and(is_guarded) => {
                return Err(RequestError::guarded(GUARDED));
            }
            Err(failure) => return Err(failure.error),
        };
        self.has_rights.store(true, Relaxed);
        if changed_rows == 0 { Err(RequestError::conflict()) } else { Ok(()) }
    }
}

impl Records for Table {
    type Version = Version;

    async fn read(&self, key: Key<'_>) -> Answer<Look<Version>> {
        if let Key::Of(kind, name) = key {
            return Ok(self.rows.read_own(kind, &[name.as_str()], &[]).await?.look(name.as_str()));
        }
        let Some(found) = self.rows.read(Kind::Lock, &[], &[]).await? else {
            return Ok(Look::new(None));
        };
        let id = Marker::read(&found.marker)?;
        self.rows.store.get_or_init(|| id);
        let version = Version::Row(found.store);
        Ok(Look::new(Some((found.marker, version))).with_times(None, Some(found.now / MICROS)))
    }

    async fn write(&self, key: Key<'_>, new: &Content, old: Option<&Version>) -> Answer<Version> {
        let (name, part) = row_of(key);
        let write =
            Write { table: &self.rows.table, name: Hex(name), part, id: Hex(rng::id()), new, old };
        let has_same_holders = new.entered.is_empty() && new.left.is_empty();
        match has_same_holders && (part != 0 || !write.is_new()) {
            true => self.change_one(&write.record()).await?,
            false => self.write_with_grants(&write).await?,
        }
        Ok(Version::Row(write.id.0))
    }

    /// The store's `highest` rises first. From then on no earlier look can create the record again.
    async fn delete(&self, key: Key<'_>, old: &Version) -> Answer<()> {
        let (Version::Row(id), (name, part)) = (old, row_of(key)) else {
            return Err(RequestError::conflict());
        };
        let (Rows { pool, table, .. }, name, id) = (&*self.rows, Hex(name), Hex(id));
        let is_old =
            format!("name = {name} AND token = {part} AND version = {id} AND {IS_PRIMARY}");
        let mut found = pool
            .run(&format!("SELECT GREATEST(written, highest) FROM {table} WHERE {is_old}"))
            .await?;
        let mark: u64 = columns(found.rows.pop().ok_or_else(RequestError::conflict)?)?;
        let is_lower = format!("name = '' AND token = 0 AND highest < {mark} AND {IS_PRIMARY}");
        pool.run(&format!("UPDATE {table} SET highest = {mark} WHERE {is_lower}")).await?;
        self.change_one(&format!("DELETE FROM {table} WHERE {is_old}")).await
    }

    async fn list(&self, kind: Kind, after: Option<&LockName>) -> Answer<Page> {
        let (table, part, after) =
            (&self.rows.table, part(kind), Hex(after.map_or("", LockName::as_str)));
        let sql = format!(
            "SELECT name, LENGTH(record), written FROM {table} WHERE name > {after} AND token = {part} ORDER BY name LIMIT {PAGE}"
        );
        let rows = self.rows.pool.run(&sql).await?.rows;
        let is_last = rows.len() < PAGE;
        let listed = rows.into_iter().filter_map(|row| {
            let (name, size, written): (String, u64, u64) = columns(row).ok()?;
            Some(Listed::new(name.parse().ok()?).with_details(size, written / MICROS))
        });
        Ok(Page { listed: listed.collect(), is_last })
    }

    async fn changed(
        &self,
        name: &LockName,
        seen: &Version,
        place: Place,
    ) -> Option<Look<Version>> {
        self.poller.next(name, *seen, place).await
    }
}

fn row_of(key: Key<'_>) -> (&str, i64) {
    match key {
        Key::Store => ("", 0),
        Key::Of(kind, name) => (name.as_str(), part(kind)),
    }
}

impl Write<'_> {
    fn is_new(&self) -> bool {
        !matches!(self.old, Some(Version::Row(_)))
    }

    /// The statement that compares and swaps.
    fn record(&self) -> String {
        let Self { table, name, part, id, new, old } = self;
        let (text, highest) =
            (Hex(&new.text), new.entered.iter().map(|it| it.token.get()).max().unwrap_or(0));
        let condition = match old {
            Some(Version::Row(old)) => {
                let old = Hex(old);
                return format!(
                    "UPDATE {table} FORCE INDEX (PRIMARY) SET record = {text}, version = {id}, written = {NOW}, \
                     highest = GREATEST(highest, {highest}) WHERE name = {name} AND token = {part} AND version = {old} AND {IS_PRIMARY}"
                );
            }
            Some(Version::Missing { store, floor }) => {
                format!("version = {} AND highest < {floor}", Hex(store))
            }
            None => "TRUE".to_owned(),
        };
        format!(
            "INSERT INTO {table} (name, token, record, version, written, highest) SELECT {name}, {part}, {text}, {id}, {NOW}, {highest} \
             FROM {table} WHERE name = '' AND token = 0 AND {condition} AND {IS_PRIMARY} LOCK IN SHARE MODE"
        )
    }

    /// The statements for the grants change nothing unless the record has the new version.
    fn with_grants(&self, store: StoreId, locking: &str) -> String {
        let Self { table, name, id, new, .. } = self;
        let is_made = format!("r.name = {name} AND r.token = 0 AND r.version = {id}");
        let lock = |it: &Grant| {
            format!("SELECT 1 FROM {table} WHERE name = {name} AND token = {} {locking};", it.token)
        };
        let remove = |tokens: String| {
            format!(
                "DELETE g FROM {table} r JOIN {table} g ON g.name = {name} AND g.token {tokens} WHERE {is_made};"
            )
        };
        let add = |Grant { token, share, ttl }: &Grant| {
            let secs = ttl.as_millis().div_ceil(1_000);
            format!(
                "INSERT INTO {table} (name, token, store, share, ttl_secs, uses) \
                 SELECT r.name, {token}, '{store}', '{share}', {secs}, 0 FROM {table} r WHERE {is_made};"
            )
        };
        // If a record was deleted by hand, its grants may be left.
        let removed = new
            .left
            .iter()
            .map(|it| format!("= {}", it.token))
            .chain(self.is_new().then(|| "> 0".to_owned()));
        let before = new.left.iter().map(lock).chain([self.record() + ";"]);
        before.chain(removed.map(remove)).chain(new.entered.iter().map(add)).collect()
    }
}
