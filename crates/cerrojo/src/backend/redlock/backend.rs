//! A majority of independent Redis servers as a backend.

use std::{sync::Arc, time::Duration};

use super::{
    ballot::Late,
    client::{QueueAction, RedlockClient, RedlockLease, Release},
    config::{self, Builder, Settings, check, parse},
    node::{Version, VersionMatch},
    round::{Failed, QueueEntry, next_owner},
    summary::{Status, Summary},
};
use crate::{
    Activity, Error, ErrorKind, HolderInfo, LockName, OwnerId, Result, Share, Ttl,
    backend::redis::{config::Config, error::RedisError, format},
    clock::{self, Instant},
    net::error::StoreError,
    spi::{Acquired, Backend, Inspect, Lease, Refusal, Request, not_held, terms::Terms},
};

/// A free lock goes to the first that asks. In this time the waiter that a release has called can win a round.
const STAND_BACK: Duration = Duration::from_millis(100);

/// Locks on a majority of independent Redis servers. Clones share one connection for each.
#[derive(Clone, Debug)]
pub struct Redlock {
    pub(super) inner: Arc<RedlockClient>,
}

impl Redlock {
    /// Connects to the nodes that a URL names: `redlock://[user:password@]host:port,host:port,...[/database]`, with TLS
    /// `redlocks://`.
    ///
    /// Options after a question mark: `ttl_max_ms`, `restart_grace_ms`, `clock_deviation_ms`, `operation_time_ms`,
    /// `node_limit_ms`, as in [`Redlock::builder`]; `nodes`, more nodes as URLs of any kind with spaces between them;
    /// and those of a [single server](crate::backend::redis::Redis::connect) for each node: `prefix`, `format`,
    /// `call_limit_ms`, `ca`, `cert`, `key`. Percent-encode the characters that are reserved in URLs.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a permanent error: a wrong URL, no nodes, a node that is a replica, part of a
    /// cluster, or the same server as another. [`ErrorKind::Unavailable`] when no majority can be reached; a minority
    /// that is down is no error.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(url: &str) -> Result<Self> {
        Builder(parse(url).map_err(|why| invalid(&why))?).connect().await
    }

    /// For nodes by their URLs, each as [`Redis::connect`](crate::backend::redis::Redis::connect) takes them, and for settings.
    #[must_use]
    pub fn builder(nodes: impl IntoIterator<Item = impl AsRef<str>>) -> Builder {
        Builder(config::Config::of_nodes(nodes))
    }

    async fn open(configs: Vec<Config>, settings: Settings) -> Result<Self> {
        let inner = RedlockClient::new(configs, settings, Arc::default());
        let inner = Arc::new(inner.map_err(RedisError::plain)?);
        inner.check_nodes().await?;
        Ok(Self { inner })
    }

    /// Runs rounds until the lock is granted or the request ends. A round that no client has won is repeated after a pause that
    /// doubles from one round trip to 250 ms, or to 1 s for slow rounds. That goes on until the deadline, and for one call's
    /// limit after it.
    async fn rounds(&self, request: &Request) -> Result<Acquired<RedlockLease>> {
        let inner = &self.inner;
        let mut owner = inner.owners.of_first_round(request);
        let mut waiting = QueueEntry::of(request, owner, inner.format);
        let mut splits_end = None;
        loop {
            let asked = Instant::now();
            let mut failed = match inner.round(request, owner, waiting.id.as_deref()).await {
                Ok(mut lease) if waiting.is_removed() && !request.is_owner_shared() => {
                    Box::pin(lease.release()).await.ok();
                    return Ok(Acquired::Refused(Refusal::removed()));
                }
                Ok(mut lease) => {
                    if request.is_owner_shared() {
                        // A new version, which no failed round of the other process withdraws.
                        Box::pin(lease.renew())
                            .await
                            .map_err(|error| unconfirmed(request, error))?;
                    }
                    return Ok(Acquired::Granted(lease));
                }
                Err(failed) => failed,
            };
            let again_in = waiting.again_in(&failed, inner.format);
            let is_split = failed.tally.is_split(inner.format.owner_len());
            let goes_on = Box::pin(self.is_due(request, &mut waiting, (asked, again_in))).await
                || is_split
                    && Box::pin(self.splits_go_on(request, again_in, &mut splits_end)).await;
            if waiting.is_removed() {
                Box::pin(self.leave(request, owner, &waiting, &failed.late)).await;
                return Ok(Acquired::Refused(Refusal::removed()));
            }
            if !goes_on {
                let leave = Box::pin(self.leave(request, owner, &waiting, &failed.late));
                let by_now = Box::pin(self.holder_by_now(request, &waiting));
                let ((), by_now) = tokio::join!(leave, by_now);
                failed.may_block |= !inner.owners.rounds_of(request.owner()).is_empty();
                // An error of the read must not hide that the outcome is unknown.
                let by_now = if failed.may_block { by_now.unwrap_or(None) } else { by_now? };
                return self.refused(request, *failed, by_now);
            }
            // A named owner must find its grant again. The renewal above protects it from the late release of an earlier round.
            if !request.is_owner_shared() {
                owner = next_owner(owner);
            }
        }
    }

    /// True when it is time for another round, false when there is to be none.
    async fn is_due(
        &self,
        request: &Request,
        waiting: &mut QueueEntry,
        (asked, again_in): (Instant, Option<Duration>),
    ) -> bool {
        let (Some(id), Some(again_in)) = (&waiting.id, again_in) else {
            return false;
        };
        let waiter =
            waiting.waiter.get_or_insert_with(|| self.inner.waiters.register(id.clone(), asked));
        waiter.ask_again_in(again_in);
        let due = waiter.next(request, asked).await.is_some();
        waiter.reset();
        due
    }

    /// A split vote is no refusal: if all gave up, nobody would get the lock. So even a request that no longer waits goes on for
    /// one call's limit. True when it is time for another round.
    async fn splits_go_on(
        &self,
        request: &Request,
        again_in: Option<Duration>,
        end: &mut Option<Instant>,
    ) -> bool {
        let end = *end.get_or_insert_with(|| Instant::now() + self.inner.call_limit);
        let Some(pause) = again_in.filter(|pause| *pause < end.remaining()) else { return false };
        tokio::select! {
            biased;
            () = request.cancelled() => false,
            () = clock::sleep(pause) => true,
        }
    }

    /// If this fails, the entries expire by themselves.
    async fn leave(&self, request: &Request, owner: OwnerId, waiting: &QueueEntry, late: &Late) {
        let Some(id) = waiting.id.as_ref().filter(|_| !request.keeps_place()) else {
            return;
        };
        // The round's votes are withdrawn already. A lease of a shared owner is another process's.
        let owner = if request.is_owner_shared() { next_owner(owner) } else { owner };
        let (name, ttl, then) = (request.name(), request.ttl(), QueueAction::Leave(Some(id)));
        let release = Release { which: VersionMatch::Any, name, owner, ttl, then, late };
        if let Err(error) = self.inner.release(release).await {
            tell!(debug, lock = request.name().as_str(), %error, "could not leave the queues");
        }
    }

    /// The holder at the end of a failed wait, which may have changed since the last round. `None`: not asked.
    async fn holder_by_now(
        &self,
        request: &Request,
        waiting: &QueueEntry,
    ) -> Result<Option<Option<HolderInfo>>> {
        if waiting.waiter.is_none() || request.is_cancelled() {
            return Ok(None);
        }
        Inspect::holder(self, request.name()).await.map(Some)
    }

    fn refused(
        &self,
        request: &Request,
        Failed { tally, may_block, is_own_holder, .. }: Failed,
        by_now: Option<Option<HolderInfo>>,
    ) -> Result<Acquired<RedlockLease>> {
        let format = self.inner.format;
        let holder = by_now.unwrap_or_else(|| {
            let held = tally.holder(format.owner_len()).filter(|seen| !seen.value.is_empty());
            held.and_then(|seen| format::holder(format, request.name(), seen))
        });
        let is_split = holder.is_none() && tally.is_split(format.owner_len());
        let summary = tally.summary();
        if is_own_holder {
            let why = "the votes of an earlier attempt are in the way; ";
            return Err(not_acquired(ErrorKind::Indeterminate, request.name(), why, summary));
        }
        let kind = if may_block { ErrorKind::Indeterminate } else { ErrorKind::Unavailable };
        if is_split && !request.is_cancelled() {
            return Err(not_acquired(kind, request.name(), "no client has a majority; ", summary));
        }
        if summary.status == Status::Conflicted {
            return Ok(Acquired::Refused(Refusal::by(holder).because(summary)));
        }
        Err(not_acquired(kind, request.name(), "", summary))
    }
}

fn unconfirmed(request: &Request, error: Error) -> Error {
    let message = format!("redlock: the grant of `{}` was not confirmed", request.name());
    Error::new(ErrorKind::Indeterminate, message).with_source(error)
}

fn not_acquired(kind: ErrorKind, name: &LockName, why: &str, summary: Summary) -> Error {
    let message = format!("redlock: `{name}` could not be acquired: {why}{summary}");
    Error::new(kind, message).with_source(summary)
}

impl Builder {
    /// Connects to all nodes, and checks that each is suitable for Redlock.
    ///
    /// # Errors
    ///
    /// As [`Redlock::connect`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(self) -> Result<Redlock> {
        let nodes = self.0.nodes.and_then(check).map_err(|why| invalid(&why))?;
        Redlock::open(nodes, self.0.settings).await
    }
}

fn invalid(why: &str) -> Error {
    Error::new(ErrorKind::Invalid, format!("redlock: {why}"))
}

impl Backend for Redlock {
    type Lease = RedlockLease;

    fn kind(&self) -> &'static str {
        "redlock"
    }

    fn offers(&self, share: Share) -> Result<()> {
        if !matches!(share, Share::Permits(_)) {
            return Ok(());
        }
        let message = "redlock has no permits, because majorities cannot count: with 2 permits, three clients \
                       can each find room on two of three nodes. Use one Redis, or a fenced store";
        Err(Error::new(ErrorKind::Invalid, message))
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<RedlockLease>> {
        self.offers(request.share())?;
        self.inner.check(request.ttl())?;
        let acquired = self.rounds(request).await?;
        // The keeper cleans up only after an error. After one, it would also put a removed waiter back in the queue.
        if let Acquired::Refused(Refusal { is_removed, .. }) = acquired {
            let rounds = self.inner.owners.rounds_of(request.owner());
            let released = Box::pin(self.inner.release_rounds(request.name(), rounds)).await;
            match released {
                Err(error) if is_removed => {
                    tell!(debug, lock = request.name().as_str(), %error, "votes may remain");
                }
                released => released?,
            }
        }
        Ok(acquired)
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.inner.give_back(name, owner).await
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<RedlockLease> {
        self.inner.check(ttl)?;
        let (terms, identity) = (Terms::new(name, owner, ttl, Instant::now()), Arc::default());
        let renewed = self.inner.renew(&terms, &identity).await?;
        let (version, share) = renewed.ok_or_else(|| not_held(name))?;
        Ok(RedlockLease {
            version,
            store: Arc::clone(&self.inner),
            terms: Terms { share, ..terms },
            identity,
            queue_id: None,
            late: Late::default(),
        })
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

    fn stand_back(&self, _: Ttl) -> Duration {
        STAND_BACK
    }

    async fn anew(&self) -> Result<Option<Self>> {
        let (configs, settings) = (self.inner.configs.clone(), self.inner.settings.clone());
        let inner = RedlockClient::new(configs, settings, Arc::clone(&self.inner.owners));
        Ok(Some(Self { inner: Arc::new(inner.map_err(RedisError::plain)?) }))
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.inner.owners.note_spent(owner);
        self.inner.release_by_owner(name, owner, VersionMatch::Latest(Version::first())).await
    }
}
