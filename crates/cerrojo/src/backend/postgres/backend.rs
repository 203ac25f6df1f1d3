//! PostgreSQL as a backend: acquiring and waiting, and opening the store. A call continues in `requests.rs`.

use std::{num::NonZeroU64, sync::Arc, time::Duration};

use super::{
    batch::{Answer, CurrentHolder, Granted, Held, Operation},
    client::{BUSY, FOR_SHARES, PgClient, Whose},
    config::{Builder, Config, conninfo},
    lease::PostgresLease,
};
use crate::{
    Activity, ErrorKind, LockName, OwnerId, Result, Share, Ttl,
    clock::{self, Instant},
    net::error::{At, StoreError},
    runtime::backoff::Backoff,
    spi::{
        Acquired, Backend, Lease, Refusal, Request, other_total,
        terms::{Terms, lost_unless, unconfirmed},
        waiters::{HandOver, Waiter},
    },
};

/// The least time for which an acquire retries while another transaction holds the row. Any other request holds it only briefly.
const BUSY_LIMIT: Duration = Duration::from_secs(1);

/// Locks in one PostgreSQL database. Clones share up to three connections.
#[derive(Clone, Debug)]
pub struct Postgres {
    pub(super) inner: Arc<PgClient>,
}

impl Backend for Postgres {
    type Lease = PostgresLease;

    fn kind(&self) -> &'static str {
        "postgres"
    }

    fn offers(&self, _share: Share) -> Result<()> {
        Ok(())
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<PostgresLease>> {
        if !request.share().is_exclusive() && !self.inner.workers.had_shares() {
            Box::pin(self.inner.need_shares(FOR_SHARES)).await?;
        }
        if request.is_waiting() {
            // Boxed, to keep the future small for requests that do not wait.
            return Box::pin(self.wait_in_queue(request)).await;
        }
        self.try_once(request).await
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.inner.release(Whose::by_id(name, owner), None).await
    }

    async fn release_version(
        &self,
        name: &LockName,
        owner: OwnerId,
        version: u64,
    ) -> Result<Option<u64>> {
        let seen = self.inner.workers.reports_ends().then_some(version.cast_signed());
        match self.inner.release_once(Whose::by_id(name, owner), seen).await? {
            Answer::Renewed(held) => Ok(Some(held.ends_us.unwrap_or_default().cast_unsigned())),
            answer => lost_unless(matches!(answer, Answer::Released), name).map(|()| None),
        }
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        // No lease ends at 0, so the first attempt only reads the real end.
        let unseen = self.inner.workers.reports_ends().then_some(0);
        self.inner.release(Whose::by_id(name, owner), unseen).await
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
        lost_unless(
            self.inner.set_activity(name, owner, activity).await.at(&self.inner.endpoint)?,
            name,
        )
    }

    async fn anew(&self) -> Result<Option<Self>> {
        Self::open(self.inner.workers.config().clone()).await.map(Some)
    }

    async fn close(&self) {
        self.inner.workers.drain().await;
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<PostgresLease> {
        let (granted, sent) =
            self.inner.renew(Whose::by_id(name, owner), ttl, self.inner.call_limit).await?;
        self.lease(Terms::new(name, owner, ttl, sent), granted)
    }
}

impl Postgres {
    /// Asks for the lock, and waits in the store's queue until it is granted or the request ends. The first attempt gets a free
    /// lock.
    ///
    /// A busy row or a late call is retried after 5 to 100 ms, until the deadline and for at least [`BUSY_LIMIT`].
    async fn wait_in_queue(&self, request: &Request) -> Result<Acquired<PostgresLease>> {
        let PgClient { waiters, listener, .. } = &*self.inner;
        let mut waiter = None;
        let (mut backoff, mut busy_since) = (Backoff::default(), None);
        loop {
            let channel = listener.channel();
            let answer = self.attempt(request, Some(channel.clone())).await?;
            let (asked, held) = match answer {
                // In the first answer, `is_removed` is about an earlier wait of this owner.
                (_, Answer::Held(Held { is_removed: true, .. })) if waiter.is_some() => {
                    return Ok(self.removed(request).await);
                }
                _ if waiter.as_ref().is_some_and(Waiter::is_removed) => {
                    return Ok(self.removed(request).await);
                }
                (asked, Answer::Granted(granted)) => return self.granted(request, granted, asked),
                (asked, Answer::Held(held)) => (asked, held),
                (asked, _) => {
                    let end = *busy_since.get_or_insert(asked) + BUSY_LIMIT;
                    let _ = clock::within(backoff.next(BUSY), request.cancelled()).await;
                    if request.is_cancelled() || !request.is_waiting() && Instant::now() >= end {
                        return self.busy_to_the_end(request).await;
                    }
                    continue;
                }
            };
            (backoff, busy_since) = (Backoff::default(), None);
            let waiter = waiter.get_or_insert_with(|| {
                waiters.register(request.owner().to_hex().into_bytes(), asked)
            });
            // Not earlier: a short job that finds its lock free would leave its channel on a pooler's session.
            listener.start();
            // If the channel has changed, notifications may have been missed.
            let may_have_missed = channel != listener.channel();
            waiter.ask_again_in(match may_have_missed {
                true => Duration::ZERO,
                false => listener.ask_again_in(held.ask_again_in()),
            });
            match waiter.next(request, asked).await {
                Some(Some(hand_over)) => match self.handed_over(request, hand_over).await? {
                    Some(lease) => return Ok(Acquired::Granted(lease)),
                    None => waiter.reset(),
                },
                Some(None) if waiter.is_removed() => return Ok(self.removed(request).await),
                Some(None) => waiter.reset(),
                None if request.keeps_place() => return Ok(refused(request, &held)),
                None => {
                    // The lock may have changed hands since the last attempt. Without an answer, it may even be free.
                    return match self.leave(request).await {
                        Ok(CurrentHolder::Holder(holder)) => Ok(refused(request, &holder)),
                        Ok(CurrentHolder::Nobody) => Ok(Acquired::Refused(Refusal::default())),
                        Err(error) if !request.is_cancelled() => Err(error),
                        Ok(CurrentHolder::Unknown) | Err(_) => Ok(refused(request, &held)),
                    };
                }
            }
        }
    }

    /// Asks for the lock without waiting. A busy row or a late call is retried after 5 to 100 ms, for [`BUSY_LIMIT`].
    async fn try_once(&self, request: &Request) -> Result<Acquired<PostgresLease>> {
        let end = Instant::now() + BUSY_LIMIT;
        let mut backoff = Backoff::default();
        loop {
            match self.attempt(request, None).await? {
                (asked, Answer::Granted(granted)) => return self.granted(request, granted, asked),
                (_, Answer::Held(held)) => return Ok(refused(request, &held)),
                _ if Instant::now() >= end => {
                    return Err(self.inner.busy(request.name()).await.at(&self.inner.endpoint));
                }
                _ => clock::sleep(backoff.next(BUSY)).await,
            }
        }
    }

    /// Sends one acquire. Returns the answer, and an instant before the call was sent, from which a lease's validity counts.
    ///
    /// If the connection breaks, the call may still arrive until its time limit. The error carries that instant, so that a retry
    /// or a release comes after it.
    async fn attempt(
        &self,
        request: &Request,
        channel: Option<String>,
    ) -> Result<(Instant, Answer)> {
        let asked = Instant::now();
        let (ttl, identity) = (request.ttl(), Arc::clone(request.identity()));
        let successors = request.successors();
        let operation = Operation::Acquire { ttl, identity, channel, asked, successors };
        let whose = Whose::of(request);
        let answer = self.ask(whose, operation).await;
        let answer = match answer.map_err(|it| it.with_deadline(asked + self.inner.call_limit))? {
            Answer::OtherTotal(total) => return Err(other_total(whose.name, whose.share, total)),
            // This owner already holds a share, so renew that share.
            Answer::Held(Held { is_own: true, share, .. }) => {
                self.ask(Whose { share, ..whose }, Operation::Renew { ttl }).await?
            }
            answer => answer,
        };
        Ok((asked, answer))
    }

    /// Puts a call into the workers' queue, and waits for its answer.
    async fn ask(&self, whose: Whose<'_>, operation: Operation) -> Result<Answer> {
        let PgClient { workers, call_limit, endpoint, .. } = &*self.inner;
        workers.requests().ask(whose.call(operation), *call_limit).await.at(endpoint)
    }

    fn granted(
        &self,
        request: &Request,
        granted: Granted,
        asked: Instant,
    ) -> Result<Acquired<PostgresLease>> {
        self.lease(Terms::granted(request, asked), granted).map(Acquired::Granted)
    }

    fn lease(&self, terms: Terms, granted: Granted) -> Result<PostgresLease> {
        Ok(PostgresLease::new(Arc::clone(&self.inner), self.inner.store()?, terms, granted))
    }

    /// The lease of a hand-over, with its whole TTL. One that has less may not be durable until it is renewed: see `lock_grant_next`.
    ///
    /// `None`: the waiter asks the store. It does so if the notification is incomplete or the lease is gone. It also does so if it has
    /// successors, because its acquire then renews the lease and reserves their tokens.
    async fn handed_over(
        &self,
        request: &Request,
        hand_over: HandOver,
    ) -> Result<Option<PostgresLease>> {
        let (Some(number), 0) = (hand_over.number.and_then(NonZeroU64::new), request.successors())
        else {
            return Ok(None);
        };
        let length_us = i64::try_from(hand_over.ttl.as_micros()).unwrap_or(i64::MAX);
        let ends_us = self.inner.workers.reports_ends().then_some(-length_us);
        let granted = Granted { number, ends_us, share: request.share(), reserved: 0 };
        let mut lease = self.lease(hand_over.terms(request), granted)?;
        if !lease.is_provisional() {
            return Ok(Some(lease));
        }
        // Boxed, to keep the future of each waiter small.
        match Box::pin(lease.renew()).await {
            Err(error) if error.kind() == ErrorKind::Lost => Ok(None),
            // Even if the renewal was not sent, the store has granted the lock.
            Err(error) if error.kind() != ErrorKind::Corrupt => {
                Err(unconfirmed(request.name(), ErrorKind::Indeterminate, error))
            }
            renewed => renewed.map(|()| Some(lease)),
        }
    }

    /// A request that was under way may have queued the waiter again, or may have been granted.
    async fn removed(&self, request: &Request) -> Acquired<PostgresLease> {
        drop(Box::pin(self.leave(request)).await);
        Acquired::Refused(Refusal::removed())
    }

    /// Waiting is over, and another transaction still holds the row.
    async fn busy_to_the_end(&self, request: &Request) -> Result<Acquired<PostgresLease>> {
        if !request.keeps_place() {
            drop(self.leave(request).await);
        }
        if request.is_cancelled() {
            return Ok(Acquired::Refused(Refusal::default()));
        }
        Err(self.inner.busy(request.name()).await.at(&self.inner.endpoint))
    }

    /// Leaves the queue and returns the holder. If that fails, the entry or a provisional grant expires by itself.
    async fn leave(&self, request: &Request) -> Result<CurrentHolder> {
        let whose = Whose::of(request);
        let left = match request.is_owner_shared() {
            false => self.inner.release_whole(whose, None).await,
            // No lease ends at 0, so none is released.
            true if self.inner.workers.reports_ends() => {
                self.inner.release_once(whose, Some(0)).await
            }
            true => return Ok(CurrentHolder::Unknown),
        };
        let left = left.inspect_err(|error| {
            tell!(debug, lock = request.name().as_str(), %error, "could not leave the queue");
        });
        Ok(match left? {
            Answer::Gone(present) => present,
            Answer::Renewed(held) => CurrentHolder::Holder(held),
            // The lock was ours for a moment, and has been passed on.
            _ => CurrentHolder::Nobody,
        })
    }
}

fn refused(request: &Request, held: &Held) -> Acquired<PostgresLease> {
    Acquired::Refused(Refusal::by(Some(held.info(request.name().clone()))))
}

impl Postgres {
    /// Connects to the store that a URL names.
    ///
    /// The URL is `postgres://[user[:password]@][host[:port]][/database][?option=value&...]`, or keywords and values (`host=db
    /// user=app dbname=app`), as libpq reads them. With several hosts, the one that accepts writes is used.
    ///
    /// * The store's own options are those of [`Builder`]: `schema`, `table`, `listen` (`yes`, `no` or `host:port`),
    ///   `call_limit_ms`.
    /// * These have libpq's meaning: `sslmode`, `sslrootcert`, `sslcert`, `sslkey`, `service`, `servicefile`, `passfile`. A host
    ///   that has no line in the passfile gets the first host's password.
    /// * These go to the driver: `host`, `hostaddr`, `port`, `user`, `password`, `dbname`, `options`, `application_name`,
    ///   `target_session_attrs`, `channel_binding`, `load_balance_hosts`, `sslnegotiation` (`direct` needs PostgreSQL 17).
    /// * These are ignored: `client_encoding`, `fallback_application_name`, `gssencmode` (except `require`), `gssdelegation`,
    ///   `gsslib`, `keepalives_count`, `krbsrvname`, `min_protocol_version`, `max_protocol_version`, `sslcompression`,
    ///   `ssl_min_protocol_version` (up to TLSv1.2).
    /// * Options that the driver does not know, such as `sslcrl` and `require_auth`, are refused.
    ///
    /// The tables must exist: [`Builder::init`] creates them.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for a permanent error: a wrong URL, a server that denies
    /// access, a database without the tables or with newer ones.
    /// [`ErrorKind::Unavailable`](crate::ErrorKind::Unavailable) when it cannot be reached now, has no connection left,
    /// or is a standby, as during a failover.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::builder(url).connect().await
    }

    /// For settings beyond the URL, and to make the tables.
    #[must_use]
    pub fn builder(url: &str) -> Builder {
        Builder::new(conninfo::parse(url))
    }

    async fn open(config: Config) -> Result<Self> {
        let inner = PgClient::new(config);
        inner.workers.connect().await.at(&inner.endpoint)?;
        Ok(Self { inner: Arc::new(inner) })
    }
}

impl Builder {
    /// Connects, and checks that the database has a lock store and grants access.
    ///
    /// # Errors
    ///
    /// As [`Postgres::connect`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(self) -> Result<Postgres> {
        Postgres::open(self.into_config()?).await
    }
}
