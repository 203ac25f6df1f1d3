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
pub(super) mod link;
mod replicas;
pub(super) mod script;
mod sentinels;
mod server;
pub(super) mod timing;

pub use backend::{Redis, RedisLease};
pub use config::Builder;
pub use format::Format;
pub use timing::TICK;
