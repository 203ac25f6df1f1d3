//! Locks for a program without async code (feature `blocking`).
//!
//! Each [`connect`] starts one thread with a runtime of its own. That thread renews the leases while the caller's threads work.
//! It ends with the last clone of the locker and the last guard. If the store does not answer, dropping the last of them waits for
//! up to 4 s, after the 5 s for the release of a guard.
//!
//! ```
//! use std::time::Duration;
//!
//! let locks = cerrojo::blocking::connect("memory:")?.into_fenced()?;
//! let guard = locks.request("report").ttl(Duration::from_secs(10)).acquire()?;
//! for page in 1..=3 {
//!     guard.check()?; // nothing can stop blocking work, so it asks between its steps
//!     println!("page {page} under token {}", guard.token());
//! }
//! # Ok::<(), cerrojo::Error>(())
//! ```
//!
//! A forked child does not have the thread. Its calls fail with [`Invalid`](crate::ErrorKind::Invalid), and it releases
//! none of its parent's locks: connect again in the child. ZooKeeper's driver does not survive a fork, so with
//! ZooKeeper connect only after the fork.

mod guard;
mod locker;
mod once;
mod passing;
mod request;
mod thread;

pub use self::{
    guard::{AnyGuard, FencedGuard, Guard, Guards},
    locker::{AnyLocker, FencedLocker, Leaders, Locker, connect, connect_with},
    once::OnceRequest,
    passing::{PassingGuard, PassingRequest},
    request::{AcquireAll, AcquireAny, LockRequest},
};
