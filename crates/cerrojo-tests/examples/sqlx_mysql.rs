//! A guarded transaction and a fence in MySQL or MariaDB, with sqlx.
//!
//! `cargo run -p cerrojo-tests -F guides --example sqlx_mysql -- mysql://app:secret@localhost/app`
//!
//! It makes the store's table, a fence table and a table `example_visit`, and adds two rows to that.

use cerrojo::{FencedGuard, FencedLocker, backend::mysql::MySql, fence::mysql::FenceTable};
use sqlx::{AssertSqlSafe, MySqlPool, MySqlTransaction};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    visit(&std::env::args().nth(1).ok_or("name a database: mysql://USER@HOST/DATABASE")?).await
}

pub(crate) async fn visit(url: &str) -> Result<(), Error> {
    let (store, pool) = (MySql::builder(url).init().await?, MySqlPool::connect(url).await?);
    // DDL commits the open transaction, so it comes first.
    let visits = "CREATE TABLE IF NOT EXISTS example_visit (at DATETIME) ENGINE = InnoDB";
    sqlx::raw_sql(AssertSqlSafe(FenceTable::default().init_sql(&[])? + visits))
        .execute(&pool)
        .await?;

    let guard = FencedLocker::new(store.clone()).acquire("visits").await?;
    let insert = || sqlx::query("INSERT INTO example_visit VALUES (NOW())");
    let mut transaction = guarded(&store, &guard, &pool).await?;
    insert().execute(&mut *transaction).await?;
    transaction.commit().await?;

    let mut transaction = fenced(&guard, "visits", &pool).await?;
    insert().execute(&mut *transaction).await?;
    transaction.commit().await?;
    println!("committed twice under token {}", guard.token());
    Ok(guard.release().await?)
}

/// Begins a transaction in the lock's own server. No other client is granted the lock until it has ended.
pub(crate) async fn guarded(
    store: &MySql,
    guard: &FencedGuard,
    pool: &MySqlPool,
) -> Result<MySqlTransaction<'static>, Error> {
    let (statement, mut transaction) = (store.guard_statement(guard)?, pool.begin().await?);
    let query = sqlx::query(AssertSqlSafe(statement.sql()));
    let query = statement.parameters().into_iter().fold(query, |query, value| query.bind(value));
    statement.check(query.execute(&mut *transaction).await?.rows_affected())?;
    Ok(transaction)
}

/// Begins a transaction behind the fence of a resource. The lock can be in any fenced store.
pub(crate) async fn fenced(
    guard: &FencedGuard,
    resource: &str,
    pool: &MySqlPool,
) -> Result<MySqlTransaction<'static>, Error> {
    let [lock, check] = FenceTable::default().admit_statements().map(|sql| {
        sqlx::query(AssertSqlSafe(sql)).bind(resource).bind(guard.store_id().to_string())
    });
    let mut transaction = pool.begin().await?;
    lock.execute(&mut *transaction).await?;
    let check = check.bind(guard.token().get()).bind(guard.name().as_str());
    match check.execute(&mut *transaction).await?.rows_affected() {
        1 => Ok(transaction),
        _ => Err("the fence has refused the token".into()),
    }
}
