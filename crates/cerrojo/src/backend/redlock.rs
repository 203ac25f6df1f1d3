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
//!
//! # Keys
//!
//! Each node has the keys of [one Redis](super::redis), and these:
//!
//! | Key | Content | Expiry |
//! |---|---|---|
//! | `PREFIX:kept` | the mark: since when the node has lost no data | 400 days after the last check |
//! | `PREFIX:{NAME}:line:version` | the owner, and the id of the latest renewal | with the lease |
//! | `PREFIX:{NAME}:line:broken:HASH` | nothing; `HASH` is the SHA-1 of a broken owner | after 1 minute |
//!
//! # Rounds, renewals and releases
//!
//! A *round* asks all nodes for their votes, and ends when the missing answers cannot change the result. A failed round is released
//! on all nodes. If its votes may remain on nodes that a majority needs, a task retries that release until they expire.
//! A refusal releases them too, and so does the clean-up after an error or after the end of the runtime. A request that ends with
//! them as its holder gets an error.
//! The next round has a new owner, so that a late release cannot remove its grant. A waiter's queue entry has a
//! separate id, and keeps its position over all rounds.
//!
//! A renewal puts the lease back on nodes that lack it, or two restarts among three nodes would end every long lease. Those nodes
//! count only from the next renewal on. Otherwise a holder could regain a lost majority after another client had held the lock. A
//! break bars these put-backs for a minute.
//!
//! Each node has its own end for a lease, so the end cannot serve as the version. Instead each renewal writes the same id on all
//! nodes, and a release names the last id that it saw.
//!
//! Any two majorities have a node in common, so a writer and a reader exclude each other. Writers ignore the queues' order, so
//! different orders on the nodes cause no deadlock.
//!
//! # Time limits
//!
//! | Operation | Longest time |
//! |---|---|
//! | Acquire, renew, downgrade or release on a node | `node_limit_ms`, and as long again if it must connect |
//! | A refused request that does not wait | 2 × `node_limit_ms`: vote and release |
//! | Connect, or read the holders | `call_limit_ms` for a majority, then 100 ms for the other nodes |
//! | List | `call_limit_ms` for each step of the scan, and for each name |
//! | Break | 3 × `call_limit_ms` |

mod backend;
mod ballot;
mod client;
mod config;
mod inspect;
mod jobs;
mod node;
mod owners;
mod quarantine;
mod round;
mod script;
mod summary;

pub use backend::Redlock;
pub use client::RedlockLease;
pub use config::Builder;
pub use summary::{Failure, Status, Summary};
