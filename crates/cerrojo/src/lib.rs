//! Distributed locks that say what they promise.
//!
//! | | for | backends | guard | two holders at once? |
//! |---|---|---|---|---|
//! | **fenced** | correctness: a double run corrupts data | [`memory`], `local`, `postgres`, `etcd`, `zookeeper` | [`FencedGuard`], with a [`FencingToken`] | the resource refuses the older one |
//! | **approximate** | efficiency: a double run costs money | `redis`, `redlock` | [`ApproximateGuard`] | rare, but possible |
//!
//! Code that needs a token does not compile against an approximate lock. Each backend but `memory` is behind the feature of its name; `redlock`
//! comes with `redis`.
//!
//! ```no_run
//! # #[cfg(all(feature = "local", target_os = "linux"))]
//! # async fn example() -> cerrojo::Result<()> {
//! # async fn write(_: cerrojo::FencingToken, _: &[u8]) -> cerrojo::Result<()> { Ok(()) }
//! let locks = cerrojo::Locker::new(cerrojo::backend::local::Local::connect("/var/lib/app/locks").await?);
//! let guard = locks.acquire("invoices/42").await?;
//! guard.run(write(guard.token(), b"paid")).await??; // stops when the lease is lost
//! guard.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! Tested on Linux only. Everything but the `local` backend is written portably; elsewhere it is untested.
//!
//! [`memory`]: backend::memory

#![cfg_attr(docsrs, feature(doc_cfg))]

#[macro_use]
mod runtime;

pub mod backend;
#[cfg(feature = "conformance")]
pub mod conformance;
pub mod fence;
mod keeper;
mod kit;
mod locks;
pub mod spi;
mod values;

pub use keeper::{
    status::{LeaseState, LostSignal},
    watched,
};
pub use kit::sessions;
#[cfg(feature = "blocking")]
pub use locks::blocking;
pub use locks::{
    acquire::Acquire,
    any_guard::{AnyGuard, LockGuard},
    any_locker::AnyLocker,
    arguments::{IntoLockName, IntoTtl},
    connect::{Initialized, connect, init_store, init_store_sql, store_exists},
    fenced_locker::{ApproximateStore, FencedLocker, FencedStore},
    guard::{ApproximateGuard, FencedGuard, Guard},
    locker::Locker,
    options::Options,
    renewed::{AnyRenewed, Renewed},
    request::LockRequest,
};
pub use runtime::clock::{self, Deadline, Instant};
pub use spi::{
    BoundTo, Break, Wait,
    erased::{Erased, ErasedLease},
};
pub use values::{
    claim::Claim,
    error::{Error, ErrorKind, Result},
    holder::{HolderInfo, Identity, WaiterInfo},
    name::{InvalidName, LockName},
    owner::{InvalidId, OwnerId, StoreId},
    token::{FencedGrant, FencingToken, NoToken, Token},
    validity::{Drift, InvalidTtl, Ttl},
};
