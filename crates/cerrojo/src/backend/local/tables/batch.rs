//! The open tables, and the transaction of one batch.

use std::time::Duration;

use rusqlite::{CachedStatement, Connection, Params, Row};

use crate::{
    StoreId,
    backend::local::{
        error::{LocalError, Outcome},
        machine::Machine,
        sockets::{PeerId, Wake},
    },
};

/// The tables of one open store.
pub(crate) struct Tables {
    pub(super) db: Connection,
    pub(super) machine: Machine,
    pub(super) store_id: StoreId,
    /// The time of the batch.
    pub(super) now: u64,
    /// Whether the batch has come near the synced mark.
    pub(super) tokens_low: bool,
    /// The machine's total suspend time that the tables account for. `None`: not read yet.
    pub(super) suspended: Option<Duration>,
    /// Whether the batch is one step, which then needs no savepoint.
    pub(super) alone: bool,
    /// Applied once the batch is committed.
    pub(super) effects: Effects,
}

/// The effects of a batch outside the tables.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// The waiters to wake.
    pub(crate) wakes: Vec<Wake>,
    /// Processes that were found to be gone: their sockets go too.
    pub(crate) gone: Vec<PeerId>,
}

impl Tables {
    /// Begins a batch of that many steps.
    pub(crate) fn begin(&mut self, steps: usize) -> Outcome<()> {
        self.alone = steps == 1;
        self.run("BEGIN IMMEDIATE")?;
        self.read_clock().inspect_err(|_| self.roll_back())
    }

    /// False after an error on which everything has been rolled back.
    pub(crate) fn is_in_batch(&self) -> bool {
        !self.db.is_autocommit()
    }

    pub(crate) fn commit(&self) -> Outcome<()> {
        if self.is_in_batch() {
            return self.run("COMMIT").map_err(LocalError::into_commit);
        }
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
}
