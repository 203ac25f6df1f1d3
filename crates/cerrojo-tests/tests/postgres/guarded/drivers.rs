//! The guard as a statement that the user's own driver sends.

#[path = "../../../examples/sqlx.rs"]
#[expect(dead_code, reason = "the test has its own tables, and needs no `main`")]
mod example;

use cerrojo::{Break, Error, ErrorKind, fence::Stale};
use cerrojo_tests::{Outcome, ttl};
use sqlx::{AssertSqlSafe, PgPool};

use super::{
    entering::{overtake, stale},
    site::{NAME, Site},
};

pub(crate) async fn a_transaction_of_sqlx_keeps_the_lock_and_refuses_an_overtaken_holder(
    site: Site,
) -> Outcome {
    let (store, locks) = site.locks().await?;
    let pool = PgPool::connect(&site.client_url_at(site.server.port())).await?;
    let old = locks.acquire(NAME).ttl(ttl(60_000)).await?;
    let new = overtake(&site).await?;
    let error = example::begin(&store, &old, &pool).await.unwrap_err().downcast::<Error>()?;
    let both = Stale { presented: old.token().get(), highest: new.token().get() };
    assert_eq!((error.kind(), stale(&error)), (ErrorKind::Lost, Some(both)), "{error}");

    let mut transaction = example::begin(&store, &new, &pool).await?;
    sqlx::query(AssertSqlSafe(site.add_one())).execute(&mut *transaction).await?;
    locks.break_lock(new.name(), Break::Now).await.expect_err("the transaction is open");
    transaction.commit().await?;
    assert_eq!(site.balance()?, 1);
    Ok(())
}

pub(crate) async fn the_statement_may_be_prepared_without_types_and_hides_the_owner(
    site: Site,
) -> Outcome {
    let ((store, locks), mut client) = (site.locks().await?, site.client().await?);
    let guard = locks.acquire("o'brien; --").ttl(ttl(60_000)).await?;
    let statement = store.guard_statement(&guard)?;
    let (name, owner, token) = (statement.name(), statement.owner(), statement.token());
    let transaction = client.transaction().await?;
    assert_eq!(transaction.execute(statement.sql(), &[&name, &owner, &token]).await?, 1);
    assert!(!format!("{statement:?}").contains(owner));
    assert!(statement.refusal("40001", None, None).is_none());
    Ok(transaction.commit().await?)
}
