//! The records of jobs: one for each, beside the record of its lock.

use super::{
    records::{Content, Key, Kind, Look, Records},
    store::{Lane, Store},
};
use crate::{
    JobInfo, LockName, Result, UtcTime,
    net::request::{Answer, Cause},
    spi::{JobChange, JobChanged, JobRecord},
};

impl<R: Records> Store<R> {
    pub(super) async fn job(&self, name: &LockName) -> Result<JobInfo> {
        let _turn = self.lane(Lane::Others).acquire().await;
        let look = self.repeat(|| self.records.read(Key::Of(Kind::Job, name))).await?;
        self.job_record(&look).parse(name).map(|job| self.shown(job))
    }

    pub(super) async fn job_names(
        &self,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Vec<LockName>> {
        let found = self.names(Kind::Job, after).next(limit, |_| true).await?;
        Ok(found.into_iter().map(|listed| listed.name).collect())
    }

    pub(super) async fn change_job(
        &self,
        name: &LockName,
        change: &JobChange,
    ) -> Result<Option<JobChanged>> {
        let _turn = self.lane(Lane::Holders).acquire().await;
        let (records, key) = (&self.records, Key::Of(Kind::Job, name));
        let mut look = self.repeat(|| records.read(key)).await?;
        if look.now_secs.is_none() {
            look.now_secs = self.repeat(|| self.time()).await?;
        }
        let seen = self.job_record(&look);
        let (write, changed) = self.with_stored_owner(change).apply(name, &seen)?;
        let changed = JobChanged { job: self.shown(changed.job), ..changed };
        let version = look.found.as_ref().map(|(_, version)| version);
        let written = match (write, version) {
            (Some(write), _) if !write.text.is_empty() => {
                let content = Content::of(write.text);
                self.settings
                    .patience()
                    .bound(records.write(key, &content, version))
                    .await
                    .map(drop)
            }
            (Some(_), Some(version)) => {
                if !self.repeat(|| records.can_delete()).await? {
                    return Ok(Some(JobChanged { job: self.shown(seen.parse(name)?), count: 0 }));
                }
                self.settings.patience().bound(records.delete(key, version)).await
            }
            _ => Ok(()),
        };
        match written {
            Ok(()) => Ok(Some(changed)),
            Err(error) if matches!(error.cause, Cause::Conflict | Cause::RateLimited) => Ok(None),
            Err(error) if error.is_unclear() => Err(error.unknown_at(&self.settings.url)),
            Err(error) => Err(error.at(&self.settings.url)),
        }
    }

    fn with_stored_owner(&self, change: &JobChange) -> JobChange {
        let mut change = change.clone();
        match &mut change {
            JobChange::Start(start) => start.holder.owner = self.stored(start.holder.owner),
            JobChange::End { owner, .. } => *owner = self.stored(*owner),
            JobChange::Forget(_) | JobChange::Prune(_) => {}
        }
        change
    }

    /// If the records have hashes of owner ids, the core has to know its own run by the digits that are shown.
    fn shown(&self, mut job: JobInfo) -> JobInfo {
        for run in &mut job.runs {
            run.whole_owner = run.whole_owner.filter(|owner| self.stored(*owner) == *owner);
        }
        job
    }

    /// The store's time, for an answer that had none.
    async fn time(&self) -> Answer<Option<u64>> {
        match self.confirm().await? {
            None => self.records.now_secs().await,
            secs => Ok(secs),
        }
    }

    fn job_record(&self, look: &Look<R::Version>) -> JobRecord {
        let text = look.found.as_ref().map(|(text, _)| text.clone()).unwrap_or_default();
        let trusted_secs = look.now_secs.filter(|_| self.settings.clock_margin.is_some());
        let store_time = trusted_secs.map(|secs| UtcTime::from_millis(secs.saturating_mul(1_000)));
        JobRecord { text, store_time }
    }
}
