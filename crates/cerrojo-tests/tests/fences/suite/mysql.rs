//! A row in MariaDB or MySQL, behind a fence table or in the lock's own server.

use cerrojo::{
    FencedGuard, Share,
    backend::mysql::{GuardedTransaction, MySql},
    fence::mysql::FenceTable,
};
use cerrojo_fence_suite::{Client, Failure, Rejection, Storage};
use cerrojo_testbed::MySqlServer;
use mysql_async::{Conn, Opts, OptsBuilder, Pool, Transaction, TxOpts, prelude::Queryable};

use super::{
    own_store::{Own, rejection},
    set_up::{SetUp, TOKENS},
    tables::{READ, of_table},
};

const WRITE: &str = "UPDATE value SET text = ? WHERE id = 1";

pub(super) const TABLE: SetUp<Database, OfTable> = SetUp {
    name: "table+mysql",
    can: TOKENS,
    fresh: || Database::with(&FenceTable::default().init_sql(&["app"])?),
    open: |url| Box::pin(async move { Ok(OfTable(Conn::new(options(url)?).await?)) }),
};
pub(super) const OWN: SetUp<Own<Database>, OfOwn> = SetUp {
    name: "own-mysql",
    can: &[],
    fresh: || {
        let sql = MySql::builder("mysql://app@localhost/app").grant_to("app").init_sql()?;
        let database = Database::with(&sql)?;
        Ok(Own { url: database.address(), server: database, restart: Storage::restart })
    },
    open: |url| {
        Box::pin(async move { Ok(OfOwn(MySql::connect(url).await?, Pool::new(options(url)?))) })
    },
};

pub(super) struct Database(MySqlServer);

impl Database {
    /// A database with the table `value`, and with whatever this SQL creates. The account `app` may read and update the value.
    fn with(sql: &str) -> Result<Self, Failure> {
        let server = MySqlServer::start()?;
        server.sql(&format!(
            "CREATE TABLE value (id INT PRIMARY KEY, text TEXT) ENGINE = InnoDB; INSERT INTO `value` (id) VALUES (1);
             CREATE USER app; GRANT SELECT, UPDATE ON value TO app;\n{sql}"
        ))?;
        Ok(Self(server))
    }
}

impl Storage for Database {
    fn address(&self) -> String {
        format!("mysql://app@127.0.0.1:{}/app", self.0.port())
    }

    fn restart(&mut self) -> Result<(), Failure> {
        Ok(self.0.kill().and_then(|()| self.0.restart())?)
    }

    fn lose_state(&mut self) -> Result<(), Failure> {
        Ok(self.0.sql("DELETE FROM cerrojo_fence").map(drop)?)
    }
}

fn options(url: &str) -> Result<OptsBuilder, Failure> {
    Ok(OptsBuilder::from_opts(Opts::from_url(url)?).prefer_socket(false))
}

async fn read(from: &mut impl Queryable) -> Result<String, Rejection> {
    Ok(from.query_first(READ).await?.ok_or("the row is gone")?)
}

pub(super) struct OfTable(Conn);

impl OfTable {
    async fn begin(
        &mut self,
        guard: &FencedGuard,
        only_reads: bool,
    ) -> Result<Transaction<'_>, Rejection> {
        let table = FenceTable::default();
        let mut transaction = self.0.start_transaction(TxOpts::default()).await?;
        let admitted = match only_reads {
            true => table.under(guard).admit_read(&mut transaction, "value").await,
            false => table.under(guard).admit(&mut transaction, "value").await,
        };
        let Err(error) = admitted else { return Ok(transaction) };
        // A dropped transaction would keep the fence's row locked until the connection is used again.
        transaction.rollback().await?;
        Err(of_table(error))
    }
}

impl Client for OfTable {
    async fn read(&mut self, guard: &FencedGuard) -> Result<String, Rejection> {
        let mut transaction = self.begin(guard, guard.share() == Share::Shared).await?;
        let value = read(&mut transaction).await?;
        Ok(transaction.commit().await.map(|()| value)?)
    }

    async fn write(
        &mut self,
        guard: &FencedGuard,
        value: String,
        checked: fn(),
    ) -> Result<(), Rejection> {
        let mut transaction = self.begin(guard, false).await?;
        checked();
        transaction.exec_drop(WRITE, (value,)).await?;
        Ok(transaction.commit().await?)
    }
}

/// A refusal closes the connection, so the client has a pool.
pub(super) struct OfOwn(MySql, Pool);

impl OfOwn {
    async fn begin(&self, guard: &FencedGuard) -> Result<GuardedTransaction, Rejection> {
        self.0.transaction(guard, self.1.get_conn().await?).await.map_err(rejection)
    }
}

impl Client for OfOwn {
    async fn read(&mut self, guard: &FencedGuard) -> Result<String, Rejection> {
        let mut transaction = self.begin(guard).await?;
        let value = read(&mut *transaction).await?;
        transaction.commit().await.map(|_| value).map_err(rejection)
    }

    async fn write(
        &mut self,
        guard: &FencedGuard,
        value: String,
        checked: fn(),
    ) -> Result<(), Rejection> {
        let mut transaction = self.begin(guard).await?;
        checked();
        transaction.exec_drop(WRITE, (value,)).await?;
        transaction.commit().await.map(drop).map_err(rejection)
    }
}
