//! Fenced locks on any store that can compare and swap one record. For authors of such backends.
//!
//! A store implements [`Records`]: it reads, writes, deletes and lists texts, and need not understand them. [`Engine`] makes a
//! [`Backend`](crate::spi::Backend) of that, with tokens, a queue, readers, permits, inspection and jobs. The example `cas_store` is a
//! whole store, and `docs/writing-a-store.md` says how to start from it.
//!
//! Each lock is one record, and each change is a write on the condition that the record is as it was read. The store ends no
//! lease: a client takes a lock over when it has seen no renewal for a whole TTL, on its own clock.
//!
//! In the source, `cas/change.rs` has the rules of a write, `cas/slot.rs` says when a lease ends, `cas/queue.rs` how
//! waiters take turns, and `cas/format.rs` describes the stored text.
#![cfg_attr(
    not(all(feature = "kubernetes", feature = "mysql", feature = "object-store")),
    allow(dead_code, unused_imports, unused_macros, reason = "each store uses only a part")
)]

mod backend;
mod change;
mod draft;
pub(crate) mod format;
pub(crate) mod forward;
mod inspect;
mod jobs;
mod lease;
mod queue;
mod records;
mod settings;
mod slot;
mod store;
#[cfg(test)]
mod tests;
mod waiting;

pub use self::{
    backend::Engine,
    lease::EngineLease,
    records::{Content, Key, Kind, Listed, Look, Page, Place, Records},
    settings::Settings,
};
pub(crate) use self::{records::Grant, store::read_id};
pub use crate::net::request::{Answer, Cause, RequestError};
