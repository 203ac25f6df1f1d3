//! The locks of a `cerrojo serve`, for a machine that has no credentials for the store itself.
//!
//! The locks are fenced if the server's store is. The requests are those of `docs/server/protocol.md`, and they share
//! one HTTP/2 connection. `docs/backends/http.md` has the URL, the promises and the limits.
//!
//! ```no_run
//! # async fn example() -> cerrojo::Result<()> {
//! let locks = cerrojo::FencedLocker::connect("https://locks.example:7420?token_file=/etc/app/bearer").await?;
//! locks.with("nightly-report", async |guard| println!("token {}", guard.token())).await?;
//! # Ok(())
//! # }
//! ```

mod channel;
mod config;
mod error;
mod jobs;
mod lease;
mod link;
mod waiting;
mod wire;

use std::{marker::PhantomData, sync::Arc, time::Duration};

use serde_json::json;

pub use self::lease::HttpLease;
use self::{
    error::{HttpError, lacks_shares},
    link::Link,
    wire::{Broken, Holders, Lock, Locks, Pruned, Waiters, encoded},
};
use crate::{
    Activity, Error, ErrorKind, FencingToken, HolderInfo, JobInfo, LockName, NoToken, OwnerId,
    Result, Share, Token, Ttl, WaiterInfo,
    net::error::StoreError,
    spi::{Acquired, Backend, Break, Inspect, JobChange, JobChanged, Request},
};

/// A store may round a short TTL up to this: it is the default minimum of ZooKeeper.
const ROUNDED_UP_SECS_MAX: u64 = 4;
/// The most locks that the server lists at once.
const PAGE: usize = 1_000;
/// The most holders that one request breaks. The server needs a call to its store for each.
const BROKEN_MAX: usize = 100;

/// The locks of a `cerrojo serve`. `T` says whether they must be fenced. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Http<T: Token> {
    link: Arc<Link>,
    /// What the server has said of its store.
    stand_back: Duration,
    token: PhantomData<T>,
}

impl Http<FencingToken> {
    /// Connects to the servers that the URL names, as in `https://host:port,host:port`.
    ///
    /// `http[s]://[:BEARER@]host[:port][,...][/path][?options]`. The options are `token_file`, `call_limit_ms`, and with TLS files
    /// in PEM form: `ca`, `cert` and `key`. docs/backends/http.md explains them.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a wrong URL, when the server denies access, and when its store is approximate;
    /// [`ErrorKind::Unavailable`] when no server answers.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(url: &str) -> Result<Self> {
        let message = "the lock server's store is approximate, and has no fencing tokens";
        Self::connect_any(url).await?.map_err(|_| Error::new(ErrorKind::Invalid, message))
    }

    /// With tokens if the server's store has them, otherwise without.
    pub(crate) async fn connect_any(url: &str) -> Result<Result<Self, Http<NoToken>>> {
        let config = config::parse(url).map_err(|why| HttpError::Config(why).plain())?;
        let (link, info) = Link::open(config).await?;
        let stand_back = Duration::from_millis(info.stand_back_ms);
        Ok(if info.fenced {
            Ok(Self::new(link, stand_back))
        } else {
            Err(Http::new(link, stand_back))
        })
    }
}

impl Http<NoToken> {
    /// As [`Http::connect`], also for errors and cancel safety, but the server may have any store.
    pub async fn connect_approximate(url: &str) -> Result<Self> {
        let any = Http::connect_any(url).await?;
        Ok(any.map_or_else(
            |approximate| approximate,
            |fenced| Self::new(fenced.link, fenced.stand_back),
        ))
    }
}

impl<T: Token> Http<T> {
    fn new(link: impl Into<Arc<Link>>, stand_back: Duration) -> Self {
        Self { link: link.into(), stand_back, token: PhantomData }
    }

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

impl<T: Token> Backend for Http<T> {
    type Lease = HttpLease<T>;

    fn kind(&self) -> &'static str {
        "http"
    }

    /// Only the server knows its store. It refuses a request for what the store lacks.
    fn offers(&self, _: Share) -> Result<()> {
        Ok(())
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<HttpLease<T>>> {
        waiting::acquire(&self.link, request).await
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        lease::give_back(&self.link, name, owner).await
    }

    async fn release_version(
        &self,
        name: &LockName,
        owner: OwnerId,
        version: u64,
    ) -> Result<Option<u64>> {
        lease::release_once(&self.link, (name, owner), Some(version)).await
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        // No lease has version 0, so the first request only reads the real one.
        lease::release(&self.link, (name, owner), &mut Some(0)).await
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<HttpLease<T>> {
        let limit = self.link.config.call_limit;
        let renewed = HttpLease::renewed(&self.link, (name, owner), ttl, limit).await?;
        // A reader's lease must not pass for an exclusive one.
        if !renewed.has_share() {
            return Err(lacks_shares(name));
        }
        Ok(renewed.at_most(Ttl::secs(ROUNDED_UP_SECS_MAX)?))
    }

    async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        lease::downgrade(&self.link, name, owner).await
    }

    async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        lease::set_activity(&self.link, name, owner, activity).await
    }

    fn stand_back(&self, _: Ttl) -> Duration {
        self.stand_back
    }

    async fn anew(&self) -> Result<Option<Self>> {
        Ok(Some(Self::new(self.link.anew(), self.stand_back)))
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

    async fn job(&self, name: &LockName) -> Result<JobInfo> {
        jobs::read(&self.link, name).await
    }

    async fn job_names(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<LockName>> {
        jobs::names(&self.link, after, limit).await
    }

    async fn change_job(&self, name: &LockName, change: &JobChange) -> Result<Option<JobChanged>> {
        jobs::change(&self.link, name, change).await.map(Some)
    }
}
