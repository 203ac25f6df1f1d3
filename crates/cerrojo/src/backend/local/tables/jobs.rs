//! The records of jobs. Unlike a lease, such a record must survive a power loss.

use rusqlite::params;

use super::Tables;
use crate::{LockName, backend::local::error::Outcome, spi::JobRecord};

impl Tables {
    pub(crate) fn job(&self, name: &LockName) -> Outcome<JobRecord> {
        let select = "SELECT record FROM job WHERE name = ?1";
        let text = self.rows(select, [name.as_str()], |row| Ok(row.get(0)?))?.pop();
        Ok(JobRecord { text: text.unwrap_or_default(), store_time: None })
    }

    pub(crate) fn job_names(&self, after: &str, limit: usize) -> Outcome<Vec<LockName>> {
        let select = "SELECT name FROM job WHERE name > ?1 ORDER BY name LIMIT ?2";
        let values = params![after, i64::try_from(limit).unwrap_or(i64::MAX)];
        let names: Vec<String> = self.rows(select, values, |row| Ok(row.get(0)?))?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// False: the record is not as it was `seen`.
    pub(crate) fn swap_job(
        &mut self,
        name: &LockName,
        seen: &JobRecord,
        text: &str,
    ) -> Outcome<bool> {
        if self.job(name)? != *seen {
            return Ok(false);
        }
        match text {
            "" => self.execute("DELETE FROM job WHERE name = ?1", [name.as_str()])?,
            _ => self.execute(
                "REPLACE INTO job (name, record) VALUES (?1, ?2)",
                [name.as_str(), text],
            )?,
        }
        self.effects.needs_sync = true;
        Ok(true)
    }

    /// Whether the batch must be on the disk before it is answered.
    pub(crate) fn needs_sync(&self) -> bool {
        self.effects.needs_sync
    }
}
