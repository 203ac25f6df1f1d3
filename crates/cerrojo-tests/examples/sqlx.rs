//! A guarded transaction with sqlx: only the holder of the lock can make it.
//!
//! `cargo run -p cerrojo-tests -F guides --example sqlx -- postgres://app:secret@localhost/app`
//!
//! It makes the store's tables and a table `example_visit`, and adds one row to that.

use cerrojo::{FencedGuard, FencedLocker, backend::postgres::Postgres};
use sqlx::{AssertSqlSafe, PgPool, PgTransaction, postgres::PgDatabaseError};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let url = std::env::args().nth(1).ok_or("name a database: postgres://USER@HOST/DATABASE")?;
    cerrojo::init_store(&url, &[]).await?;
    let (store, pool) = (Postgres::connect(&url).await?, PgPool::connect(&url).await?);

    let guard = FencedLocker::new(store.clone()).acquire("visits").await?;
    let mut transaction = begin(&store, &guard, &pool).await?;
    sqlx::query("CREATE TABLE IF NOT EXISTS example_visit (at timestamptz)")
        .execute(&mut *transaction)
        .await?;
    sqlx::query("INSERT INTO example_visit VALUES (now())").execute(&mut *transaction).await?;
    transaction.commit().await?;
    println!("committed under token {}", guard.token());
    Ok(())
}

/// Begins a transaction. No other client is granted the lock until it has ended.
pub(crate) async fn begin(
    store: &Postgres,
    guard: &FencedGuard,
    pool: &PgPool,
) -> Result<PgTransaction<'static>, Error> {
    let statement = store.guard_statement(guard)?;
    let mut transaction = pool.begin().await?;
    let query = sqlx::query(AssertSqlSafe(statement.sql()))
        .bind(statement.name())
        .bind(statement.owner())
        .bind(statement.token());
    let Err(error) = query.execute(&mut *transaction).await else { return Ok(transaction) };
    let said =
        error.as_database_error().and_then(|said| said.try_downcast_ref::<PgDatabaseError>());
    match said.and_then(|said| statement.refusal(said.code(), said.detail(), said.hint())) {
        Some(refusal) => Err(refusal.into()),
        None => Err(error.into()),
    }
}
