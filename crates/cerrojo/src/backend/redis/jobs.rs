//! The records of jobs on one server, and the parts that Redlock shares. `lua/job.lua` describes the key.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use redis::{FromRedisValue, Value};

use super::{
    client::RedisClient,
    error::RedisError,
    format::{self, Format},
    inspect,
    link::Link,
    script::{READ_JOB, SWAP_JOB},
    timing::millis,
};
use crate::{
    JobInfo, LockName, OwnerId, Result, UtcTime,
    clock::Instant,
    net::error::At,
    spi::{JobChange, JobChanged, JobRecord, not_held},
};

/// What one server has of a job.
#[derive(Clone, Default)]
pub(crate) struct StoredJob {
    pub(crate) record: JobRecord,
    /// Empty if there is no record.
    pub(crate) version: String,
    /// The greatest version that a node of Redlock has promised to take.
    pub(crate) promised: String,
    pub(crate) keep: Duration,
}

pub(crate) async fn read(link: &Arc<Link>, key: &str) -> Result<StoredJob, RedisError> {
    let answer = link.run(&READ_JOB, &READ_JOB.call(&[key])).await?;
    let (text, version, promised, keep_ms, now_ms): (Vec<u8>, _, _, _, _) =
        FromRedisValue::from_redis_value(answer).map_err(inspect::odd)?;
    let text = String::from_utf8_lossy(&text).into_owned();
    let record = JobRecord { text, store_time: Some(UtcTime::from_millis(now_ms)) };
    Ok(StoredJob { record, version, promised, keep: Duration::from_millis(keep_ms) })
}

/// Shows the owner of each run as this format shows a holder.
pub(crate) fn with_shown_owners(format: Format, mut job: JobInfo) -> JobInfo {
    for run in &mut job.runs {
        if let Some(owner) = run.whole_owner {
            run.owner = format::shown(&format.owner(owner));
        }
    }
    job
}

/// The first `limit` names after `after` of the jobs with these keys.
pub(crate) fn page(
    (format, space): (Format, &str),
    keys: &[String],
    after: Option<&LockName>,
    limit: usize,
) -> Vec<LockName> {
    let names: BTreeSet<_> =
        keys.iter().filter_map(|key| format::job_of(format, space, key)).collect();
    names.into_iter().filter(|name| Some(name) > after).take(limit).collect()
}

impl RedisClient {
    pub(super) async fn job(&self, name: &LockName) -> Result<JobInfo> {
        let [key, _] = self.keys(name)?.job();
        let stored = read(&self.link, &key).await.at(&self.endpoint)?;
        Ok(with_shown_owners(self.config.format, stored.record.parse(name)?))
    }

    pub(super) async fn job_names(
        &self,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Vec<LockName>> {
        let keys = inspect::keys(&self.link, &format::job_pattern(&self.config.space)).await;
        Ok(page((self.config.format, &self.config.space), &keys.at(&self.endpoint)?, after, limit))
    }

    pub(super) async fn change_job(
        &self,
        name: &LockName,
        change: &JobChange,
    ) -> Result<Option<JobChanged>> {
        let (keys @ [key, _], format) = (&self.keys(name)?.job(), self.config.format);
        let seen = read(&self.link, key).await.at(&self.endpoint)?;
        let (write, JobChanged { job, count }) = change.apply(name, &seen.record)?;
        let changed = JobChanged { job: with_shown_owners(format, job), count };
        let Some(write) = write else { return Ok(Some(changed)) };
        let mut call = SWAP_JOB.call(keys);
        call.arg(write.holder.map(|owner| format.owner(owner)).unwrap_or_default());
        call.arg(seen.version)
            .arg(OwnerId::random().to_hex())
            .arg(write.text)
            .arg(millis(write.keep));
        match self.swap_job(|| call.clone()).await.at(&self.endpoint)? {
            Value::Int(-1) => Err(not_held(name)),
            answer => Ok(is_written(&answer).then_some(changed)),
        }
    }

    /// With `replicas`, a write counts only once they have it, as a grant does.
    async fn swap_job(&self, call: impl Fn() -> redis::Cmd) -> Result<Value, RedisError> {
        match &self.replicas {
            Some(replicas) => replicas.run(&SWAP_JOB, call, is_written, &mut Instant::now()).await,
            None => self.link.exchange(self.link.limit()).await?.run_in_time(&SWAP_JOB, call).await,
        }
    }
}

fn is_written(answer: &Value) -> bool {
    matches!(answer, Value::Int(1))
}
