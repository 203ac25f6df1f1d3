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

mod backend;
mod batch;
mod config;
mod connection;
mod dial;
mod entry;
mod error;
mod guarded;
mod inspect;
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
