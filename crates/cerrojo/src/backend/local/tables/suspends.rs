//! No user of the store runs while the machine is suspended. So a suspend extends all leases, and holders count the
//! same way.

use std::time::Duration;

use super::{
    Tables,
    record::{now, signed, unsigned},
};
use crate::{backend::local::error::Outcome, clock};

/// Two processes do not read the clocks alike.
const SLACK: Duration = Duration::from_millis(5);

impl Tables {
    /// Sets one time for the whole batch, so that a suspend between two steps cannot end a lease.
    pub(super) fn read_clock(&mut self) -> Outcome<()> {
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

fn nanos(length: Duration) -> i64 {
    i64::try_from(length.as_nanos()).unwrap_or(i64::MAX)
}
