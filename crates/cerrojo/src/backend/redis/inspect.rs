//! Listing and breaking locks.

use super::{
    answer, backend::Redis, breaking::Breaking, client::RedisClient, config::Config, format, scan,
    script,
};
use crate::{
    HolderInfo, LockName, Result, WaiterInfo,
    kit::error::At,
    spi::{Break, Inspect},
};

impl Inspect for Redis {
    /// Walks through all keys of the database: a store of locks alone is quick to list.
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        let RedisClient { link, config: Config { format, space, .. }, endpoint, .. } = &*self.inner;
        let pattern = format::pattern(*format, space);
        let keys = scan::keys(link, &pattern).await.at(endpoint)?;
        let names = keys.iter().filter_map(|key| format::name_of(*format, space, key)).collect();
        scan::holders(self, names, after, limit).await
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.inner.holder(name).await
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        let mut call = self.inner.call(&script::WAITERS, &self.inner.keys(name)?.all(), b"");
        let answer = self.inner.link.run(&script::WAITERS, call.arg(WaiterInfo::LISTED_MAX)).await;
        answer.and_then(answer::of_waiters).at(&self.inner.endpoint)
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        let (inner, keys) = (&self.inner, self.inner.keys(name)?);
        let read_holder = inner.call(&script::HOLDER, &keys.lock(), b"");
        let take = inner.call(&script::BREAK, &keys.all(), b"");
        let breaking = Breaking::new(read_holder, take, inner.config.format, when);
        let was = inner.seen(name, breaking.of(&inner.link, inner.link.limit(), |_| true).await)?;
        Ok(was.map(|holder| HolderInfo { broken: true, ..holder }))
    }

    /// There is never anything to remove: all that a lock leaves has an expiry.
    async fn prune(&self) -> Result<u64> {
        Ok(0)
    }
}
