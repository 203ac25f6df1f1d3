//! PostgreSQL locks in plain SQL.

use std::time::Duration;

use cerrojo::{Instant, clock};
use cerrojo_bench::peer::Peer;
use tokio_postgres::{Client, Error, NoTls, Statement, error::SqlState};

use crate::Result;

const UPSERT: &str = "
    INSERT INTO lease (name, owner, expires_at)
    VALUES ($1, $2, clock_timestamp() + $3::float8 * interval '1 ms')
    ON CONFLICT (name) DO UPDATE SET owner = excluded.owner, expires_at = excluded.expires_at
    WHERE lease.expires_at < clock_timestamp()
    RETURNING name";
const DELETE: &str = "DELETE FROM lease WHERE name = $1 AND owner = $2";
const READ: &str = "SELECT owner FROM lease WHERE name = $1 AND expires_at > clock_timestamp()";
const ROW_LOCK: &str = "SELECT owner FROM lease WHERE name = $1 FOR UPDATE";
const NEW_ROW: &str = "INSERT INTO lease VALUES ($1, 0, now()) ON CONFLICT DO NOTHING";
const SESSION_LOCK: &str = "SELECT pg_advisory_lock(hashtextextended($1, 0))";
const SESSION_UNLOCK: &str = "SELECT pg_advisory_unlock(hashtextextended($1, 0))";
const TRANSACTION_LOCK: &str = "SELECT pg_advisory_xact_lock(hashtextextended($1, 0))";

/// A lock on a connection of its own, with prepared statements.
pub(crate) struct Sql {
    client: Client,
    method: Method,
}

enum Method {
    Upsert { take: Statement, release: Statement },
    Serializable { read: Statement, take: Statement, release: Statement },
    SessionAdvisory { take: Statement, release: Statement },
    TransactionAdvisory { take: Statement },
    RowLock { take: Statement },
}

/// The result of one attempt to take a row.
enum Attempt {
    Taken,
    Held,
    /// A serialization failure: retry at once.
    Raced,
}

impl Sql {
    pub(super) async fn connect(peer: Peer, url: &str) -> Result<Self> {
        let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
        // The task ends with the client, whose calls report its errors.
        tokio::spawn(connection);
        let method = Method::prepare(peer, &client).await?;
        Ok(Self { client, method })
    }

    /// Waits for the lock and returns the owner.
    pub(super) async fn take(&self, name: &str, ttl_ms: u64) -> Result<i64> {
        let owner = Instant::now().as_nanos().cast_signed();
        match &self.method {
            Method::Upsert { .. } | Method::Serializable { .. } => {
                self.take_row(name, owner, ttl_ms).await?;
            }
            Method::SessionAdvisory { take, .. } => {
                self.client.query_one(take, &[&name]).await?;
            }
            Method::TransactionAdvisory { take } => {
                self.client.batch_execute("BEGIN").await?;
                self.client.query_one(take, &[&name]).await?;
            }
            Method::RowLock { take } => self.lock_row(take, name).await?,
        }
        Ok(owner)
    }

    pub(super) async fn release(&self, name: &str, owner: i64) -> Result<()> {
        let released = match &self.method {
            Method::Upsert { release, .. } | Method::Serializable { release, .. } => {
                self.client.execute(release, &[&name, &owner]).await? == 1
            }
            Method::SessionAdvisory { release, .. } => {
                self.client.query_one(release, &[&name]).await?.try_get(0)?
            }
            Method::TransactionAdvisory { .. } | Method::RowLock { .. } => {
                self.client.batch_execute("COMMIT").await?;
                true
            }
        };
        if released { Ok(()) } else { Err("not held any more".into()) }
    }

    /// Only a row that exists can be locked, so the first cycle creates it.
    async fn lock_row(&self, take: &Statement, name: &str) -> Result<()> {
        self.client.batch_execute("BEGIN").await?;
        while self.client.query_opt(take, &[&name]).await?.is_none() {
            self.client.execute(NEW_ROW, &[&name]).await?;
        }
        Ok(())
    }

    async fn take_row(&self, name: &str, owner: i64, ttl_ms: u64) -> Result<()> {
        loop {
            match self.try_row(name, owner, ttl_ms as f64).await? {
                Attempt::Taken => return Ok(()),
                Attempt::Held => clock::sleep(until_the_next_try()).await,
                Attempt::Raced => {}
            }
        }
    }

    async fn try_row(&self, name: &str, owner: i64, ttl_ms: f64) -> Result<Attempt> {
        match &self.method {
            Method::Upsert { take, .. } => {
                let row = self.client.query_opt(take, &[&name, &owner, &ttl_ms]).await?;
                Ok(if row.is_some() { Attempt::Taken } else { Attempt::Held })
            }
            Method::Serializable { read, take, .. } => {
                let tried = self.read_then_insert([read, take], name, owner, ttl_ms).await;
                self.raced_or(tried).await
            }
            _ => Err("there is no row".into()),
        }
    }

    async fn read_then_insert(
        &self,
        [read, take]: [&Statement; 2],
        name: &str,
        owner: i64,
        ttl_ms: f64,
    ) -> Result<Attempt, Error> {
        self.client.batch_execute("BEGIN ISOLATION LEVEL SERIALIZABLE").await?;
        let holder = self.client.query_opt(read, &[&name]).await?;
        if holder.is_none() {
            self.client.query_opt(take, &[&name, &owner, &ttl_ms]).await?;
        }
        self.client.batch_execute("COMMIT").await?;
        Ok(if holder.is_none() { Attempt::Taken } else { Attempt::Held })
    }

    async fn raced_or(&self, tried: Result<Attempt, Error>) -> Result<Attempt> {
        match tried {
            Err(error) if error.code() == Some(&SqlState::T_R_SERIALIZATION_FAILURE) => {
                self.client.batch_execute("ROLLBACK").await?;
                Ok(Attempt::Raced)
            }
            tried => Ok(tried?),
        }
    }
}

impl Method {
    async fn prepare(peer: Peer, client: &Client) -> Result<Self> {
        let prepare = async |text| client.prepare(text).await;
        match peer {
            Peer::Upsert => {
                Ok(Self::Upsert { take: prepare(UPSERT).await?, release: prepare(DELETE).await? })
            }
            Peer::Serializable => Ok(Self::Serializable {
                read: prepare(READ).await?,
                take: prepare(UPSERT).await?,
                release: prepare(DELETE).await?,
            }),
            Peer::SessionAdvisory => Ok(Self::SessionAdvisory {
                take: prepare(SESSION_LOCK).await?,
                release: prepare(SESSION_UNLOCK).await?,
            }),
            Peer::TransactionAdvisory => {
                Ok(Self::TransactionAdvisory { take: prepare(TRANSACTION_LOCK).await? })
            }
            Peer::RowLock => Ok(Self::RowLock { take: prepare(ROW_LOCK).await? }),
            other => Err(format!("{other} is not SQL alone").into()),
        }
    }
}

/// From 50 to 100 ms, all alike often: lock tables are polled each 100 ms (Spring Integration) or each 50 to 250 ms
/// (as redsync does), so this is the quick end of what is in use.
pub(super) fn until_the_next_try() -> Duration {
    // The clock's last digits are random enough to keep waiters apart.
    Duration::from_micros(50_000 + Instant::now().as_nanos() / 1_000 % 50_001)
}
