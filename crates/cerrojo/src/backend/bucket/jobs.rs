//! The records of jobs: one object for each, beside the object of its lock.

use super::{
    inspect::Names,
    store::{Lane, Store},
};
use crate::{
    JobInfo, LockName, Result, UtcTime,
    net::request::{Answer, Cause},
    objects::{
        probe,
        values::{Condition, Object},
    },
    spi::{JobChange, JobChanged, JobRecord},
};

impl Store {
    pub(super) async fn job(&self, name: &LockName) -> Result<JobInfo> {
        let _connection = self.lane(Lane::Others).acquire().await;
        let key = self.place.keys.jobs().key(name);
        let object = self.read(|| self.place.objects.get(&key)).await?;
        self.record(object.as_ref(), object.as_ref().and_then(|it| it.now_secs)).parse(name)
    }

    pub(super) async fn job_names(
        &self,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Vec<LockName>> {
        let found = Names::after(self, self.place.keys.jobs(), after).next(limit, |_| true).await?;
        Ok(found.into_iter().map(|(name, _)| name).collect())
    }

    pub(super) async fn change_job(
        &self,
        name: &LockName,
        change: &JobChange,
    ) -> Result<Option<JobChanged>> {
        let _connection = self.lane(Lane::Holders).acquire().await;
        let (objects, key) = (&self.place.objects, self.place.keys.jobs().key(name));
        let object = self.read(|| objects.get(&key)).await?;
        let now_secs = match object.as_ref().and_then(|it| it.now_secs) {
            Some(secs) => secs,
            None => self.read(|| self.time()).await?,
        };
        let seen = self.record(object.as_ref(), Some(now_secs));
        let (write, changed) = change.apply(name, &seen)?;
        let (version, patience) = (object.map(|it| it.version), self.place.patience());
        let written = match write {
            None => Ok(()),
            Some(write) if write.text.is_empty() => {
                let probes = self.place.keys.probes();
                if !self.read(|| probe::deletes_safely(objects, &probes)).await? {
                    return Ok(Some(JobChanged { job: seen.parse(name)?, count: 0 }));
                }
                patience.bound(objects.delete(&key, version)).await
            }
            Some(write) => {
                let put =
                    objects.put(&key, write.text.into(), Condition::as_read(version.as_ref()));
                patience.bound(put).await.map(drop)
            }
        };
        match written {
            Ok(()) => Ok(Some(changed)),
            Err(error) if matches!(error.cause, Cause::Conflict | Cause::RateLimited) => Ok(None),
            Err(error) if error.is_unclear() => Err(error.unknown_at(&self.place.url())),
            Err(error) => Err(error.at(&self.place.url())),
        }
    }

    async fn read<T, F: Future<Output = Answer<T>>>(&self, request: impl Fn() -> F) -> Result<T> {
        self.place.patience().repeat(request).await.map_err(|error| error.at(&self.place.url()))
    }

    /// The store's time, for an answer that had none.
    async fn time(&self) -> Answer<u64> {
        match self.confirm().await? {
            Some(secs) => Ok(secs),
            None => self.time_by_a_write().await,
        }
    }

    fn record(&self, object: Option<&Object>, now_secs: Option<u64>) -> JobRecord {
        let text = object.map(|it| String::from_utf8_lossy(&it.bytes).into_owned());
        let trusted_secs = now_secs.filter(|_| self.place.config.clock_margin.is_some());
        let store_time = trusted_secs.map(|secs| UtcTime::from_millis(secs.saturating_mul(1_000)));
        JobRecord { text: text.unwrap_or_default(), store_time }
    }
}
