//! PostgreSQL as a backend.

use std::{num::NonZeroU64, sync::Arc, time::Duration};

use tokio_postgres::config::Host;

use super::{
    answer::{Answer, Granted, Held, Present},
    batch::{Ask, What},
    config::{Builder, Config},
    error::PgError,
    lease::PostgresLease,
    listen::Ears,
    worker::Workers,
};
use crate::{
    FencedGrant, HolderInfo, LockName, OwnerId, Result, StoreId, Ttl,
    clock::{self, Instant},
    kit::{
        error::{At, StoreError},
        lease::{Terms, lost_unless},
        line::{Waiters, Yours},
        sql::Names,
    },
    runtime::backoff::{Backoff, Pauses},
    spi::{Acquired, Backend, Break, Inspect, Refusal, Request, not_held},
};

/// The shortest time limit of a renewal, so that a slow server is not burdened with reconnects.
const RENEWAL_LIMIT_MIN: Duration = Duration::from_millis(250);
/// How long a request that does not wait retries while another transaction holds the row.
const BUSY_PATIENCE: Duration = Duration::from_secs(1);
/// The pause between requests while another transaction holds the row.
pub(super) const BUSY: Pauses = Pauses::millis(5, 100);

/// Locks in one PostgreSQL database. Clones share three connections.
#[derive(Clone, Debug)]
pub struct Postgres {
    pub(super) inner: Arc<Inner>,
}

/// The state that all leases and waiters of a store share.
#[derive(Debug)]
pub(super) struct Inner {
    /// The server and the table as messages name them.
    pub(super) place: String,
    pub(super) names: Names,
    pub(super) workers: Arc<Workers>,
    waiters: Arc<Waiters>,
    ears: Ears,
    pub(super) call_limit: Duration,
}

impl Inner {
    fn new(config: Config) -> Self {
        let waiters = Arc::new(Waiters::default());
        let workers = Arc::new(Workers::new(config.clone()));
        Self {
            place: place(&config),
            ears: Ears::new(&config, Arc::clone(&waiters), &workers),
            names: config.names,
            workers,
            waiters,
            call_limit: config.call_limit,
        }
    }

    async fn ask(&self, name: &LockName, owner: OwnerId, what: What) -> Result<Answer> {
        let ask = Ask { name: name.clone(), owner, what };
        self.workers.ask(ask, self.call_limit).await.at(&self.place)
    }

    /// Retries while the row is busy, within `limit`. The last attempt also has time for its answer: a timeout closes
    /// the connection, and fails other requests too.
    async fn ask_until_free(
        &self,
        ask: Ask,
        limit: Duration,
    ) -> std::result::Result<Answer, PgError> {
        let end = Instant::now() + limit;
        let mut backoff = Backoff::default();
        loop {
            match self.workers.ask(ask.clone(), end.remaining()).await? {
                Answer::Busy => clock::sleep(backoff.next(BUSY)).await,
                answer => return Ok(answer),
            }
            if end.remaining() < limit / 4 {
                return Err(self.busy(&ask.name).await);
            }
        }
    }

    /// The time limit of a renewal. After two timeouts there is time for a third attempt, on a new connection.
    pub(super) fn renewal_limit(&self, ttl: Ttl) -> Duration {
        (ttl.get() / 6).max(RENEWAL_LIMIT_MIN).min(self.call_limit)
    }

    /// Returns the lease and the start of its TTL.
    pub(super) async fn renew(
        &self,
        name: &LockName,
        owner: OwnerId,
        ttl: Ttl,
        limit: Duration,
    ) -> Result<(Granted, Instant)> {
        let ask = Ask { name: name.clone(), owner, what: What::Renew { ttl } };
        let counted_from = Instant::now();
        match self.ask_until_free(ask, limit).await.at(&self.place)? {
            Answer::Granted(granted) => Ok((granted, counted_from)),
            _ => Err(not_held(name)),
        }
    }

    /// Removes the owner's lease or queue entry, even if it was renewed since `ends_us`.
    pub(super) async fn release(
        &self,
        name: &LockName,
        owner: OwnerId,
        ends_us: Option<i64>,
    ) -> Result<()> {
        let answer = self.release_whole(name, owner, ends_us).await?;
        lost_unless(matches!(answer, Answer::Released), name)
    }

    async fn release_whole(
        &self,
        name: &LockName,
        owner: OwnerId,
        mut ends_us: Option<i64>,
    ) -> Result<Answer> {
        loop {
            match self.release_once(name, owner, ends_us).await? {
                Answer::Renewed(held) => ends_us = held.ends_us,
                answer => return Ok(answer),
            }
        }
    }

    /// The same, unless it has been renewed since `ends_us`.
    pub(super) async fn release_once(
        &self,
        name: &LockName,
        owner: OwnerId,
        ends_us: Option<i64>,
    ) -> Result<Answer> {
        let ask = Ask { name: name.clone(), owner, what: What::Release { ends_us } };
        let answer = self.ask_until_free(ask, self.call_limit).await;
        answer.at(&self.place)
    }

    pub(super) fn store(&self) -> Result<StoreId> {
        self.workers.store().ok_or_else(|| PgError::Closed.at(&self.place))
    }
}

impl Postgres {
    /// Connects to the store that a URL names.
    ///
    /// `postgres://[user[:password]@][host[:port]][/database][?option=value&...]`, or keywords and values
    /// (`host=db user=app dbname=app`), as libpq reads them; several hosts are asked for the one that takes writes. Beside the driver's
    /// options there are `sslmode` with the meanings of libpq, `sslrootcert`, `sslcert`, `sslkey`, `passfile`, and
    /// those of [`Postgres::builder`]: `schema`, `table`, `listen` (`yes`, `no` or `host:port`), `call_limit_ms`.
    ///
    /// The tables have to be there: [`Builder::init`] makes them.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for what will never work: a URL that is wrong, a server that does not let us in, a
    /// database without the tables or with newer ones. [`ErrorKind::Unavailable`](crate::ErrorKind::Unavailable) when it cannot be
    /// reached now, has no connection left, or is a standby, as during a failover.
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
        Builder::new(url)
    }

    pub(super) async fn open(config: Config) -> Result<Self> {
        let inner = Inner::new(config);
        inner.workers.connect().await.at(&inner.place)?;
        Ok(Self { inner: Arc::new(inner) })
    }

    async fn attempt(
        &self,
        request: &Request,
        channel: Option<String>,
    ) -> Result<(Instant, Answer)> {
        let asked = Instant::now();
        let (ttl, identity) = (request.ttl(), Arc::clone(request.identity()));
        let what = What::Acquire { ttl, identity, channel, asked };
        Ok((asked, self.inner.ask(request.name(), request.owner(), what).await?))
    }

    fn lease(&self, terms: Terms, Granted { number, ends_us }: Granted) -> Result<PostgresLease> {
        let grant = FencedGrant { number, store: self.inner.store()? };
        Ok(PostgresLease { store: Arc::clone(&self.inner), terms, grant, ends_us })
    }

    fn granted(
        &self,
        request: &Request,
        granted: Granted,
        asked: Instant,
    ) -> Result<Acquired<PostgresLease>> {
        self.lease(Terms::granted(request, asked), granted).map(Acquired::Granted)
    }

    async fn try_once(&self, request: &Request) -> Result<Acquired<PostgresLease>> {
        let end = Instant::now() + BUSY_PATIENCE;
        let mut backoff = Backoff::default();
        loop {
            match self.attempt(request, None).await? {
                (asked, Answer::Granted(granted)) => return self.granted(request, granted, asked),
                (_, Answer::Held(held)) => return Ok(refused(request, &held)),
                _ if Instant::now() >= end => {
                    return Err(self.inner.busy(request.name()).await.at(&self.inner.place));
                }
                _ => clock::sleep(backoff.next(BUSY)).await,
            }
        }
    }

    /// Waits in the store's queue until the lock is granted or the request ends.
    async fn wait_in_line(&self, request: &Request) -> Result<Acquired<PostgresLease>> {
        let Inner { waiters, ears, .. } = &*self.inner;
        let mut place = None;
        let mut backoff = Backoff::default();
        loop {
            let channel = ears.channel();
            let (asked, held) = match self.attempt(request, Some(channel.clone())).await? {
                (asked, Answer::Granted(granted)) => return self.granted(request, granted, asked),
                (asked, Answer::Held(held)) => (asked, held),
                _ if request.while_waiting(clock::sleep(backoff.next(BUSY))).await.is_some() => {
                    continue;
                }
                _ => return self.busy_to_the_end(request).await,
            };
            backoff = Backoff::default();
            let place =
                place.get_or_insert_with(|| waiters.enter(request.owner().to_hex().into_bytes()));
            // If the channel has changed, notifications may have been missed.
            let is_deaf = channel != ears.channel();
            place.ask_again_in(match is_deaf {
                true => Duration::ZERO,
                false => ears.ask_again_in(held.ask_again_in()),
            });
            match request.while_waiting(place.due()).await {
                Some(Some(yours)) => match self.handed_over(request, yours, asked)? {
                    Some(lease) => return Ok(Acquired::Granted(lease)),
                    None => place.listen(),
                },
                Some(None) => place.listen(),
                None => {
                    // It may have changed hands since it was last asked for.
                    return Ok(match self.leave(request).await {
                        Present::Holder(holder) => refused(request, &holder),
                        Present::Nobody => Acquired::Refused(Refusal::default()),
                        Present::Untold => refused(request, &held),
                    });
                }
            }
        }
    }

    /// `None`: the notification is incomplete, or older than the store's last refusal. The waiter then asks the store.
    fn handed_over(
        &self,
        request: &Request,
        yours: Yours,
        asked: Instant,
    ) -> Result<Option<PostgresLease>> {
        if yours.asked < asked {
            return Ok(None);
        }
        let Some(number) = yours.number.and_then(NonZeroU64::new) else {
            return Ok(None);
        };
        self.lease(yours.terms(request), Granted { number, ends_us: None }).map(Some)
    }

    /// Waiting is over, and another transaction still holds the row.
    async fn busy_to_the_end(&self, request: &Request) -> Result<Acquired<PostgresLease>> {
        self.leave(request).await;
        if request.is_cancelled() {
            return Ok(Acquired::Refused(Refusal::default()));
        }
        Err(self.inner.busy(request.name()).await.at(&self.inner.place))
    }

    /// Leaves the queue and returns the holder. If that fails, the entry or a provisional grant expires by itself.
    async fn leave(&self, request: &Request) -> Present {
        match self.inner.release_whole(request.name(), request.owner(), None).await {
            Ok(Answer::Gone(present)) => present,
            // The lock was ours for a moment, and has been passed on.
            Ok(_) => Present::Nobody,
            Err(error) => {
                tell!(debug, lock = %request.name(), %error, "could not leave the line");
                Present::Untold
            }
        }
    }
}

fn refused(request: &Request, held: &Held) -> Acquired<PostgresLease> {
    Acquired::Refused(Refusal::by(Some(held.info(request.name().clone()))))
}

impl Backend for Postgres {
    type Lease = PostgresLease;

    fn kind(&self) -> &'static str {
        "postgres"
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<PostgresLease>> {
        if request.is_waiting() {
            // Boxed, to keep the future small for requests that do not wait.
            return Box::pin(self.wait_in_line(request)).await;
        }
        self.try_once(request).await
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.inner.release(name, owner, None).await
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        // No lease ends at 0, so the first attempt only reads the real end.
        let unseen = self.inner.workers.tells_ends().then_some(0);
        self.inner.release(name, owner, unseen).await
    }

    async fn anew(&self) -> Result<Option<Self>> {
        Self::open(self.inner.workers.config().clone()).await.map(Some)
    }

    async fn close(&self) {
        self.inner.workers.rest().await;
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<PostgresLease> {
        let (granted, sent) = self.inner.renew(name, owner, ttl, self.inner.call_limit).await?;
        self.lease(Terms::new(name, owner, ttl, sent), granted)
    }
}

impl Inspect for Postgres {
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        self.inner.holders(after, limit).await.at(&self.inner.place)
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.inner.holder(name).await.at(&self.inner.place)
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        let broken = self.inner.break_until_free(name, when).await;
        broken.at(&self.inner.place)
    }

    async fn prune(&self) -> Result<u64> {
        self.inner.prune().await.at(&self.inner.place)
    }
}

/// The servers and the table, for messages. Has no login.
pub(super) fn place(config: &Config) -> String {
    let server = &config.server;
    let ports = server.get_ports();
    let hosts: Vec<_> = server
        .get_hosts()
        .iter()
        .enumerate()
        .map(|(at, host)| {
            let port = ports.get(at).or(ports.first()).copied().unwrap_or(5432);
            match host {
                Host::Tcp(host) => format!("{host}:{port}"),
                #[cfg(unix)]
                Host::Unix(path) => format!("{}:{port}", path.display()),
            }
        })
        .collect();
    format!("{}, table {}", hosts.join(","), config.names.shown())
}
