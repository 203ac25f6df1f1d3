//! Listing, breaking and pruning locks, and the records of jobs.

use super::job::{JobChange, JobChanged, keeps_no_runs};
use crate::{Error, ErrorKind, HolderInfo, JobInfo, LockName, Result, WaiterInfo};

/// When a broken lock becomes free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Break {
    /// Renewals are refused. The lock is free when the holder releases it, or when the current TTL ends.
    AtExpiry,
    /// Free at once. The holder may still be at work: only a fence protects.
    Now,
}

/// The calls that need no lease. Every store has them, so that every command works on every store.
pub trait Inspect {
    /// The [first holder](Inspect::holder) of each of up to `limit` locks, by name, from the first name after `after`.
    ///
    /// # Errors
    ///
    /// When the store could not be asked.
    fn list(
        &self,
        after: Option<&LockName>,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<HolderInfo>>> + Send;

    /// The holder of `name`, or the earliest of several; `None` when the lock is free.
    ///
    /// # Errors
    ///
    /// When the store could not be asked.
    fn holder(&self, name: &LockName) -> impl Future<Output = Result<Option<HolderInfo>>> + Send;

    /// All holders of `name`, the earliest first. Default: the one of [`Inspect::holder`].
    ///
    /// # Errors
    ///
    /// When the store could not be asked.
    fn holders(&self, name: &LockName) -> impl Future<Output = Result<Vec<HolderInfo>>> + Send {
        let holder = self.holder(name);
        async { Ok(holder.await?.into_iter().collect()) }
    }

    /// The waiters for `name`, the next one first. The list may end after [`WaiterInfo::LISTED_MAX`].
    ///
    /// # Errors
    ///
    /// When the store could not be asked. Default: [`ErrorKind::Invalid`], for a store without a queue.
    fn waiters(&self, name: &LockName) -> impl Future<Output = Result<Vec<WaiterInfo>>> + Send {
        let message = format!("this store cannot list the waiters for `{name}`");
        std::future::ready(Err(Error::new(ErrorKind::Invalid, message)))
    }

    /// Takes `name` from all its holders, which see the loss at their next renewal. Returns the earliest of them.
    ///
    /// # Errors
    ///
    /// When the store could not be asked, or the outcome is unknown.
    fn break_lock(
        &self,
        name: &LockName,
        when: Break,
    ) -> impl Future<Output = Result<Option<HolderInfo>>> + Send;

    /// Takes `name` from the one holder whose [`HolderInfo::owner`] is `holder`, and returns it. `None`: there is no such holder.
    ///
    /// The default is for a store without shares. It reads the holder and then breaks the lock, so it can hit the next holder.
    ///
    /// # Errors
    ///
    /// As [`Inspect::break_lock`].
    fn break_holder(
        &self,
        name: &LockName,
        holder: &str,
        when: Break,
    ) -> impl Future<Output = Result<Option<HolderInfo>>> + Send
    where
        Self: Sync,
    {
        async move {
            match self.holder(name).await? {
                Some(found) if found.owner == holder => self.break_lock(name, when).await,
                _ => Ok(None),
            }
        }
    }

    /// Removes the waiter whose [`WaiterInfo::id`] is `waiter` from the queue, and returns it. `None`: there is no such waiter.
    ///
    /// Its request ends with [`Refusal::removed`](super::Refusal::removed).
    ///
    /// # Errors
    ///
    /// As [`Inspect::break_lock`]. Default: [`ErrorKind::Invalid`], for a store without a queue.
    fn break_waiter(
        &self,
        name: &LockName,
        _waiter: &str,
    ) -> impl Future<Output = Result<Option<WaiterInfo>>> + Send {
        let message =
            format!("this store has no queue from which a waiter for `{name}` can be removed");
        std::future::ready(Err(Error::new(ErrorKind::Invalid, message)))
    }

    /// Removes records that are no longer needed, and returns their number. Tokens still never repeat.
    ///
    /// # Errors
    ///
    /// When the store could not be asked.
    fn prune(&self) -> impl Future<Output = Result<u64>> + Send;

    /// Reads the [record of a job](super#jobs), and [parses](super::JobRecord::parse) it.
    ///
    /// # Errors
    ///
    /// When the store could not be asked. Default: [`ErrorKind::Invalid`], for a store without such records.
    fn job(&self, _name: &LockName) -> impl Future<Output = Result<JobInfo>> + Send {
        std::future::ready(Err(keeps_no_runs()))
    }

    /// The first `limit` names after `after` that have a record of a job, in order.
    ///
    /// # Errors
    ///
    /// As [`Inspect::job`].
    fn job_names(
        &self,
        _after: Option<&LockName>,
        _limit: usize,
    ) -> impl Future<Output = Result<Vec<LockName>>> + Send {
        std::future::ready(Err(keeps_no_runs()))
    }

    /// Reads the record of a job, [applies](JobChange::apply) the change, and makes its write. `None`: the record was no longer as it was
    /// read, and the core calls again.
    ///
    /// # Errors
    ///
    /// Those of `apply` and of [`Inspect::job`], and when the outcome is unknown. [`not_held`](super::not_held) if the write
    /// names a [holder](super::JobWrite::holder) that has lost the lock.
    fn change_job(
        &self,
        _name: &LockName,
        _change: &JobChange,
    ) -> impl Future<Output = Result<Option<JobChanged>>> + Send {
        std::future::ready(Err(keeps_no_runs()))
    }
}
