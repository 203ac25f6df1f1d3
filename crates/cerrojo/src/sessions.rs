//! The common part of stores with sessions, such as etcd and ZooKeeper. For authors of such backends.
//!
//! A process has a **session** at the store. The session ends after a TTL without a heartbeat. For each lock that the
//! process wants, it creates an **entry**, which ends with the session. The store queues the entries of a lock name in
//! order of arrival, and the first entry holds the lock. Each waiter watches only its predecessor. The store's number
//! of an entry is the fencing token. This is the recipe of ZooKeeper's documentation ("Locks") and of etcd's
//! `concurrency` package.
//!
//! A backend implements [`SessionStore`] and [`Session`]. [`Sessions`] makes a [`Backend`](crate::spi::Backend) of
//! them:
//!
//! * There is one session for each TTL that the store grants, [up to a limit](SESSIONS_MAX), or
//!   [one for each lock](Sharing::PerLock).
//! * One heartbeat serves all entries of a session.
//! * If nobody else waits, the next task of a locker gets its entry in the step that [removes the holder's](Session::swap).
//! * After a lost reply, an entry is found again by its owner. A removal that fails is retried until the entry or its
//!   session has gone.
//! * A lock that is detached, or renewed by its owner id, moves to a session of its own. A resumed lock moves to a
//!   session of the resuming process. Neither move shortens the lease. The keeper follows the lock, and moves it back
//!   shortly before the longer promise ends.
//!
//! A store that [has shares](SessionStore::has_shares) keeps a [`Share`](crate::Share) with each entry. An entry then holds when
//! the entries before it [leave enough](crate::spi::Load), so the holders are the head of the queue.
#![cfg_attr(
    not(all(feature = "etcd", feature = "zookeeper")),
    allow(dead_code, unused_imports, reason = "each store uses only a part")
)]

mod backend;
mod cleanup;
mod client;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
mod encoding;
mod entering;
mod lease;
mod live;
mod move_back;
mod moves;
mod pool;
mod runtime;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
mod shares;
mod store;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
mod versioned;
mod waiting;

pub use backend::Sessions;
#[cfg(feature = "zookeeper")]
pub(crate) use client::INSIST_FOR;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
pub(crate) use encoding::{decode_name, encode_name};
pub use lease::SessionLease;
pub use pool::{SESSIONS_MAX, Sharing};
pub use runtime::SessionRuntime;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
pub(crate) use shares::{Blockers, Outlook, count_holders, decode_share, encode_share};
pub use store::{
    Dismissal, FoundEntry, HeldEntry, Position, Session, SessionEnd, SessionStore, Swap, WEIGHT_MAX,
};
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
pub(crate) use versioned::{Removal, Repeats};
#[cfg(feature = "zookeeper")]
pub(crate) use waiting::WAITER_TTL;

/// Earlier names of [`SessionRuntime`], [`HeldEntry`] and [`Position`].
#[doc(no_inline)]
pub use HeldEntry as Standing;
#[doc(no_inline)]
pub use Position as Place;
#[doc(no_inline)]
pub use SessionRuntime as Home;

#[cfg(test)]
mod tests;
