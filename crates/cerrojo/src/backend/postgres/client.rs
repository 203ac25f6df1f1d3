//! The state that all clones and leases of a store share, and the calls that they make.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use super::{
    batch::{Answer, Call, Granted, Operation},
    config::{Config, endpoint},
    error::PgError,
    listener::Listener,
    worker::Workers,
};
use crate::{
    LockName, OwnerId, Result, Share, StoreId, Ttl,
    clock::{self, Instant},
    net::error::{At, StoreError},
    runtime::backoff::{Backoff, Pauses},
    spi::{Request, no_downgrade, not_held, terms::lost_unless, waiters::Waiters},
    values::sql::Names,
};

/// The shortest time limit of a renewal, so that a slow server is not burdened with reconnects.
const RENEWAL_LIMIT_MIN: Duration = Duration::from_millis(250);
/// The pauses between retries while another transaction holds the row.
pub(super) const BUSY: Pauses = Pauses::millis(5, 100);

/// See [`PgClient::need_shares`].
pub(super) const FOR_SHARES: &str = "for readers and permits";

/// The lease or waiter that a call is about.
#[derive(Clone, Copy, Debug)]
pub(super) struct Whose<'a> {
    pub(super) name: &'a LockName,
    pub(super) owner: OwnerId,
    /// The share that the owner is believed to have. A wrong belief costs only time.
    pub(super) share: Share,
}

impl<'a> Whose<'a> {
    pub(super) fn of(request: &'a Request) -> Self {
        Self { name: request.name(), owner: request.owner(), share: request.share() }
    }

    pub(super) fn by_id(name: &'a LockName, owner: OwnerId) -> Self {
        Self { name, owner, share: Share::Exclusive }
    }

    pub(super) fn call(self, operation: Operation) -> Call {
        Call { name: self.name.clone(), owner: self.owner, share: self.share, operation }
    }
}

/// The state that all leases and waiters of a store share.
#[derive(Debug)]
pub(super) struct PgClient {
    /// The server and the table as messages name them.
    pub(super) endpoint: String,
    pub(super) names: Names,
    pub(super) workers: Arc<Workers>,
    pub(super) waiters: Arc<Waiters>,
    pub(super) listener: Listener,
    pub(super) call_limit: Duration,
    /// Whether the tables are known to keep the records of jobs.
    pub(super) has_jobs: AtomicBool,
}

impl PgClient {
    pub(super) fn new(config: Config) -> Self {
        let waiters = Arc::new(Waiters::default());
        let workers = Arc::new(Workers::new(config.clone()));
        Self {
            endpoint: endpoint(&config),
            listener: Listener::new(&config, Arc::clone(&waiters), &workers),
            names: config.names,
            workers,
            waiters,
            call_limit: config.call_limit,
            has_jobs: AtomicBool::default(),
        }
    }

    /// Refuses tables from before shares. `what` ends the sentence "they are too old".
    pub(super) async fn need_shares(&self, what: &'static str) -> Result<()> {
        match self.workers.has_shares().await.at(&self.endpoint)? {
            true => Ok(()),
            false => Err(PgError::TooOld(what).at(&self.endpoint)),
        }
    }

    /// Retries a call whose row is busy, or that came late, after 5 to 100 ms. It gives up when a quarter of `limit` is left, so
    /// that the last attempt has time for its answer: a timeout closes the connection, and fails other calls too.
    async fn ask_until_free(
        &self,
        call: Call,
        limit: Duration,
    ) -> std::result::Result<Answer, PgError> {
        let end = Instant::now() + limit;
        let mut backoff = Backoff::default();
        loop {
            match self.workers.requests().ask(call.clone(), end.remaining()).await? {
                Answer::Busy | Answer::Late => clock::sleep(backoff.next(BUSY)).await,
                answer => return Ok(answer),
            }
            if end.remaining() < limit / 4 {
                return Err(self.busy(&call.name).await);
            }
        }
    }

    /// The time limit of a renewal. After two timeouts there is time for a third attempt, on a new connection.
    pub(super) fn renewal_limit(&self, ttl: Ttl) -> Duration {
        (ttl.get() / 6).max(RENEWAL_LIMIT_MIN).min(self.call_limit)
    }

    /// Returns the lease, whatever its share, and the start of its TTL.
    pub(super) async fn renew(
        &self,
        whose: Whose<'_>,
        ttl: Ttl,
        limit: Duration,
    ) -> Result<(Granted, Instant)> {
        let (mut call, counted_from) = (whose.call(Operation::Renew { ttl }), Instant::now());
        loop {
            match self.ask_until_free(call.clone(), limit).await.at(&self.endpoint)? {
                Answer::Granted(granted) => return Ok((granted, counted_from)),
                // `lock_renew` finds no share, and any process may have downgraded the lease.
                _ if call.share.is_exclusive()
                    && self.workers.has_shares().await.at(&self.endpoint)? =>
                {
                    call.share = Share::Shared;
                }
                _ => return Err(not_held(whose.name)),
            }
        }
    }

    pub(super) async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.need_shares(FOR_SHARES).await?;
        let call = Whose { name, owner, share: Share::Shared }.call(Operation::Downgrade);
        match self.ask_until_free(call, self.call_limit).await.at(&self.endpoint)? {
            Answer::Granted(Granted { share: Share::Shared, .. }) => Ok(()),
            Answer::Granted(_) => Err(no_downgrade(name)),
            _ => Err(not_held(name)),
        }
    }

    /// Removes the owner's lease or queue entry, even if it was renewed since `ends_us`.
    pub(super) async fn release(&self, whose: Whose<'_>, ends_us: Option<i64>) -> Result<()> {
        let answer = self.release_whole(whose, ends_us).await?;
        lost_unless(matches!(answer, Answer::Released), whose.name)
    }

    /// Releases the lease. If it was renewed meanwhile, retries at once with its new end. The locker ends these retries after 5
    /// s.
    pub(super) async fn release_whole(
        &self,
        whose: Whose<'_>,
        mut ends_us: Option<i64>,
    ) -> Result<Answer> {
        loop {
            match self.release_once(whose, ends_us).await? {
                Answer::Renewed(held) => ends_us = held.ends_us,
                answer => return Ok(answer),
            }
        }
    }

    /// Removes the owner's lease or queue entry, unless the lease has been renewed since it had the end `ends_us`.
    pub(super) async fn release_once(
        &self,
        whose: Whose<'_>,
        ends_us: Option<i64>,
    ) -> Result<Answer> {
        let call = whose.call(Operation::Release { ends_us });
        self.ask_until_free(call, self.call_limit).await.at(&self.endpoint)
    }

    pub(super) fn store(&self) -> Result<StoreId> {
        self.workers.store().ok_or_else(|| PgError::Closed.at(&self.endpoint))
    }
}
