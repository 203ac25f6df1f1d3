//! Listing and breaking locks.

use super::{
    answer,
    backend::Redis,
    breaking::Breaking,
    client::RedisClient,
    config::Config,
    format::{self, LockState},
    scan, script,
};
use crate::{
    HolderInfo, LockName, Result, Share, WaiterInfo,
    net::error::At,
    spi::{Break, Inspect},
};

impl RedisClient {
    /// Breaks the lease of `holder`, or all leases. Returns the earliest of them.
    async fn break_leases(
        &self,
        name: &LockName,
        holder: Option<&str>,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        let (keys, format) = (self.keys(name)?, self.config.format);
        let read_holders = self.call_to_read(&keys, Share::HOLDERS_MAX);
        let take = self.call(&script::BREAK, &keys.all(), b"");
        let breaking = Breaking::new(read_holders, (&script::BREAK, take), format, when);
        let is_meant = |seen: &LockState| {
            holder.is_none_or(|holder| format::shown(seen.owner(format.owner_len())) == holder)
        };
        let were = self.seen(name, breaking.of(&self.link, self.link.limit(), &is_meant).await)?;
        Ok(were.into_iter().next().map(|holder| HolderInfo { broken: true, ..holder }))
    }
}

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

    async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        self.inner.holders(name, Share::HOLDERS_MAX).await
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        let mut call = self.inner.call(&script::WAITERS, &self.inner.keys(name)?.all(), b"");
        let answer = self.inner.link.run(&script::WAITERS, call.arg(WaiterInfo::LISTED_MAX)).await;
        answer.and_then(answer::of_waiters).at(&self.inner.endpoint)
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        self.inner.break_leases(name, None, when).await
    }

    async fn break_holder(
        &self,
        name: &LockName,
        holder: &str,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        self.inner.break_leases(name, Some(holder), when).await
    }

    async fn break_waiter(&self, name: &LockName, waiter: &str) -> Result<Option<WaiterInfo>> {
        let Some(found) = self.waiters(name).await?.into_iter().find(|found| found.id == waiter)
        else {
            return Ok(None);
        };
        let mut call = self.inner.call(&script::REMOVE_WAITER, &self.inner.keys(name)?.all(), b"");
        let answer = self.inner.link.run(&script::REMOVE_WAITER, call.arg(waiter)).await;
        Ok(answer
            .and_then(|answer| answer::of_change(&answer))
            .at(&self.inner.endpoint)?
            .then_some(found))
    }

    /// There is never anything to remove: all that a lock leaves has an expiry.
    async fn prune(&self) -> Result<u64> {
        Ok(0)
    }
}
