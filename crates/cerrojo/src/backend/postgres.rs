//! PostgreSQL: **fenced** locks in the database that you already run.
//!
//! A lock table with a token. The main guarantees (all are in docs/backends/postgres.md):
//!
//! * Each operation is one statement: one round trip, one commit. Only the server's clock decides.
//! * A grant locks the name's row, then takes its token: the WAL timeline in the high bits, a sequence in the low bits.
//!   Tokens rise across expiry, pruning, crashes, promotion of a replica and point-in-time restore.
//! * Waiters queue in the database. A release makes the first one the owner and notifies it, in the same commit.
//! * Readers and holders of permits have a row each. The name's row stands for all of them.
//! * Three connections serve all locks and waiters. Concurrent requests are batched.
//! * [`Postgres::transaction`] begins a transaction that only the holder can commit, whatever the clocks say.
//!
//! The table with an owner and an expiry is folklore. The queue with its provisional hand-over, the tokens and the
//! guarded transaction are our own.

mod backend;
mod batch;
mod client;
mod config;
mod connection;
mod error;
mod guarded;
mod inspect;
mod lease;
mod listener;
mod pooler;
mod requests;
mod schema;
mod sweep;
mod tls;
mod worker;

pub use backend::Postgres;
pub use config::{Builder, Listen};
pub use guarded::{GuardStatement, GuardedTransaction};
pub use lease::PostgresLease;
