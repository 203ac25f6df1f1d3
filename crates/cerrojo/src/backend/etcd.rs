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
//!
//! # Keys
//!
//! | Key below the prefix | Value | Removed |
//! |---|---|---|
//! | `NAME/LEASE/OWNER` | a holder or waiter: host, pid and label, as JSON | at release, or with the lease |
//! | `NAME/LEASE-shared/OWNER`, `NAME/LEASE-2of4/OWNER` | a reader; 2 of 4 permits | at release, or with the lease |
//! | `!session/LEASE` | `stands` for the lease of a detached lock, otherwise empty | with the lease |
//! | `!store` | the store id | after a restore |
//! | `!job/NAME`, not encoded | the record of a job's runs | by `prune`, when its time is over |
//!
//! `NAME` is percent-encoded outside `A-Z a-z 0-9 . _ -`, so `a/b` never joins the queue of `a`. An entry moves to
//! another lease by a rewrite of its key, which keeps the create revision.
//!
//! # Late requests
//!
//! Each request names a version, so a late one does nothing.
//!
//! * An acquisition names the version of the session's key, which is rewritten after a lost request.
//! * A move, release, break or guarded write names the version of the entry's key.
//! * Heartbeats change no version. So a release by owner id, or an immediate break, marks the key as broken before it
//!   deletes it. A late mark only makes the next renewal fail.
//!
//! # Cost
//!
//! | Operation | Cost |
//! |---|---|
//! | An open store | 1 thread and 1 connection; a second one during a reconnect |
//! | An uncontended lock | 2 transactions: acquire and release |
//! | The next task of a locker, if nobody else waits | 1 transaction, with the release before it |
//! | Waiting | 2 transactions and 1 read after a refused try; 1 transaction, 2 reads and no try with a TTL of up to 6 s |
//! | A reader or permit | 1 read of the whole queue, and 2 transactions unless it is refused |
//! | A downgrade | 1 read and 1 transaction |
//! | Renewals | 1 read for each lock; 1 heartbeat and 1 read for each lease |
//! | Watches | 1 for each lease and waiter (up to 8 for permits), and 1 more after a second of waiting |
//! | A waiting process | 1 read a second, to detect a frozen member; it also renews a lease with the lock's TTL |
//! | Listing locks | all keys of the prefix, in pages of 1,000 keys or about 1 MB |
//! | Concurrent look-ups of holders | 1 transaction for up to 64, which etcd logs as a write |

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
mod jobs;
mod keys;
mod link;
mod own_keys;
mod session;
mod waiting;
mod watches;
mod wire;

pub use backend::{Etcd, EtcdStore};
pub use config::Builder;
pub use entry::Entry;
pub use guarded::{HeldKey, Writes};
pub use session::EtcdSession;
