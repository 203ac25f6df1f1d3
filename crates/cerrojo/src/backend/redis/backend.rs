//! Redis as a backend.

use std::sync::Arc;

use super::{
    answer::{self, Answer, Stamp},
    client::RedisClient,
    config::Config,
    error::RedisError,
    format::{self, Keys},
    lease::RedisLease,
    timing::millis,
};
use crate::{
    Activity, LockName, OwnerId, Result, Share, Ttl,
    clock::Instant,
    net::error::{At, StoreError},
    spi::{
        Acquired, Backend, Refusal, Request, other_total,
        terms::{Terms, lost_unless},
        waiters::HandOver,
    },
};

/// Locks on one logical Redis server. Clones share one connection.
#[derive(Clone, Debug)]
pub struct Redis {
    pub(super) inner: Arc<RedisClient>,
}

impl Redis {
    pub(super) async fn open(config: Config) -> Result<Self> {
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
        let answer = self.inner.release_once(&self.inner.keys(name)?, owner, version).await;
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
