//! Listing, breaking and pruning locks through a server.

use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde_json::json;

use super::{
    backend::Http,
    wire::{Broken, Lock, Locks, Pruned, Waiters},
};
use crate::{
    Error, ErrorKind, HolderInfo, LockName, Result, Token, WaiterInfo,
    spi::{Break, Inspect},
};

/// The most locks that the server lists at once.
const PAGE: usize = 1_000;

fn encoded(name: &LockName) -> PercentEncode<'_> {
    utf8_percent_encode(name.as_str(), NON_ALPHANUMERIC)
}

impl<T: Token> Inspect for Http<T> {
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        let (mut holders, mut after) = (Vec::new(), after.cloned());
        while let wanted @ 1.. = limit.saturating_sub(holders.len()).min(PAGE) {
            let from = after.map(|name| format!("&after={}", encoded(&name))).unwrap_or_default();
            let page: Locks = self.link.get(&format!("locks?limit={wanted}{from}")).await?;
            holders.extend(page.locks.into_iter().map(HolderInfo::from));
            let Some(next) = page.next else { break };
            after = Some(next.0);
        }
        Ok(holders)
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        match self.link.get(&format!("lock?name={}", encoded(name))).await? {
            Lock::Held(holder) => Ok(Some(holder.into())),
            Lock::Free { held: false } => Ok(None),
            Lock::Free { held: true } => {
                let message = format!("the lock server's report on `{name}` cannot be read");
                Err(Error::new(ErrorKind::Corrupt, message))
            }
        }
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        let answer: Waiters = self.link.get(&format!("waiters?name={}", encoded(name))).await?;
        Ok(answer.waiters.into_iter().map(Into::into).collect())
    }

    /// Names the holder that it has seen, so that a late request leaves the next holder alone, and is `Contended`.
    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        let Some(seen) = self.holder(name).await? else { return Ok(None) };
        let body = json!({"name": name.as_str(), "now": when == Break::Now, "holder": seen.owner});
        Ok(self.link.post::<Broken>("break", &body).await?.holder.map(Into::into))
    }

    async fn prune(&self) -> Result<u64> {
        Ok(self.link.post::<Pruned>("prune", &json!({})).await?.pruned)
    }
}
