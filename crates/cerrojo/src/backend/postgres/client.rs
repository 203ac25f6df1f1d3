//! The state that all clones and leases of a store share, and the calls that they make.

use std::{sync::Arc, time::Duration};

use super::{
    answer::{Answer, Granted},
    config::{Config, endpoint},
    error::PgError,
    listener::Listener,
    worker::{
        Workers,
        batch::{Call, Operation},
    },
};
use crate::{
    LockName, OwnerId, Result, StoreId, Ttl,
    clock::{self, Instant},
    kit::{
        error::{At, StoreError},
        lease::lost_unless,
        sql::Names,
        waiters::Waiters,
    },
    runtime::backoff::{Backoff, Pauses},
    spi::not_held,
};

/// The shortest time limit of a renewal, so that a slow server is not burdened with reconnects.
const RENEWAL_LIMIT_MIN: Duration = Duration::from_millis(250);
/// The pause between requests while another transaction holds the row.
pub(super) const BUSY: Pauses = Pauses::millis(5, 100);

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
        }
    }

    pub(super) async fn ask(
        &self,
        name: &LockName,
        owner: OwnerId,
        operation: Operation,
    ) -> Result<Answer> {
        let ask = Call { name: name.clone(), owner, operation };
        self.workers.ask(ask, self.call_limit).await.at(&self.endpoint)
    }

    /// Retries while the row is busy, within `limit`. The last attempt also has time for its answer: a timeout closes
    /// the connection, and fails other requests too.
    async fn ask_until_free(
        &self,
        ask: Call,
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
        let ask = Call { name: name.clone(), owner, operation: Operation::Renew { ttl } };
        let counted_from = Instant::now();
        match self.ask_until_free(ask, limit).await.at(&self.endpoint)? {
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

    pub(super) async fn release_whole(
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
        let ask = Call { name: name.clone(), owner, operation: Operation::Release { ends_us } };
        let answer = self.ask_until_free(ask, self.call_limit).await;
        answer.at(&self.endpoint)
    }

    pub(super) fn store(&self) -> Result<StoreId> {
        self.workers.store().ok_or_else(|| PgError::Closed.at(&self.endpoint))
    }
}
