//! Fences in a table, for resources that are kept in any PostgreSQL database.
//!
//! The first statement of your own transaction checks, raises and locks the fence's row, so check and access are one step. The
//! lock can be in any fenced store. If it is in this same database, a [guarded
//! transaction](crate::backend::postgres::Postgres::transaction) needs no fence. Programs in other languages use `sql/fence.sql`,
//! which is the whole fence.
//!
//! ```no_run
//! # use cerrojo::{FencedGuard, fence::postgres::FenceTable};
//! # async fn book(guard: FencedGuard, mut client: tokio_postgres::Client) -> Result<(), Box<dyn std::error::Error>> {
//! let fence = FenceTable::default();
//! fence.init(&mut client, &["app"]).await?;      // once
//!
//! let transaction = client.transaction().await?;
//! fence.under(&guard).admit(&transaction, "account/7").await?;
//! transaction.execute("UPDATE account SET balance = balance - 10 WHERE id = 7", &[]).await?;
//! transaction.commit().await?;
//! # Ok(())
//! # }
//! ```
//!
//! A program that skips `admit` writes past this fence. A [`Trigger`] on the table prevents that.

pub(super) mod table;
mod trigger;

pub use self::{table::FenceTable, trigger::Trigger};
pub use super::table_error::TableError;
