//! A locker's calls on the records of jobs: reading, listing, changing and pruning them.

use std::time::Duration;

use futures_util::future::join_all;

use super::acquiring::Core;
use crate::{
    ErrorKind, JobInfo, LockName, Result, clock,
    keeper::did_nothing,
    runtime::backoff::{Backoff, Pauses},
    spi::{JobChange, JobChanged},
};

/// The pauses while other clients change the record first. The time limit of the call ends these retries.
const CONFLICT_PAUSES: Pauses = Pauses::millis(5, 250);
/// How many names one call lists.
const PAGE: usize = 1_000;
/// How many records are read at a time.
const READS_MAX: usize = 16;

impl Core {
    pub(super) async fn job_as_stored(&self, name: &LockName) -> Result<JobInfo> {
        self.call("job", self.shared.backend.job(name)).await.map_err(did_nothing)
    }

    /// The record, in which a run without a result and without a lease has died.
    pub(super) async fn job(&self, name: &LockName) -> Result<JobInfo> {
        let first = self.job_as_stored(name).await?;
        let Some(run) = first.running() else { return Ok(first) };
        if self.holder(name).await?.is_some_and(|holder| run.has_lease_of(&holder)) {
            return Ok(first);
        }
        // The run may have recorded its result, and released the lock, since the first read.
        let mut second = self.job_as_stored(name).await?;
        if second.running() == Some(run) {
            second.note_death();
        }
        Ok(second)
    }

    pub(super) async fn jobs(
        &self,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Vec<JobInfo>> {
        self.jobs_that(|job| !job.runs.is_empty(), after.cloned(), limit).await
    }

    async fn jobs_that(
        &self,
        is_wanted: fn(&JobInfo) -> bool,
        mut after: Option<LockName>,
        limit: usize,
    ) -> Result<Vec<JobInfo>> {
        let mut jobs = Vec::new();
        while let count @ 1.. = limit.saturating_sub(jobs.len()).min(PAGE) {
            let names = self.call("jobs", self.shared.backend.job_names(after.as_ref(), count));
            let mut names = names.await.map_err(did_nothing)?;
            for some in names.chunks(READS_MAX) {
                let reads: Vec<_> = some.iter().map(|name| self.job(name)).collect();
                for job in join_all(reads).await {
                    match job {
                        // One damaged record must not hide all other jobs.
                        Err(error) if error.kind() == ErrorKind::Corrupt => {
                            tell!(warn, %error, "a job is left out");
                        }
                        job => jobs.extend(Some(job?).filter(is_wanted)),
                    }
                }
            }
            if names.len() < count {
                break;
            }
            after = names.pop();
        }
        Ok(jobs)
    }

    pub(super) async fn change_job(
        &self,
        name: &LockName,
        change: &JobChange,
    ) -> Result<JobChanged> {
        let until_written = async {
            let mut backoff = Backoff::default();
            loop {
                match self.shared.backend.change_job(name, change).await? {
                    Some(changed) => return Ok(changed),
                    None => clock::sleep(backoff.next(CONFLICT_PAUSES)).await,
                }
            }
        };
        self.call("record", until_written).await
    }

    /// Removes the records whose time is over, and counts them.
    pub(super) async fn prune_jobs(&self) -> Result<u64> {
        let expired = match self.jobs_that(|job| job.is_expired(job.now()), None, usize::MAX).await
        {
            // The store keeps no runs, or does not show them to this client.
            Err(error) if error.kind() == ErrorKind::Invalid => return Ok(0),
            expired => expired?,
        };
        let mut count = 0;
        for job in expired {
            count += u64::from(
                self.change_job(&job.name, &JobChange::Prune(Duration::ZERO)).await?.count > 0,
            );
        }
        Ok(count)
    }
}
