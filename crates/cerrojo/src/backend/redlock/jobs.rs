//! The records of jobs, on a majority of the nodes.
//!
//! A write has the two steps of Paxos. First a majority promises to refuse all smaller versions, and confirms that it has no
//! record newer than the one that was read. The holder is checked in that step. Then a majority stores the new record. So of two
//! writes from the same read, at most one succeeds.
//!
//! A read takes the newest record of any node. If no majority has that one, it first writes it again. So what one client has seen,
//! all later ones see. A node that has lost its data hides a run only if no node that still has the run answers.

use std::sync::Arc;

use redis::{Cmd, FromRedisValue};

use super::{client::RedlockClient, script::WRITE_JOB};
use crate::{
    Error, ErrorKind, JobInfo, LockName, Result, UtcTime,
    backend::redis::{
        format::{self, Keys},
        inspect::{TRIES, odd},
        jobs::{self, StoredJob, with_shown_owners},
        timing::millis,
    },
    clock,
    runtime::{
        backoff::{Backoff, Pauses},
        rng,
    },
    spi::{JobChange, JobChanged, JobWrite, not_held},
};

/// The pauses of a read while the nodes disagree. It tries `TRIES` times.
const SPLIT_PAUSES: Pauses = Pauses::millis(5, 100);
/// A version begins with a counter of so many digits. Random digits follow, so no two clients have the same.
const COUNTER_DIGITS: usize = 20;

impl RedlockClient {
    pub(super) async fn job(&self, name: &LockName) -> Result<JobInfo> {
        let mut backoff = Backoff::default();
        for _ in 0..TRIES {
            let (seen, has_majority) =
                self.newest_job(name, |one, other| one.version == other.version).await?;
            if has_majority || self.write_job(name, &seen, &unchanged(&seen)).await? {
                return Ok(with_shown_owners(self.format, seen.record.parse(name)?));
            }
            clock::sleep(backoff.next(SPLIT_PAUSES)).await;
        }
        let message = format!("redlock: no majority of the nodes agrees on the runs of `{name}`");
        Err(Error::new(ErrorKind::Unavailable, message))
    }

    pub(super) async fn job_names(
        &self,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Vec<LockName>> {
        let keys = self.scan(&format::job_pattern(&self.space)).await?;
        Ok(jobs::page((self.format, &self.space), &keys, after, limit))
    }

    pub(super) async fn change_job(
        &self,
        name: &LockName,
        change: &JobChange,
    ) -> Result<Option<JobChanged>> {
        // A node without the record may have lost it, so the slow nodes are awaited then.
        let alike = |one: &StoredJob, other: &StoredJob| {
            !one.version.is_empty() && one.version == other.version
        };
        let (seen, has_majority) = self.newest_job(name, alike).await?;
        let (write, JobChanged { job, count }) = change.apply(name, &seen.record)?;
        let is_done = match write {
            Some(write) => self.write_job(name, &seen, &write).await?,
            None => has_majority || self.write_job(name, &seen, &unchanged(&seen)).await?,
        };
        Ok(is_done.then(|| JobChanged { job: with_shown_owners(self.format, job), count }))
    }

    /// The newest record, with the greatest promise and the median time of the nodes, and whether a majority has it.
    async fn newest_job(
        &self,
        name: &LockName,
        alike: fn(&StoredJob, &StoredJob) -> bool,
    ) -> Result<(StoredJob, bool)> {
        let [key, _] = Keys::of(self.format, &self.space, name).job();
        let asked = self.ask_all(|node| {
            let key = key.clone();
            async move { jobs::read(&node.link, &key).await }
        });
        let mut all = self.receive(asked, ErrorKind::Unavailable, alike).await?;
        all.sort_by_key(|one| one.record.store_time);
        let mut newest = all.iter().max_by_key(|one| &one.version).cloned().unwrap_or_default();
        newest.record.store_time = all.get(all.len() / 2).and_then(|one| one.record.store_time);
        newest.promised = all.iter().map(|one| &one.promised).max().cloned().unwrap_or_default();
        let copies = all.iter().filter(|one| one.version == newest.version).count();
        Ok((newest, copies >= self.count().quorum()))
    }

    /// False: another client was first. The write may still be on some nodes, and a later read may complete it.
    async fn write_job(&self, name: &LockName, seen: &StoredJob, write: &JobWrite) -> Result<bool> {
        let (keys, version) = (Keys::of(self.format, &self.space, name).job(), next_version(seen));
        let holder = write.holder.map(|owner| self.format.owner(owner)).unwrap_or_default();
        let [mut promise, mut store] = [WRITE_JOB.call(&keys), WRITE_JOB.call(&keys)];
        promise.arg("promise").arg(&version).arg(&seen.version).arg(holder);
        store.arg("write").arg(&version).arg(&write.text).arg(millis(write.keep));
        Ok(self.is_agreed(name, promise, ErrorKind::Unavailable).await?
            && self.is_agreed(name, store, ErrorKind::Indeterminate).await?)
    }

    /// Whether a majority takes one step of a write. If none answers, it fails with this kind.
    async fn is_agreed(&self, name: &LockName, call: Cmd, kind: ErrorKind) -> Result<bool> {
        let call = Arc::new(call);
        let asked =
            self.ask_all(|node| {
                let call = Arc::clone(&call);
                async move {
                    i64::from_redis_value(node.link.run(&WRITE_JOB, &call).await?).map_err(odd)
                }
            });
        let answers = self.receive(asked, kind, PartialEq::eq).await?;
        let count = |answer| answers.iter().filter(|found| **found == answer).count();
        match self.count().quorum() {
            quorum if self.nodes.len() - count(-1) < quorum => Err(not_held(name)),
            quorum => Ok(count(1) >= quorum),
        }
    }
}

fn unchanged(seen: &StoredJob) -> JobWrite {
    JobWrite { text: seen.record.text.clone(), keep: seen.keep, holder: None }
}

/// The counter follows the nodes' clock, so it still rises after a majority has lost its data.
fn next_version(seen: &StoredJob) -> String {
    let promised = seen.promised.get(..COUNTER_DIGITS).and_then(|digits| digits.parse().ok());
    let now_ms = seen.record.store_time.map_or(0, UtcTime::as_millis);
    let counter = now_ms.max(promised.map_or(0, |counter: u64| counter.saturating_add(1)));
    format!("{counter:0COUNTER_DIGITS$}{:039}", u128::from_be_bytes(rng::id()))
}
