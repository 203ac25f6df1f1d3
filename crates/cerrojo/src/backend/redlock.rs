//! Redlock, a majority of independent Redis servers: **approximate** locks, for efficiency, that go on when a node dies.
//!
//! The algorithm is the one of the Redis documentation ("Distributed Locks with Redis"). The client takes the
//! precautions that it asks of operators. The features follow RedLock.NET. A lock has one holder as long as clocks run
//! at about the same rate, pauses are shorter than the validity that is left, and no majority forgets a grant; where a
//! double run would corrupt data, take a fenced store. In short (docs/backends/redlock.md has all of it):
//!
//! * All nodes are asked at once, and the majority decides. A dead node costs its time limit at most.
//! * A renewal needs a majority that still has the lock, and then restores it on the other nodes. It never rebuilds a
//!   lost majority.
//! * A node that may have restarted has no vote until all leases that it may have forgotten have ended.
//! * A reader needs a majority too, and stands behind a writer that waits. There are no permits.
//! * A refusal gives each node's reason.

mod backend;
mod ballot;
mod client;
mod config;
mod inspect;
mod node;
mod quarantine;
mod round;
mod script;
mod summary;

pub use backend::Redlock;
pub use client::RedlockLease;
pub use config::Builder;
pub use summary::{Failure, Status, Summary};
