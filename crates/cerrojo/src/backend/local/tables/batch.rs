//! The open tables, and the transaction and the time of one batch.
//!
//! No user of the store runs while the machine is suspended. So the first batch after a suspend adds its length to all leases,
//! and holders add it to their validity. Storing `CLOCK_MONOTONIC` instead would be incompatible with 0.1.0 (9c80fe4).

use std::time::Duration;

use rusqlite::{CachedStatement, Connection, Params, Row};

use super::record::{now, signed, unsigned};
use crate::{
    StoreId,
    backend::local::{
        error::{LocalError, Outcome},
        process::Machine,
        sockets::{PeerId, Wake},
    },
    clock,
};

/// The tables of one open store.
pub(crate) struct Tables {
    pub(super) db: Connection,
    pub(super) machine: Machine,
    pub(super) store_id: StoreId,
    /// The time of the batch.
    pub(super) now: u64,
    /// The counter of tokens, once the batch has read it. The commit writes it back.
    pub(super) counter: Option<Counter>,
    /// Whether the batch has come near the synced mark.
    pub(super) tokens_low: bool,
    /// The machine's total suspend time that the tables account for. `None`: not read yet.
    pub(super) suspended: Option<Duration>,
    /// Whether the batch is one step, which then needs no savepoint.
    pub(super) alone: bool,
    /// Applied once the batch is committed.
    pub(super) effects: Effects,
}

/// The counter, as a batch has it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Counter {
    pub(super) next: i64,
    /// What the tables have as the next token.
    pub(super) stored: i64,
    pub(super) mark: i64,
}

/// The effects of a batch outside the tables.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// The waiters to wake.
    pub(crate) wakes: Vec<Wake>,
    /// Processes that were found to be gone: their sockets go too.
    pub(crate) gone: Vec<PeerId>,
    /// Whether the write-ahead log is to be synced.
    pub(super) needs_sync: bool,
}

impl Tables {
    /// Begins a batch of that many steps.
    pub(crate) fn begin(&mut self, steps: usize) -> Outcome<()> {
        (self.alone, self.counter) = (steps == 1, None);
        self.run("BEGIN IMMEDIATE")?;
        self.read_clock().inspect_err(|_| self.roll_back())
    }

    /// False after an error on which everything has been rolled back.
    pub(crate) fn is_in_batch(&self) -> bool {
        !self.db.is_autocommit()
    }

    pub(crate) fn commit(&mut self) -> Outcome<()> {
        if self.is_in_batch() {
            self.write_counter()?;
            return self.run("COMMIT").map_err(LocalError::into_commit);
        }
        self.roll_back();
        // The single step has already reported the error.
        if self.alone { Ok(()) } else { Err(LocalError::RolledBack) }
    }

    /// Undoes the batch. Where SQLite has rolled back on its own, there is nothing left to do.
    pub(crate) fn roll_back(&mut self) {
        self.effects = Effects::default();
        // The batch may have extended the leases after a suspend. The next one asks the tables again.
        self.suspended = self.suspended.and(Some(Duration::ZERO));
        if self.is_in_batch()
            && let Err(error) = self.run("ROLLBACK")
        {
            tell!(warn, %error, "rollback failed");
        }
    }

    /// One step of a batch: done whole or not at all.
    pub(crate) fn step<T>(&mut self, step: impl FnOnce(&mut Self) -> Outcome<T>) -> Outcome<T> {
        if self.alone {
            return step(self).inspect_err(|_| self.roll_back());
        }
        let before = (self.effects.wakes.len(), self.effects.gone.len());
        self.run("SAVEPOINT step")?;
        let result = step(self);
        if result.is_err() {
            self.effects.wakes.truncate(before.0);
            self.effects.gone.truncate(before.1);
            self.undo_step()?;
        }
        if self.is_in_batch() {
            self.run("RELEASE step")?;
        }
        result
    }

    /// Where SQLite has rolled everything back on its own, there is nothing left to undo.
    fn undo_step(&self) -> Outcome<()> {
        if self.is_in_batch() { self.run("ROLLBACK TO step") } else { Ok(()) }
    }

    pub(super) fn run(&self, statement: &str) -> Outcome<()> {
        self.execute(statement, [])
    }

    /// A transaction whose commit is on the disk when it returns.
    pub(super) fn synced(&mut self, work: impl FnOnce(&mut Self) -> Outcome<()>) -> Outcome<()> {
        self.db.pragma_update(None, "synchronous", "FULL")?;
        let result = self.begin(1).and_then(|()| work(self)).and_then(|()| self.commit());
        if result.is_err() {
            self.roll_back();
        }
        self.db.pragma_update(None, "synchronous", "NORMAL")?;
        result
    }

    pub(crate) fn take_effects(&mut self) -> Effects {
        std::mem::take(&mut self.effects)
    }

    pub(super) fn execute(&self, text: &str, values: impl Params) -> Outcome<()> {
        self.statement(text)?.execute(values)?;
        Ok(())
    }

    pub(super) fn statement(&self, text: &str) -> Outcome<CachedStatement<'_>> {
        Ok(self.db.prepare_cached(text)?)
    }

    /// All rows of a query.
    pub(super) fn rows<T>(
        &self,
        text: &str,
        values: impl Params,
        read: impl FnMut(&Row<'_>) -> Outcome<T>,
    ) -> Outcome<Vec<T>> {
        self.statement(text)?.query_and_then(values, read)?.collect()
    }

    /// Sets one time for the whole batch, so that a suspend between two steps cannot end a lease.
    fn read_clock(&mut self) -> Outcome<()> {
        self.now = now();
        while self.extend_after_suspend()? {
            self.now = now();
        }
        Ok(())
    }

    /// Extends all leases after a suspend; the first process to notice does it. False: there was no suspend.
    fn extend_after_suspend(&mut self) -> Outcome<bool> {
        let has_slept = self.suspended.is_some_and(|then| !clock::suspended_since(then).is_zero());
        if has_slept {
            self.check_suspends()?;
        }
        Ok(has_slept)
    }

    /// Compares the suspend time with the tables. The caller has begun a transaction.
    pub(super) fn check_suspends(&mut self) -> Outcome<()> {
        let noted: Option<i64> =
            self.statement("SELECT suspended FROM store")?.query_row([], |row| row.get(0))?;
        let noted = noted.map(unsigned).map(Duration::from_nanos);
        let suspended = clock::suspended();
        let since = noted.map(|noted| suspended.saturating_sub(noted));
        let since = since.filter(|since| *since > SLACK).unwrap_or_default();
        if !since.is_zero() {
            self.extend_all(since)?;
        }
        // Less than was recorded: the machine has rebooted.
        let has_rebooted = noted.is_none_or(|noted| suspended + SLACK < noted);
        if has_rebooted || !since.is_zero() {
            self.execute("UPDATE store SET suspended = ?1", [nanos(suspended)])?;
        }
        self.suspended = Some(suspended);
        Ok(())
    }

    fn extend_all(&self, since: Duration) -> Outcome<()> {
        // Grants from after the suspend come from an older version, and need no extension.
        let values = [nanos(since), signed(now())];
        let update = "UPDATE lease SET expires_at = expires_at + ?1, counted_from = counted_from + ?1 \
            WHERE granted_at <= ?2 - ?1";
        self.execute(update, values)?;
        let update = "UPDATE share SET expires_at = expires_at + ?1, counted_from = counted_from + ?1 \
            WHERE granted_at <= ?2 - ?1";
        self.execute(update, values)?;
        self.execute("UPDATE peer SET alive_until = alive_until + ?1", [nanos(since)])
    }
}

/// Two processes do not read the clocks alike.
const SLACK: Duration = Duration::from_millis(5);

fn nanos(length: Duration) -> i64 {
    i64::try_from(length.as_nanos()).unwrap_or(i64::MAX)
}
