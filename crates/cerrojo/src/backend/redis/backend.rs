//! Redis as a backend: opening the store, acquiring and waiting, its leases, and listing and breaking locks.

use std::sync::Arc;

use super::{
    answer::{self, Answer, Released, Stamp},
    client::RedisClient,
    config::{Builder, Config, check},
    error::{CallError, RedisError},
    format::{self, Keys, LockState},
    inspect::{self, Breaking},
    script,
    timing::millis,
};
use crate::{
    Activity, HolderInfo, JobInfo, LockName, NoToken, OwnerId, Result, Share, Ttl, WaiterInfo,
    clock::Instant,
    net::error::{At, StoreError},
    spi::{
        Acquired, Backend, Break, Inspect, JobChange, JobChanged, Lease, Refusal, Request,
        other_total,
        terms::{Terms, lost_unless, methods_from_terms},
        waiters::HandOver,
    },
};

/// Locks on one logical Redis server. Clones share one connection.
#[derive(Clone, Debug)]
pub struct Redis {
    inner: Arc<RedisClient>,
}

impl Redis {
    /// Connects to the server that a URL names.
    ///
    /// * `redis://[user:password@]host[:port][/database]`, `rediss://...` with TLS;
    /// * `redis+unix:///path/to/socket`;
    /// * `redis+sentinel://[user:password@]host:port,host:port/MASTER[/database]`;
    /// * `redis+cluster://[user:password@]host:port,host:port`;
    ///
    /// each with options after a question mark, which [`Redis::builder`] has too: `prefix`, `format`, `overtake=yes`,
    /// `replicas`, `call_limit_ms`; with TLS `ca`, `cert`, `key`; for Sentinel `sentinel_user`, `sentinel_password`.
    /// Percent-encode the characters that are reserved in URLs.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for a permanent error: a wrong URL, a server that denies
    /// access, is not Redis, or is a replica. [`ErrorKind::Unavailable`](crate::ErrorKind::Unavailable) when it cannot
    /// be reached now.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::builder(url).connect().await
    }

    /// For settings beyond the URL.
    #[must_use]
    pub fn builder(url: &str) -> Builder {
        Builder::new(url)
    }

    async fn open(config: Config) -> Result<Self> {
        let inner = RedisClient::new(config).map_err(RedisError::plain)?;
        inner.link.connection().await.map_err(|error| error.at_first(&inner.endpoint))?;
        inner.check_it_has_all_slots().await.map_err(|error| error.at_first(&inner.endpoint))?;
        Ok(Self { inner: Arc::new(inner) })
    }

    async fn attempt(
        &self,
        keys: &Keys,
        request: &Request,
        (asked, waits): (Instant, bool),
    ) -> Result<Result<RedisLease, answer::Denial>> {
        Ok(match self.inner.ask(keys, request, (asked, waits)).await? {
            Answer::Refused(refusal) => Err(refusal),
            Answer::Granted(stamp) => {
                let stamp = stamp.with_ttl(millis(request.ttl().get()));
                Ok(self.lease(Terms::granted(request, asked), stamp))
            }
            Answer::Found(stamp, share) => {
                Ok(self.lease(Terms { share, ..Terms::granted(request, asked) }, stamp))
            }
            Answer::OtherTotal(total) => {
                return Err(other_total(request.name(), request.share(), total));
            }
        })
    }

    fn lease(&self, terms: Terms, stamp: Stamp) -> RedisLease {
        RedisLease { store: Arc::clone(&self.inner), terms, stamp }
    }

    /// Waits in the store's queue until the lock is granted or the request ends.
    async fn wait_in_queue(
        &self,
        keys: &Keys,
        request: &Request,
        (mut asked, mut refusal): (Instant, answer::Denial),
    ) -> Result<Acquired<RedisLease>> {
        let mut waiter =
            self.inner.waiters.register(self.inner.config.format.owner(request.owner()), asked);
        loop {
            waiter.ask_again_in(refusal.ask_again_in);
            match waiter.next(request, asked).await {
                // With `replicas`, the waiter asks again so that they acknowledge the grant.
                Some(Some(hand_over)) if self.inner.replicas.is_none() => {
                    let lease = self.lease(hand_over.terms(request), stamp_of(hand_over));
                    return Ok(Acquired::Granted(lease));
                }
                Some(_) => waiter.reset(),
                None if request.keeps_place() => return Ok(self.refused(request, &refusal)),
                None => return self.give_up(keys, request, &refusal).await,
            }
            if waiter.is_removed() {
                break;
            }
            asked = Instant::now();
            refusal = match self.attempt(keys, request, (asked, true)).await? {
                Ok(_) if waiter.is_removed() => break,
                Ok(lease) => return Ok(Acquired::Granted(lease)),
                Err(refusal) => refusal,
            };
        }
        self.leave(keys, request).await;
        Ok(Acquired::Refused(Refusal::removed()))
    }

    /// Leaves the queue. Reads the holder in the same round trip, since it may have changed. Without an answer, the lock may be free.
    async fn give_up(
        &self,
        keys: &Keys,
        request: &Request,
        refusal: &answer::Denial,
    ) -> Result<Acquired<RedisLease>> {
        if request.is_cancelled() {
            self.leave(keys, request).await;
            return Ok(self.refused(request, refusal));
        }
        let ((), holder) =
            tokio::join!(self.leave(keys, request), self.inner.holder(request.name()));
        Ok(Acquired::Refused(Refusal::by(holder?)))
    }

    /// If this fails, the entry or a provisional grant expires by itself.
    async fn leave(&self, keys: &Keys, request: &Request) {
        let left = match request.is_owner_shared() {
            false => self.inner.take_back(keys, request.owner()).await,
            true => self.inner.leave_queue(keys, request.owner()).await,
        };
        if let Err(error) = left {
            tell!(debug, lock = request.name().as_str(), %error, "could not leave the queue");
        }
    }

    fn refused(&self, request: &Request, refusal: &answer::Denial) -> Acquired<RedisLease> {
        let seen = refusal.seen.as_ref();
        let format = self.inner.config.format;
        let holder = seen.and_then(|seen| format::holder(format, request.name(), seen));
        Acquired::Refused(Refusal::by(holder))
    }
}

impl Builder {
    /// Connects, and checks that the server is Redis and grants access.
    ///
    /// # Errors
    ///
    /// As [`Redis::connect`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(self) -> Result<Redis> {
        let invalid = |why| RedisError::from(CallError::Config(why)).plain();
        Redis::open(self.0.and_then(check).map_err(invalid)?).await
    }
}

impl Backend for Redis {
    type Lease = RedisLease;

    fn kind(&self) -> &'static str {
        "redis"
    }

    fn offers(&self, _share: Share) -> Result<()> {
        Ok(())
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<RedisLease>> {
        let keys = self.inner.keys(request.name())?;
        let (asked, waits) = (Instant::now(), request.is_waiting());
        match self.attempt(&keys, request, (asked, waits)).await? {
            Ok(lease) => Ok(Acquired::Granted(lease)),
            // Boxed, to keep the future small for requests that do not wait.
            Err(refusal) if waits => {
                Box::pin(self.wait_in_queue(&keys, request, (asked, refusal))).await
            }
            Err(refusal) => Ok(self.refused(request, &refusal)),
        }
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        lost_unless(self.inner.take_back(&self.inner.keys(name)?, owner).await?, name)
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<RedisLease> {
        let terms = Terms::new(name, owner, ttl, Instant::now());
        let (ends, share) = self.inner.renew_by_id(&terms).await?;
        Ok(self.lease(Terms { share, ..terms }, Stamp { ends, since: 0 }))
    }

    async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.inner.downgrade(name, owner).await
    }

    async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        self.inner.set_activity(name, owner, activity).await
    }

    async fn anew(&self) -> Result<Option<Self>> {
        Self::open(self.inner.config.clone()).await.map(Some)
    }

    async fn release_version(
        &self,
        name: &LockName,
        owner: OwnerId,
        version: u64,
    ) -> Result<Option<u64>> {
        let answer = self.inner.release_once(&self.inner.keys(name)?, owner, Some(version)).await;
        match answer.at(&self.inner.endpoint)? {
            answer::Released::Ends(ends) => Ok(Some(ends)),
            answer => lost_unless(answer == answer::Released::Done, name).map(|()| None),
        }
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.inner.release(name, owner, &mut 0).await
    }
}

/// A hand-over says when it ends, unless a client of an earlier version has made it.
fn stamp_of(hand_over: HandOver) -> Stamp {
    let ends = hand_over.number.unwrap_or(0);
    Stamp { ends, since: ends.saturating_sub(millis(hand_over.ttl)) }
}

/// Two reads of the same end differ by less. It is half of `RISE` in value.lua.
const SAME_END_MS: u64 = 5;

/// A lease of a [`Redis`] store.
#[derive(Debug)]
pub struct RedisLease {
    store: Arc<RedisClient>,
    terms: Terms,
    /// From the server's last answer. Another end means that another process has renewed the lease.
    stamp: Stamp,
}

impl Lease for RedisLease {
    type Token = NoToken;

    methods_from_terms!();

    fn grant(&self) {}

    fn version(&self) -> Option<u64> {
        Some(self.stamp.ends).filter(|ends| *ends > 0)
    }

    async fn renew(&mut self) -> Result<()> {
        let (counted_from, limit) = (Instant::now(), self.store.renewal_limit(self.terms.ttl));
        (self.stamp.ends, self.terms.share) =
            self.store.renew(&self.terms, self.stamp.since, limit).await?;
        self.terms.renewed(counted_from);
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        self.store.release(&self.terms.name, self.terms.owner, &mut self.stamp.ends).await
    }

    async fn is_unchanged(&mut self) -> Result<bool> {
        let keys = self.store.keys(&self.terms.name)?;
        // No lease ends at 0, so this only reads the real end.
        let answer = self.store.release_once(&keys, self.terms.owner, Some(0)).await;
        Ok(match answer.at(&self.store.endpoint)? {
            Released::Ends(ends) => ends.abs_diff(self.stamp.ends) < SAME_END_MS,
            Released::Done | Released::NotHeld => false,
        })
    }

    async fn release_private(&mut self) -> Result<()> {
        self.release_once(None).await
    }

    async fn abandon(&mut self) -> Result<()> {
        self.release_once(Some(self.stamp.ends)).await
    }
}

impl RedisLease {
    async fn release_once(&self, ends: Option<u64>) -> Result<()> {
        let Terms { ref name, owner, .. } = self.terms;
        let answer = self.store.release_once(&self.store.keys(name)?, owner, ends).await;
        lost_unless(answer.at(&self.store.endpoint)? == Released::Done, name)
    }
}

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
        let keys = inspect::keys(link, &pattern).await.at(endpoint)?;
        let names = keys.iter().filter_map(|key| format::name_of(*format, space, key)).collect();
        inspect::holders(self, names, after, limit).await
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

    async fn job(&self, name: &LockName) -> Result<JobInfo> {
        self.inner.job(name).await
    }

    async fn job_names(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<LockName>> {
        self.inner.job_names(after, limit).await
    }

    async fn change_job(&self, name: &LockName, change: &JobChange) -> Result<Option<JobChanged>> {
        self.inner.change_job(name, change).await
    }
}
