//! ZooKeeper: fenced locks on a consensus service.
//!
//! The recipe is from ZooKeeper's documentation. Each client creates an ephemeral sequential node below the lock's
//! node. The first one holds the lock, and each watches its predecessor. Our additions (details are in
//! docs/backends/zookeeper.md):
//!
//! * The fencing token is the id of the transaction that created the holder's node. It rises as long as the data
//!   survive.
//! * A lock is valid for two thirds of the session timeout, from before a heartbeat that reached the leader. A
//!   disconnect is a risk, not a loss.
//! * Readers and permits say their share in their node's name, and hold when the nodes before them leave enough.
//! * A retry never takes effect twice: the leader's order shows what the first request did.
//! * Curator's `InterProcessMutex` and kazoo's `Lock` on the same path exclude ours: see [`Format`].
//! * There is one connection for each TTL in use, and one more.
//!
//! # Nodes
//!
//! | Node below the root | Kind | Content |
//! |---|---|---|
//! | `!store` | persistent | the store id |
//! | `!jobs/NAME` | persistent | the record of a job's runs |
//! | `NAME` | container | none; version 1 if a grant may replace it |
//! | `NAME/_c_OWNER-SESSION-lock-SERIAL-lock-0000000007` | ephemeral | JSON: host, pid, label, `ttl_ms`, `broken`, `downgraded` |
//! | `NAME/_c_OWNER-SESSION-lock-SERIAL-shared-lock-0000000008` | ephemeral | a reader's JSON; permits have `2of4` for `shared` |
//!
//! `NAME` is percent-encoded outside `A-Z a-z 0-9 . _ -`. The last ten digits give the order. The token's upper half is
//! the leader's epoch, and its lower half counts that leader's writes. `SERIAL` counts the entries of the session, so that no name is
//! ever reused. Entries of earlier releases may have none.
//!
//! An ephemeral node cannot change its session. So a move replaces it, in one `multi`, by a node with the same digits
//! and with the old `token` in its content.
//!
//! # Late requests
//!
//! The leader orders a session's writes, and refuses those from a connection that the session has left. So the reply to
//! a write proves that all earlier requests are decided. A read does not, even after `sync`.
//!
//! * A retried acquisition creates another entry, keeps the first and deletes the rest.
//! * A cancelled acquisition sends an empty write, and then lists and deletes its entries.
//! * A release names a node whose name is never reused.
//! * A move, break, downgrade or guarded write also names the node's version.
//!
//! # Cost
//!
//! | Operation | Cost |
//! |---|---|
//! | An open store | 1 thread |
//! | A session | 1 connection and about 2 pings a second; it closes after one TTL without use |
//! | Acquiring a free exclusive lock | 1 write; 2 if the client guesses wrongly whether the lock's node exists |
//! | A reader or permit, or any lock in another [`Format`] | 1 write, or 2 if its node is missing; first 1 read for a try or a TTL above 6 s |
//! | The next task of a locker, if nobody else waits | 1 write, with the release before it |
//! | A release | 1 write |
//! | A downgrade | 3 round trips and 2 writes |
//! | Waiting | 1 watch (up to 8 for permits), 1 read after each event, and 1 before the grant |
//! | Waiting with a TTL above 6 s | 1 more transaction; it takes the place of that last read |
//! | Waiting for over a second | 1 more watch; the unused session with the lock's TTL is closed until the grant, unless [waiters are ready](Builder::ready_waiters) |
//! | Renewals | 1 heartbeat for each TTL, and 1 read for each lock |
//!
//! Another session is opened for each 512 KiB of node paths, or about 3,900 locks with short names. Opening one may
//! take 5 s, or the call limit if that is longer. A silent server is left after 1.7 s at most. When the servers have no
//! free connection, `connect` retries for 3 s. So does a waiter whose lock is free; after that it loses its position.

mod backend;
mod batch;
mod config;
mod connection;
mod dial;
mod entry;
mod error;
mod free_locks;
mod guarded;
mod inspect;
mod jobs;
mod lock_nodes;
mod notes;
mod queue;
mod session;
#[cfg(feature = "zookeeper-tls")]
mod tls;
mod tree;
mod waiting;

pub use backend::{ZooKeeper, ZooKeeperStore};
pub use config::{Builder, Format};
pub use entry::Entry;
pub use guarded::{HeldNode, Writes};
pub use session::ZooKeeperSession;
