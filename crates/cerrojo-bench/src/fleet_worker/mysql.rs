//! MySQL locks in plain SQL: `GET_LOCK`, and a row in the style of ShedLock.

use std::{collections::HashSet, sync::Arc};

use cerrojo::{Instant, clock};
use mysql_async::{Conn, Opts, OptsBuilder, Params, Statement, prelude::Queryable};
use tokio::sync::{Mutex, Semaphore};

use super::sql::until_the_next_try;
use crate::Result;

/// MariaDB has no value for an endless wait.
const GET_LOCK: &str = "SELECT GET_LOCK(?, 3600)";
const RELEASE_LOCK: &str = "SELECT RELEASE_LOCK(?)";

const INSERT: &str = "
    INSERT IGNORE INTO shedlock (locked_at, lock_until, locked_by, name)
    VALUES (UTC_TIMESTAMP(3), UTC_TIMESTAMP(3) + INTERVAL ? MICROSECOND, ?, ?)";
const TAKE: &str = "
    UPDATE shedlock
    SET locked_at = UTC_TIMESTAMP(3), lock_until = UTC_TIMESTAMP(3) + INTERVAL ? MICROSECOND, locked_by = ?
    WHERE name = ? AND lock_until <= UTC_TIMESTAMP(3)";
const RELEASE: &str =
    "UPDATE shedlock SET lock_until = UTC_TIMESTAMP(3) WHERE name = ? AND locked_by = ?";

/// A row needs no connection while it is held, so tasks share a pool. It has the default size of Cerrojo's.
const ROW_CONNECTIONS: u32 = 8;

/// The server's named locks. A lock belongs to its session, so each holder and each waiter occupies a connection.
pub(crate) struct GetLock(Pool<2>);

/// A lock of [`GetLock`], with the connection that holds it.
pub(crate) struct NamedLock(Box<Session<2>>);

/// One row for each name, which stays after the release. There is no queue, no renewal and no fencing token.
pub(crate) struct ShedLock {
    pool: Pool<3>,
    /// As in ShedLock, a client tries to insert each name only once.
    inserted: Mutex<HashSet<String>>,
}

/// Connections that are opened beforehand. The driver's own pool would open them during a measurement.
struct Pool<const N: usize> {
    turns: Semaphore,
    idle: Mutex<Vec<Session<N>>>,
}

/// A connection with its prepared statements.
struct Session<const N: usize> {
    connection: Conn,
    statements: [Statement; N],
}

/// Opens a connection to the server of one of Cerrojo's URLs, without its options.
pub(crate) async fn connect(url: &str) -> Result<Conn> {
    let url = url.split_once('?').map_or(url, |(url, _)| url);
    // By default the driver changes to the unix socket, and so would go round a proxy.
    Ok(Conn::new(OptsBuilder::from_opts(Opts::from_url(url)?).prefer_socket(false)).await?)
}

impl GetLock {
    pub(super) async fn connect(url: &str, tasks: u32) -> Result<Arc<Self>> {
        Ok(Arc::new(Self(Pool::open(url, tasks, [GET_LOCK, RELEASE_LOCK]).await?)))
    }

    pub(super) async fn take(&self, name: &str) -> Result<NamedLock> {
        let mut session = self.0.take().await?;
        let Session { connection, statements: [take, _] } = &mut session;
        match connection.exec_first(&*take, (name,)).await? {
            Some(Some(1)) => Ok(NamedLock(Box::new(session))),
            _ => Err("GET_LOCK has given up".into()),
        }
    }

    pub(super) async fn release(
        &self,
        name: &str,
        NamedLock(mut session): NamedLock,
    ) -> Result<()> {
        let Session { connection, statements: [_, release] } = &mut *session;
        let answer = connection.exec_first(&*release, (name,)).await?;
        self.0.give_back(*session).await;
        if answer == Some(Some(1)) { Ok(()) } else { Err("not held any more".into()) }
    }
}

impl ShedLock {
    pub(super) async fn connect(url: &str, tasks: u32) -> Result<Arc<Self>> {
        let pool = Pool::open(url, tasks.min(ROW_CONNECTIONS), [INSERT, TAKE, RELEASE]).await?;
        Ok(Arc::new(Self { pool, inserted: Mutex::default() }))
    }

    /// Waits for the lock and returns the owner. ShedLock itself never waits, so this polls as the rows in PostgreSQL do.
    pub(super) async fn take(&self, name: &str, ttl_ms: u64) -> Result<u64> {
        let owner = Instant::now().as_nanos();
        let values = (ttl_ms * 1_000, owner, name);
        let is_new = self.inserted.lock().await.insert(name.to_owned());
        if is_new && self.changes_row(|[insert, ..]| insert, values.into()).await? {
            return Ok(owner);
        }
        while !self.changes_row(|[_, take, _]| take, values.into()).await? {
            clock::sleep(until_the_next_try()).await;
        }
        Ok(owner)
    }

    pub(super) async fn release(&self, name: &str, owner: u64) -> Result<()> {
        let released = self.changes_row(|[.., release]| release, (name, owner).into()).await?;
        if released { Ok(()) } else { Err("not held any more".into()) }
    }

    async fn changes_row(
        &self,
        choose: fn(&[Statement; 3]) -> &Statement,
        values: Params,
    ) -> Result<bool> {
        let mut session = self.pool.take().await?;
        let done = session.connection.exec_drop(choose(&session.statements), values).await;
        let rows = session.connection.affected_rows();
        self.pool.give_back(session).await;
        Ok(done.map(|()| rows == 1)?)
    }
}

impl<const N: usize> Pool<N> {
    async fn open(url: &str, size: u32, texts: [&str; N]) -> Result<Self> {
        let mut idle = Vec::new();
        for _ in 0..size {
            let (mut connection, mut statements) = (connect(url).await?, Vec::new());
            for text in texts {
                statements.push(connection.prep(text).await?);
            }
            let statements = statements.try_into().map_err(|_| "a statement is missing")?;
            idle.push(Session { connection, statements });
        }
        Ok(Self { turns: Semaphore::new(idle.len()), idle: Mutex::new(idle) })
    }

    async fn take(&self) -> Result<Session<N>> {
        self.turns.acquire().await?.forget();
        Ok(self.idle.lock().await.pop().ok_or("no idle connection")?)
    }

    async fn give_back(&self, session: Session<N>) {
        self.idle.lock().await.push(session);
        self.turns.add_permits(1);
    }
}
