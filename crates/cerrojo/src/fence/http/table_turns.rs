//! The state of an HTTP fence in PostgreSQL.

use std::{fmt, sync::Arc};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::sync::Semaphore;
use tokio_postgres::{
    Client, Config, Row, Socket,
    tls::{MakeTlsConnect, TlsConnect},
    types::{ToSql, Type},
};
use tokio_util::task::AbortOnDropHandle;

use super::turns::{Entry, TurnId, Turns, failed, other_lock};
use crate::{
    Error, ErrorKind, LockName, Result,
    fence::{
        PresentedGrant,
        postgres::table::{FenceTable, apply, not_done, refused},
        table_error::TableError,
    },
    runtime::{mutex::Mutex, process::spawn_confined},
};

const TURNS: &str = include_str!("../sql/turns.sql");
const GRANT: &str = include_str!("../sql/turns_grant.sql");
const ENTER: &str = "SELECT \"cerrojo\".\"fence_enter\"($1::uuid, $2, $3, $4, $5)";
const ENTER_NAMED: &str = "SELECT \"cerrojo\".\"fence_enter_named\"($1::uuid, $2, $3, $4, $5, $6)";
const LEAVE: &str = "SELECT \"cerrojo\".\"fence_leave\"($1, $2)";
const CONNECTIONS_MAX: usize = 4;

type DriverResult<T> = Result<T, tokio_postgres::Error>;
type Connect = dyn Fn() -> BoxFuture<'static, DriverResult<Connection>> + Send + Sync;

/// Keeps the state in a [`FenceTable`], and the turns in a table beside it.
///
/// It opens up to four connections, and replaces those that break. Clones share them. Give each service a table of its own.
#[derive(Clone)]
pub struct TableTurns {
    table: FenceTable,
    pool: Arc<Pool>,
}

struct Pool {
    connect: Box<Connect>,
    idle: Mutex<Vec<Connection>>,
    places: Semaphore,
}

/// Closed when dropped, also in the middle of a call.
struct Connection {
    client: Client,
    _driver: AbortOnDropHandle<()>,
}

impl TableTurns {
    /// `tls` is `NoTls`, or a connector as for [`Config::connect`]. Does no I/O.
    pub fn new<T>(table: FenceTable, config: Config, tls: T) -> Self
    where
        T: MakeTlsConnect<Socket, Stream: Send> + Clone + Send + Sync + 'static,
        T::TlsConnect: TlsConnect<Socket, Future: Send> + Send,
    {
        let connect = move || {
            let (config, tls) = (config.clone(), tls.clone());
            async move {
                let (client, driver) = config.connect(tls).await?;
                let driver = spawn_confined(driver.map(drop));
                Ok(Connection { client, _driver: AbortOnDropHandle::new(driver) })
            }
            .boxed()
        };
        let (idle, places) = (Mutex::default(), Semaphore::new(CONNECTIONS_MAX));
        Self { table, pool: Arc::new(Pool { connect: Box::new(connect), idle, places }) }
    }

    /// As [`FenceTable::init`], and creates the table of turns too.
    ///
    /// # Errors
    ///
    /// [`TableError::Failed`]. A failure leaves no partial change.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it takes effect wholly or not at all.
    pub async fn init(&self, roles: &[&str]) -> Result<(), TableError> {
        let connected = (self.pool.connect)().await;
        let mut connection = connected.map_err(|error| TableError::failed("connect", error))?;
        let turns = self.table.with_grants((TURNS, GRANT), roles);
        let text = turns.and_then(|turns| Ok(self.table.text(roles)? + &turns));
        apply(&mut connection.client, "create the table of turns", text).await
    }

    /// The outer error says that nothing was sent.
    async fn call(
        &self,
        statement: &str,
        parameters: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<DriverResult<Row>> {
        let _place = self.pool.places.acquire().await;
        let idle = std::iter::from_fn(|| self.pool.idle.lock().pop());
        let connection = match { idle }.find(|idle| !idle.client.is_closed()) {
            Some(connection) => connection,
            None => {
                (self.pool.connect)().await.map_err(|why| failed(ErrorKind::Unavailable, why))?
            }
        };
        let statement = self.table.names.fill_in(statement);
        let row = connection.client.query_typed_one(&statement, parameters).await;
        self.pool.idle.lock().push(connection);
        Ok(row)
    }

    async fn admit(
        &self,
        resource: &str,
        grant: PresentedGrant,
        lock: Option<&LockName>,
        turn: &TurnId,
    ) -> Result<Entry> {
        let parameters: [(&(dyn ToSql + Sync), Type); 6] = [
            (&grant.store.to_string(), Type::TEXT),
            (&resource, Type::TEXT),
            (&i64::try_from(grant.token.get()).unwrap_or(i64::MAX), Type::INT8),
            (&grant.token.is_reader(), Type::BOOL),
            (&turn.as_str(), Type::TEXT),
            (&lock.map(LockName::as_str), Type::TEXT),
        ];
        // A table of an earlier release has no function that takes a lock name.
        let statement = if lock.is_none() { ENTER } else { ENTER_NAMED };
        let holder = self.call(statement, &parameters).await?.and_then(|row| row.try_get(0));
        match holder.map_err(|error| refused(error, resource, grant, lock)) {
            Ok::<String, _>(holder) => Ok(Entry::Admitted(holder.into())),
            Err(TableError::Stale(stale)) => Ok(Entry::Stale(stale)),
            Err(TableError::OtherStore { expected, .. }) => Ok(Entry::OtherStore(Some(expected))),
            Err(TableError::OtherLock(refusal)) => Err(other_lock(refusal)),
            Err(error) => Err(unknown(error)),
        }
    }

    async fn free(&self, resource: &str, only: Option<&str>) -> Result<bool> {
        let row = self.call(LEAVE, &[(&resource, Type::TEXT), (&only, Type::TEXT)]).await?;
        let freed = row.and_then(|row| row.try_get(0));
        freed.map_err(|error| unknown(not_done("free a turn", error, resource)))
    }
}

impl Turns for TableTurns {
    fn enter<'a>(
        &'a self,
        resource: &'a str,
        grant: PresentedGrant,
        turn: &'a TurnId,
    ) -> BoxFuture<'a, Result<Entry>> {
        self.admit(resource, grant, None, turn).boxed()
    }

    fn enter_named<'a>(
        &'a self,
        resource: &'a str,
        grant: PresentedGrant,
        lock: &'a LockName,
        turn: &'a TurnId,
    ) -> BoxFuture<'a, Result<Entry>> {
        self.admit(resource, grant, Some(lock), turn).boxed()
    }

    fn leave<'a>(&'a self, resource: &'a str, turn: &'a TurnId) -> BoxFuture<'a, Result<()>> {
        self.free(resource, Some(turn.as_str())).map(|freed| freed.map(drop)).boxed()
    }

    fn reopen<'a>(&'a self, resource: &'a str) -> BoxFuture<'a, Result<bool>> {
        self.free(resource, None).boxed()
    }
}

fn unknown(error: TableError) -> Error {
    let message = "cannot use the state of the fence, which TableTurns::init creates";
    Error::new(ErrorKind::Indeterminate, message).with_source(error)
}

impl fmt::Debug for TableTurns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TableTurns").field("table", &self.table).finish_non_exhaustive()
    }
}
