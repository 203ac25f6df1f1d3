//! Opens the database: checks, creates and upgrades its tables.

use rusqlite::{Connection, config::DbConfig, params};

use super::{Tables, batch::Effects, record::signed, tokens};
use crate::{
    StoreId,
    backend::local::{
        error::{LocalError, Outcome},
        folder::LOG_ROOM,
        process::Machine,
    },
};

/// A longer write-ahead log is checkpointed on opening, because the first process to open it must read all of it.
const LOG_LONG_BYTES: u64 = 256 * 1_024;
/// "CERR": marks the file as ours.
pub(super) const APPLICATION_ID: i64 = 0x4345_5252;
/// The schema version. It stays 1, because a higher number would lock 0.1.0 (9c80fe4) programs out during an update.
const SCHEMA: i64 = 1;
/// Later additions to the schema: the name, the query that finds it, and the statement that creates it.
const ADDED: [(&str, &str, &str); 5] = [
    (
        "lease_never_shorter",
        "SELECT count(*) FROM sqlite_schema WHERE name = ?1",
        include_str!("../sql/never_shorter.sql"),
    ),
    // The machine's total suspend time that the tables account for, in nanoseconds.
    (
        "suspended",
        "SELECT count(*) FROM pragma_table_info('store') WHERE name = ?1",
        "ALTER TABLE store ADD COLUMN suspended INTEGER;",
    ),
    (
        "share",
        "SELECT count(*) FROM sqlite_schema WHERE name = ?1",
        include_str!("../sql/shares.sql"),
    ),
    (
        "removed_waiter",
        "SELECT count(*) FROM sqlite_schema WHERE name = ?1",
        include_str!("../sql/removals.sql"),
    ),
    (
        "job",
        "SELECT count(*) FROM sqlite_schema WHERE name = ?1",
        "CREATE TABLE job (name TEXT PRIMARY KEY, record TEXT NOT NULL) STRICT;",
    ),
];

impl Tables {
    /// Opens the database, making its tables or noting another boot where needed. The caller has the write lock.
    pub(crate) fn open(db: Connection, machine: Machine) -> Outcome<Self> {
        let mut tables = Self {
            db,
            machine,
            store_id: StoreId::from_bytes([0; 16]),
            now: 0,
            counter: None,
            tokens_low: true,
            suspended: None,
            alone: false,
            effects: Effects::default(),
        };
        tables.check_schema()?;
        tables.configure()?;
        if tables.pragma("user_version")? == 0 {
            tables.synced(|tables| tables.create())?;
        }
        tables.read_store()?;
        tables.reserve_if_low()?;
        Ok(tables)
    }

    /// Reads only: a file that is not ours, damaged or newer is left as it is.
    fn check_schema(&self) -> Outcome<()> {
        let application = self.pragma("application_id")?;
        let schema = self.pragma("user_version")?;
        if application != APPLICATION_ID && (application != 0 || !self.is_empty()?) {
            return Err(LocalError::Foreign(application));
        }
        if schema > SCHEMA {
            return Err(LocalError::NewerSchema { found: schema, known: SCHEMA });
        }
        let check: String = self.db.query_row("PRAGMA quick_check(1)", [], |row| row.get(0))?;
        if check == "ok" { Ok(()) } else { Err(LocalError::Damaged(check)) }
    }

    /// Without tables: a file that was just made. A database that never set an application id has some.
    fn is_empty(&self) -> Outcome<bool> {
        let count = "SELECT count(*) = 0 FROM sqlite_schema";
        Ok(self.db.query_row(count, [], |row| row.get(0))?)
    }

    pub(super) fn pragma(&self, name: &str) -> Outcome<i64> {
        Ok(self.db.pragma_query_value(None, name, |row| row.get(0))?)
    }

    fn configure(&self) -> Outcome<()> {
        self.db.set_prepared_statement_cache_capacity(96);
        // Otherwise SQLite replans a statement for each bound value, which takes longer than running it.
        self.db.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
        // Records are small, and the write-ahead log takes whole pages. Only a new file takes the size.
        self.db.pragma_update(None, "page_size", 1_024)?;
        // On macOS a plain sync leaves the data in the disk's cache. Other systems ignore this.
        self.db.pragma_update(None, "fullfsync", true)?;
        self.db.pragma_update(None, "journal_mode", "WAL")?;
        self.db.pragma_update(None, "synchronous", "NORMAL")?;
        self.db.pragma_update(None, "wal_autocheckpoint", 3_800)?;
        self.db.pragma_update(None, "journal_size_limit", signed(LOG_ROOM))?;
        self.db.pragma_update(None, "trusted_schema", false)?;
        // In KiB. Renewals go through all leases, so a larger cache would only keep pages that are not used again soon.
        self.db.pragma_update(None, "cache_size", -512)?;
        // Leaving is quick, and no process syncs on behalf of all when it is the last to leave.
        self.db.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
        Ok(())
    }

    /// Checkpoints a long write-ahead log. A concurrent reader or a full disk prevents that; the next process tries again.
    pub(crate) fn checkpoint_long_log(&self, log_bytes: u64) {
        if log_bytes > LOG_LONG_BYTES
            && let Err(error) = self.db.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()))
        {
            tell!(debug, %error, "cannot checkpoint the write-ahead log");
        }
    }

    /// Reads the store's id and state, and records a new boot.
    fn read_store(&mut self) -> Outcome<()> {
        let select = "SELECT store_id, boot_id, time_ns, grant_to - next_token + 1 FROM store";
        let (store_id, boot_id, time_ns, left) = self.db.query_row(select, [], |row| {
            let boot_id: String = row.get(1)?;
            Ok((row.get(0)?, boot_id, row.get::<_, i64>(2)?, row.get::<_, i64>(3)?))
        })?;
        self.store_id = StoreId::from_bytes(store_id);
        self.tokens_low = tokens::are_low(left);
        let same_boot = self.machine.boot_id.as_ref() == Some(&boot_id);
        let same_clock = time_ns == signed(self.machine.time_namespace);
        if same_boot && !same_clock {
            return Err(LocalError::TimeNamespace);
        }
        self.upgrade()?;
        if same_boot { Ok(()) } else { self.note_boot(same_clock) }
    }

    /// Upgrades a store of the first release.
    fn upgrade(&mut self) -> Outcome<()> {
        // They are added in order, so a current store needs one query.
        let mut missing = Vec::new();
        for (what, there, add) in ADDED.into_iter().rev() {
            if self.db.query_row(there, [what], |row| row.get(0))? {
                break;
            }
            missing.push(add);
        }
        for add in missing.into_iter().rev() {
            self.run("BEGIN IMMEDIATE")?;
            let added = self.db.execute_batch(add).map_err(LocalError::from);
            added.and_then(|()| self.commit()).inspect_err(|_| self.roll_back())?;
        }
        self.run("BEGIN IMMEDIATE")?;
        let looked = self.check_suspends();
        looked.and_then(|()| self.commit()).inspect_err(|_| self.roll_back())
    }

    fn create(&self) -> Outcome<()> {
        self.db.execute_batch(include_str!("../sql/schema.sql"))?;
        let id = StoreId::random();
        let machine = &self.machine;
        let boot_id = machine.boot_id.as_deref().unwrap_or_default();
        let row = params![id.as_bytes(), boot_id, signed(machine.time_namespace)];
        let insert = "INSERT INTO store (one, store_id, boot_id, time_ns, next_token, reserved_to, grant_to) \
            VALUES (1, ?1, ?2, ?3, 1, 0, 0)";
        self.db.execute(insert, row)?;
        self.db.pragma_update(None, "application_id", APPLICATION_ID)?;
        self.db.pragma_update(None, "user_version", SCHEMA)?;
        Ok(())
    }

    /// The boot id is new or unknown. That may be a reboot or just another container, so no lease ends. Tokens continue
    /// above the synced mark, because a power loss may have undone grants.
    fn note_boot(&mut self, same_clock: bool) -> Outcome<()> {
        self.tokens_low = true;
        self.synced(|tables| {
            if !same_clock {
                tables.restart_all_ttls()?;
            }
            tables.forget_silent()?;
            let machine = &tables.machine;
            let row = params![machine.boot_id, signed(machine.time_namespace)];
            let update = "UPDATE store SET boot_id = coalesce(?1, boot_id), time_ns = ?2, next_token = reserved_to + 1";
            tables.execute(update, row)
        })
    }

    pub(crate) fn store_id(&self) -> StoreId {
        self.store_id
    }

    pub(crate) fn machine(&self) -> &Machine {
        &self.machine
    }
}
