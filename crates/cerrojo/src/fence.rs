//! The resource's side: refuses a holder that a newer one has overtaken.
//!
//! A lease alone cannot exclude: its holder may be frozen past the TTL, or its write late in the network. So
//! the resource remembers the greatest token it has seen and refuses smaller ones (Kleppmann, "How to do
//! distributed locking", 2016).
//!
//! **Admit at the first access under a grant, reads included.** If only writes raise the fence, updates are lost:
//! holder 34 reads, the late write of holder 33 still passes, and 34 then writes over it from what it read.
//!
//! **Readers** of a [shared](crate::Share::Shared) lock do not refuse each other. A reader passes unless a newer holder has
//! written; a write passes unless a newer holder has read or written. A reader's guard cannot write.
//!
//! **Holders of permits** count as writers, so at one fence they would refuse each other. Give each thing that one of them has
//! for itself a fence of its own. No fence counts permits.
//!
//! **A fence serves one lock name.** [`Under::of_lock`] makes it refuse the tokens of other names.
//!
//! [`Fence`] is the check itself. Ready for use are [a file](mod@file), [a log](mod@log), [a bare fence](mod@state) whose state
//! is a file. The features `postgres`, `mysql`, `redis` and `object-store` add fences for data in these servers. Each takes the grant
//! [in the same way](Under): `file.under(&guard).read()`. The feature `tower` adds a fence for HTTP services.

mod check;
mod disk;
#[cfg(test)]
mod edits;
mod error;
pub mod file;
mod format;
#[cfg(feature = "tower")]
pub mod http;
pub mod log;
#[cfg(feature = "mysql")]
pub mod mysql;
#[cfg(feature = "object-store")]
pub mod object;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(feature = "redis")]
pub mod redis;
pub mod state;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod table_error;

pub use self::{
    check::{Fence, OtherLock, Under},
    error::FileError,
};
pub use crate::values::presented::{NotAToken, PresentedGrant, PresentedToken, ReadOnly, Stale};
