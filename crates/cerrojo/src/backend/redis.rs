//! Redis, one logical server: **approximate** locks, for efficiency.
//!
//! A server that is paused, loses what it had acknowledged, or fails over to a replica that lacks a grant can give a lock
//! to two holders; so can a pause of the holder or a jump of the server's clock. Where a double run would corrupt data, take a fenced
//! store. What this one does promise (docs/backends/redis.md has all of it):
//!
//! * Acquire, renew and release are one script each: atomic, one round trip, checked for the owner. Concurrent calls
//!   are batched into one script. Every key has an expiry.
//! * Waiters queue in the server in order of arrival, and rarely poll. A release makes the first waiter the owner and
//!   notifies it, in the same script.
//! * Readers and holders of permits each have a lease of their own. Other clients see them as one holder.
//! * One connection serves everything, and every call has a time limit.
//!
//! The lock is from the Redis documentation (SET with NX and PX, and a release that compares). The queue with its
//! provisional hand-over is our own.
//!
//! # Keys
//!
//! | Key | Content | Expiry |
//! |---|---|---|
//! | `PREFIX:{NAME}` | `OWNER SINCE DETAILS`; `OWNER!...` once broken | the TTL |
//! | `PREFIX:{NAME}:line` | the queue, a sorted set of waiters | 6 s after the last heartbeat |
//! | `PREFIX:{NAME}:wants` | a hash of each waiter's request and channel | with the queue |
//! | `PREFIX:{NAME}:shares` | a hash of the readers or permits, and their sum | with the longest share |
//! | `PREFIX:{NAME}:ends` | the shares by their end, and in order of entry | with the longest share |
//! | `PREFIX:{NAME}:job` | a hash with the `record` of a job's runs | when the record's time is over |
//!
//! The braces put a lock's keys into one cluster slot. Each open store listens on a channel `PREFIX:waiter:RANDOM`. The shares are
//! not stored under the lock's key, because the `GET` of an older client would fail on a hash.
//!
//! # Hand-over
//!
//! A hand-over lasts 2 s at most, and the waiter renews before it returns the guard. A notification can be minutes late, so the
//! validity counts from that renewal. A waiter without a subscriber is skipped at once, except on a cluster, where each node counts
//! only its own subscribers.
//!
//! Another library's [`Format`] has no hand-over, because its clients poll with `SET NX` and would never find the lock free. There
//! a release deletes the key and notifies the first waiter.
//!
//! # Late requests
//!
//! A request can arrive after its own retry, or after another process has renewed the lease. An acquire therefore carries a
//! deadline, and a renewal never shortens a lease. Each renewal raises the lease's end, and a release or break acts only on the end
//! that it has seen. The scripts compute that end from `TIME` and `PTTL`, because existing ACL rules lack `PEXPIRETIME`. If the owner
//! id has never left its guard, no other process can have renewed the lease, and the release checks only the owner.
//!
//! # TLS
//!
//! TLS uses the program's rustls crypto provider, or `ring` if there is none. Only `rediss+cluster://` installs a provider for the
//! whole process, so install your own before you connect.

pub(super) mod answer;
mod backend;
pub(super) mod batch;
mod client;
mod cluster;
pub(super) mod config;
pub(super) mod dial;
pub(super) mod error;
pub(super) mod format;
pub(super) mod handshake;
pub(super) mod info;
pub(super) mod inspect;
pub(super) mod jobs;
pub(super) mod link;
mod replicas;
pub(super) mod script;
mod sentinels;
mod server;
pub(super) mod timing;
mod wire;

pub use backend::{Redis, RedisLease};
pub use config::Builder;
pub use format::Format;
pub use timing::TICK;
