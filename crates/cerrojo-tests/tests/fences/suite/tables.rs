//! A row in PostgreSQL, behind a fence table or a trigger.

use cerrojo::{
    FencedGuard, Share,
    fence::postgres::{FenceTable, TableError, Trigger},
};
use cerrojo_fence_suite::{Client, Failure, Rejection, Storage};
use cerrojo_testbed::PostgresServer;

use super::set_up::{SetUp, TOKENS};
use crate::servers::{postgres, postgres_client};

pub(super) const READ: &str = "SELECT text FROM value WHERE id = 1";
pub(super) const WRITE: &str = "UPDATE value SET text = $1 WHERE id = 1";

pub(super) const TABLE: SetUp<Database, OfTable> = SetUp {
    name: "table",
    can: TOKENS,
    fresh: || Database::with(&FenceTable::default().init_sql(&[])?),
    open: |url| Box::pin(async move { Ok(OfTable(postgres_client(url).await?)) }),
};
pub(super) const TRIGGER: SetUp<Database, OfTrigger> = SetUp {
    name: "trigger",
    can: TOKENS,
    fresh: || Database::with(&FenceTable::default().trigger_sql(&Trigger::on("value"), &[])?),
    open: |url| Box::pin(async move { Ok(OfTrigger(postgres_client(url).await?)) }),
};
pub(super) const ROW_TRIGGER: SetUp<Database, OfTrigger> = SetUp {
    name: "trigger+rows",
    fresh: || {
        Database::with(&FenceTable::default().trigger_sql(&Trigger::on("value").by("id"), &[])?)
    },
    ..TRIGGER
};

pub(super) struct Database(PostgresServer);

impl Database {
    /// A database with the table `value`, and with whatever this SQL creates.
    pub(super) fn with(sql: &str) -> Result<Self, Failure> {
        let table =
            "CREATE TABLE value (id int PRIMARY KEY, text text); INSERT INTO value VALUES (1)";
        let server = postgres()?;
        server.superuser_sql(&format!("SET ROLE app; {table};\n{sql}"))?;
        Ok(Self(server))
    }
}

impl Storage for Database {
    fn address(&self) -> String {
        self.0.url("app", "app")
    }

    fn restart(&mut self) -> Result<(), Failure> {
        Ok(self.0.kill().and_then(|()| self.0.restart())?)
    }

    fn lose_state(&mut self) -> Result<(), Failure> {
        Ok(self.0.superuser_sql("DELETE FROM cerrojo.fence").map(drop)?)
    }
}

pub(super) struct OfTable(tokio_postgres::Client);

impl Client for OfTable {
    async fn read(&mut self, guard: &FencedGuard) -> Result<String, Rejection> {
        let (table, transaction) = (FenceTable::default(), self.0.transaction().await?);
        let admitted = match guard.share() {
            Share::Shared => table.under(guard).admit_read(&transaction, "value").await,
            _ => table.under(guard).admit(&transaction, "value").await,
        };
        admitted.map_err(of_table)?;
        let value = transaction.query_one(READ, &[]).await?.get(0);
        Ok(transaction.commit().await.map(|()| value)?)
    }

    async fn write(
        &mut self,
        guard: &FencedGuard,
        value: String,
        checked: fn(),
    ) -> Result<(), Rejection> {
        let transaction = self.0.transaction().await?;
        FenceTable::default().under(guard).admit(&transaction, "value").await.map_err(of_table)?;
        checked();
        transaction.execute(WRITE, &[&value]).await?;
        Ok(transaction.commit().await?)
    }
}

pub(super) fn of_table(error: TableError) -> Rejection {
    match error {
        TableError::Stale(_) | TableError::OtherStore { .. } | TableError::ReadOnly(_) => {
            Rejection::Refused
        }
        other => other.into(),
    }
}

pub(super) struct OfTrigger(tokio_postgres::Client);

impl Client for OfTrigger {
    async fn read(&mut self, guard: &FencedGuard) -> Result<String, Rejection> {
        let transaction = self.0.transaction().await?;
        FenceTable::default().under(guard).present(&transaction).await?;
        transaction
            .batch_execute("SELECT cerrojo.fence_check('value', '1')")
            .await
            .map_err(of_trigger)?;
        let value = transaction.query_one(READ, &[]).await?.get(0);
        Ok(transaction.commit().await.map(|()| value)?)
    }

    async fn write(
        &mut self,
        guard: &FencedGuard,
        value: String,
        checked: fn(),
    ) -> Result<(), Rejection> {
        let transaction = self.0.transaction().await?;
        FenceTable::default().under(guard).present(&transaction).await?;
        transaction.execute(WRITE, &[&value]).await.map_err(of_trigger)?;
        checked();
        Ok(transaction.commit().await?)
    }
}

fn of_trigger(error: tokio_postgres::Error) -> Rejection {
    let is_refusal =
        error.code().is_some_and(|code| ["CR002", "CR005", "CR008"].contains(&code.code()));
    if is_refusal { Rejection::Refused } else { error.into() }
}
