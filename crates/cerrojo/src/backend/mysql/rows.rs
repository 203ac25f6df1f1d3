//! Reads the records of several names with one statement.

use std::{
    collections::HashMap,
    num::NonZeroU64,
    sync::{Arc, OnceLock},
};

use mysql_async::{Row, from_row_opt, prelude::FromRow};

use super::{pool::Pool, session::read_only};
use crate::{
    StoreId,
    cas::{Kind, Look, format::Marker},
    net::{
        mysql::{Hex, NO_TABLE},
        request::{Answer, Cause, RequestError},
    },
};

/// The server's time in microseconds, at the start of the statement. No time zone changes it.
pub(super) const NOW: &str = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))";
/// A replica's answers may be stale, and it still takes the writes of an administrator's account.
pub(super) const IS_PRIMARY: &str = "CONCAT(@@read_only) IN ('0', 'OFF')";
pub(super) const MICROS: u64 = 1_000_000;

/// The random version of a row.
pub(super) type Id = [u8; 16];

/// What the condition of a write compares.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Version {
    Row(Id),
    /// There was no row, and the store's `highest` was below `floor`. While both still hold, no row has come and gone.
    Missing {
        store: Id,
        floor: u64,
    },
}

/// The column `token` of a record.
pub(super) fn part(kind: Kind) -> i64 {
    match kind {
        Kind::Lock => 0,
        Kind::Job => -1,
    }
}

pub(super) struct Rows {
    pub(super) pool: Arc<Pool>,
    /// The table's name in SQL.
    pub(super) table: String,
    /// The store that the first read has found.
    pub(super) store: OnceLock<StoreId>,
}

/// The answer of one read.
pub(super) struct Snapshot {
    pub(super) marker: String,
    pub(super) store: Id,
    pub(super) now: u64,
    /// The server's time, unless a deleted record had a greater token.
    floor: NonZeroU64,
    /// The text, the time and the version of each record.
    records: HashMap<Vec<u8>, (String, u64, Version)>,
}

impl Rows {
    /// `None`: there is no store. The texts of the versions in `known` are left out.
    pub(super) async fn read(
        &self,
        kind: Kind,
        names: &[&str],
        known: &[Id],
    ) -> Answer<Option<Snapshot>> {
        type Columns =
            (u64, bool, String, Id, u64, Option<Vec<u8>>, Option<Vec<u8>>, Option<Id>, Option<u64>);
        let (table, part, names, known) = (&self.table, part(kind), list(names), list(known));
        let sql = format!(
            "SELECT {NOW}, {IS_PRIMARY}, s.record, s.version, s.highest, r.name, IF(r.version IN ({known}), NULL, r.record), \
             r.version, r.written FROM {table} s LEFT JOIN {table} r ON r.name IN ({names}) AND r.token = {part} \
             WHERE s.name = '' AND s.token = 0"
        );
        let rows = match self.pool.run(&sql).await {
            Err(failure) if failure.code == Some(NO_TABLE) => return Ok(None),
            answer => answer?.rows,
        };
        let mut snapshot = None;
        for row in rows {
            let (now, is_primary, marker, store, deleted, name, text, id, written): Columns =
                columns(row)?;
            if !is_primary {
                self.pool.forget_connections();
                return Err(read_only("read_only"));
            }
            let floor = NonZeroU64::MIN.saturating_add(deleted.max(now.saturating_sub(1)));
            let all = snapshot.get_or_insert_with(|| Snapshot {
                marker,
                store,
                now,
                floor,
                records: HashMap::new(),
            });
            if let Some(name) = name {
                let (written, id) = written.zip(id).ok_or_else(damaged)?;
                let text = String::from_utf8(text.unwrap_or_default()).map_err(|_| damaged())?;
                all.records.insert(name, (text, written, Version::Row(id)));
            }
        }
        Ok(snapshot)
    }

    /// As [`Rows::read`], but it fails unless the store is the one that was opened.
    pub(super) async fn read_own(
        &self,
        kind: Kind,
        names: &[&str],
        known: &[Id],
    ) -> Answer<Snapshot> {
        let what = match self.read(kind, names, known).await? {
            Some(found) if Some(&Marker::read(&found.marker)?) == self.store.get() => {
                return Ok(found);
            }
            Some(_) => "another store has replaced the one that was opened: connect again",
            None => "the store was removed: run `cerrojo store init`, and connect again",
        };
        Err(RequestError::new(Cause::Corrupt, what))
    }
}

impl Snapshot {
    pub(super) fn has(&self, name: &str, version: Version) -> bool {
        self.records.get(name.as_bytes()).is_some_and(|(_, _, found)| *found == version)
    }

    pub(super) fn look(&self, name: &str) -> Look<Version> {
        let (floor, now) = (self.floor, Some(self.now / MICROS));
        match self.records.get(name.as_bytes()).cloned() {
            Some((text, written, version)) => Look::new(Some((text, version)))
                .with_floor(floor)
                .with_times(Some(written / MICROS), now),
            None => {
                Look::missing(Version::Missing { store: self.store, floor: floor.get() }, floor)
                    .with_times(None, now)
            }
        }
    }
}

/// The values for `IN (…)`, which cannot be empty.
fn list(values: &[impl AsRef<[u8]>]) -> String {
    let all = Vec::from_iter(values.iter().map(|value| Hex(value).to_string()));
    if all.is_empty() { "NULL".to_owned() } else { all.join(",") }
}

pub(super) fn columns<T: FromRow>(row: Row) -> Answer<T> {
    from_row_opt(row).map_err(|_| damaged())
}

fn damaged() -> RequestError {
    let text = "a row was not written by Cerrojo, or is damaged: delete it once nobody uses it, or keep the locks in another table";
    RequestError::new(Cause::Corrupt, text)
}
