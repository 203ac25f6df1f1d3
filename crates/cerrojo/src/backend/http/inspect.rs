//! Listing, breaking and pruning locks through a server.

use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde_json::json;

use super::{
    backend::Http,
    error::lacks_shares,
    wire::{Broken, Holders, Lock, Locks, Pruned, Waiters},
};
use crate::{
    Error, ErrorKind, HolderInfo, LockName, Result, Token, WaiterInfo,
    spi::{Break, Inspect},
};

/// The most locks that the server lists at once.
const PAGE: usize = 1_000;

/// The most holders that one request breaks. The server needs a call to its store for each.
const BROKEN_MAX: usize = 100;

fn encoded(name: &LockName) -> PercentEncode<'_> {
    utf8_percent_encode(name.as_str(), NON_ALPHANUMERIC)
}

impl<T: Token> Http<T> {
    /// Returns the first of `owners` that was broken. `Contended`: none of them holds the lock, but another one does.
    ///
    /// Only leases that are known to be broken are freed. So a late request frees none that was renewed after this call.
    async fn break_named(
        &self,
        name: &LockName,
        owners: &[&str],
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        let broken = match self.ask_break(name, owners, Break::AtExpiry).await {
            Ok(Some(broken)) if when == Break::Now => broken,
            // The lease of another library cannot be marked.
            Err(error) if when == Break::Now && error.kind() == ErrorKind::Invalid => {
                return self.ask_break(name, owners, when).await;
            }
            answer => return answer,
        };
        match self.ask_break(name, owners, when).await {
            Err(error) if error.kind() != ErrorKind::Contended => {
                let message =
                    format!("`{name}` is broken, but may not be free before its TTL ends");
                Err(Error::new(ErrorKind::Indeterminate, message).with_source(error))
            }
            _ => Ok(Some(broken)),
        }
    }

    async fn ask_break(
        &self,
        name: &LockName,
        owners: &[&str],
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        // A server that does not know shares refuses `holders`. It would take `holder` for the only one.
        let body = json!({"name": name.as_str(), "now": when == Break::Now, "holders": owners});
        Ok(self.link.post_once::<Broken>("break", &body).await?.holder.map(Into::into))
    }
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

    async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        match self.link.get(&format!("lock?name={}", encoded(name))).await? {
            Holders { held: true, holders: None } => Err(lacks_shares(name)),
            Holders { holders, .. } => Ok(holders.into_iter().flatten().map(Into::into).collect()),
        }
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        let answer: Waiters = self.link.get(&format!("waiters?name={}", encoded(name))).await?;
        Ok(answer.waiters.into_iter().map(Into::into).collect())
    }

    /// Names the holders that it has seen, so that a late request leaves the next ones alone, and is `Contended`.
    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        let seen = self.holders(name).await?;
        // A call that is repeated after its time limit goes on where it was.
        let is_due = |at, holder: &HolderInfo| at == 0 || when == Break::Now || !holder.broken;
        let due = seen.iter().enumerate().filter(|(at, holder)| is_due(*at, holder));
        let owners: Vec<_> = due.map(|(_, holder)| holder.owner.as_str()).collect();
        let (mut earliest, mut contended) = (None, None);
        for owners in owners.chunks(BROKEN_MAX) {
            match self.break_named(name, owners, when).await {
                Ok(broken) => earliest = earliest.or(broken),
                Err(error) if error.kind() == ErrorKind::Contended => contended = Some(error),
                Err(error) if error.kind() == ErrorKind::Unavailable && earliest.is_some() => {
                    let message = format!("only some of the holders of `{name}` were broken");
                    return Err(Error::new(ErrorKind::Indeterminate, message).with_source(error));
                }
                Err(error) => return Err(error),
            }
        }
        contended.filter(|_| earliest.is_none()).map_or(Ok(earliest), Err)
    }

    async fn break_holder(
        &self,
        name: &LockName,
        holder: &str,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        match self.break_named(name, &[holder], when).await {
            Err(error) if error.kind() == ErrorKind::Contended => Ok(None),
            broken => broken,
        }
    }

    async fn break_waiter(&self, name: &LockName, waiter: &str) -> Result<Option<WaiterInfo>> {
        let body = json!({"name": name.as_str(), "waiter": waiter});
        Ok(self.link.post_once::<Broken>("break", &body).await?.waiter.map(Into::into))
    }

    async fn prune(&self) -> Result<u64> {
        Ok(self.link.post_once::<Pruned>("prune", &json!({})).await?.pruned)
    }
}
