//! etcd: **fenced** locks on a consensus service.
//!
//! An entry in a lock's queue is a key with a lease. The oldest key holds the lock, with the readers or permits that fit
//! behind it. The main guarantees (all are in docs/backends/etcd.md):
//!
//! * The fencing token is the revision that created the key. A majority of the cluster has agreed on it.
//! * Before a grant, one transaction proves that the key exists, has a live lease, and that older keys leave enough.
//! * Waiters are served in order of arrival, and an exclusive one watches only its predecessor.
//! * One connection serves all locks and waiters. When its member fails, another member is used.
//! * [`Etcd::held_key`] makes writes to the same etcd that only the holder can make, whatever the clocks say.
//! * `etcdctl lock` and users of etcd's `concurrency` package share the queue.
//!
//! The recipe is that of the `concurrency` package; the proof before a grant, and how late requests are kept from taking effect, are our own.

mod backend;
mod batch;
mod client;
mod config;
mod connection;
mod entry;
mod error;
mod guarded;
mod handshake;
mod heartbeat;
mod inspect;
mod keys;
mod link;
mod session;
mod waiting;
mod watches;
mod wire;

pub use backend::{Etcd, EtcdStore};
pub use config::Builder;
pub use entry::Entry;
pub use guarded::{HeldKey, Writes};
pub use session::EtcdSession;
