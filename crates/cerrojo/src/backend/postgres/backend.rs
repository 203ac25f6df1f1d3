//! PostgreSQL as a backend.

use std::{num::NonZeroU64, sync::Arc, time::Duration};

use super::{
    answer::{Answer, Granted, Held, Present},
    client::{BUSY, Inner},
    config::Config,
    lease::PostgresLease,
    worker::batch::What,
};
use crate::{
    FencedGrant, LockName, OwnerId, Result, Ttl,
    clock::{self, Instant},
    kit::{
        error::{At, StoreError},
        lease::Terms,
        waiters::Yours,
    },
    runtime::backoff::Backoff,
    spi::{Acquired, Backend, Refusal, Request},
};

/// How long a request that does not wait retries while another transaction holds the row.
const BUSY_PATIENCE: Duration = Duration::from_secs(1);

/// Locks in one PostgreSQL database. Clones share three connections.
#[derive(Clone, Debug)]
pub struct Postgres {
    pub(super) inner: Arc<Inner>,
}

impl Postgres {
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
