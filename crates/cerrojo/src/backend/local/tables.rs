//! The tables, and the one step that each operation takes on them. Runs on the worker's thread, inside a transaction.

mod batch;
mod grants;
mod inspect;
mod jobs;
mod leases;
mod open;
mod order;
mod record;
mod shares;
#[cfg(test)]
mod tests;
mod tokens;
mod waiters;

pub(super) use batch::Tables;
pub(super) use grants::Conflict;
pub(super) use record::{AcquireStep, Ended, Granted, Peer, nanos, write_identity, write_proof};
pub(super) use waiters::Waiting;
