//! Fenced locks in one table of MySQL or MariaDB, and transactions that only a lock's holder can commit.
//!
//! ```no_run
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> cerrojo::Result<()> {
//! use cerrojo::{FencedLocker, backend::mysql::MySql};
//!
//! // `init` makes the table. Once it is there, `MySql::connect` is enough.
//! let locks = FencedLocker::new(MySql::builder("mysql://app:secret@db.example/app").init().await?);
//! let guard = locks.acquire("nightly-report").await?;
//! println!("token {}", guard.token());
//! # Ok(())
//! # }
//! ```
//!
//! `docs/backends/mysql.md` has the URL, the grants and the costs. The locks are those of [`cas`](crate::cas). In the source,
//! `mysql/table.sql` describes the rows, and `mysql/table.rs` has the statements.

mod backend;
mod builder;
mod config;
mod error;
mod guarded;
mod poller;
mod pool;
mod rows;
mod session;
mod table;

pub use self::{
    backend::{MySql, MySqlLease},
    builder::Builder,
    guarded::{GuardStatement, GuardedTransaction},
};
