//! The records of jobs: one key without a lease for each. etcd reports no time.

use super::{
    client::EtcdClient,
    wire::{Compare, RangeRequest, RequestOp, TxnRequest},
};
use crate::{
    LockName, Result,
    net::error::At,
    spi::{JobChange, JobChanged, JobRecord},
};

impl EtcdClient {
    /// The record, and the revision of its last change: 0 if there is none.
    pub(super) async fn read_job(&self, name: &LockName) -> Result<(JobRecord, i64)> {
        let read = RangeRequest::one(&self.space.job(name.as_str()));
        let found = self.link.ask(read).await.at(&self.endpoint)?.one().unwrap_or_default();
        let text = String::from_utf8_lossy(&found.value).into_owned();
        Ok((JobRecord { text, store_time: None }, found.mod_revision))
    }

    pub(super) async fn job_names(
        &self,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Vec<LockName>> {
        let read = RangeRequest {
            // The first key that can follow that of `after`.
            key: [self.space.job(after.map_or("", LockName::as_str)), vec![0]].concat(),
            limit: i64::try_from(limit).unwrap_or(0),
            keys_only: true,
            ..RangeRequest::all(&self.space.jobs())
        };
        let found = self.link.ask(read).await.at(&self.endpoint)?.kvs;
        Ok(found.iter().filter_map(|found| self.space.job_of(&found.key)).take(limit).collect())
    }

    pub(super) async fn change_job(
        &self,
        name: &LockName,
        change: &JobChange,
    ) -> Result<Option<JobChanged>> {
        let (seen, revision) = self.read_job(name).await?;
        let (write, changed) = change.apply(name, &seen)?;
        let key = self.space.job(name.as_str());
        let write = match write {
            None => return Ok(Some(changed)),
            Some(write) if write.text.is_empty() => RequestOp::delete(&key),
            Some(write) => RequestOp::put(&key, write.text.into_bytes(), 0),
        };
        let swap = TxnRequest::when([Compare::changed(&key, revision)]).then([write]);
        Ok(self.link.ask(swap).await.at(&self.endpoint)?.succeeded.then_some(changed))
    }
}
