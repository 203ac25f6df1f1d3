//! Fences in a table, for resources that are kept in any PostgreSQL database.
//!
//! The fence's row is checked, raised and locked by the first statement of the user's own transaction: check and access are one step. It knows nothing
//! of where the lock is. (Where the lock is in the very database, a [guarded transaction](crate::backend::postgres::Postgres::transaction)
//! needs no fence.) `sql/fence.sql` is all of it, for programs in other languages.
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

pub(super) mod error;
pub(super) mod table;
mod trigger;

pub use self::{error::TableError, table::FenceTable, trigger::Trigger};
