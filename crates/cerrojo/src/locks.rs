//! The user's side: lockers, guards, options, and opening a store by its URL.

mod acquiring;
pub(crate) mod any_guard;
pub(crate) mod any_locker;
#[cfg(feature = "blocking")]
pub mod blocking;
pub(crate) mod connect;
pub(crate) mod delegated;
pub(crate) mod fenced_locker;
mod first_runtime;
pub(crate) mod guard;
pub(crate) mod guards;
mod jobs;
pub(crate) mod leaders;
pub(crate) mod locker;
pub(crate) mod once;
pub(crate) mod options;
pub(crate) mod passing;
pub(crate) mod renewed;
pub(crate) mod request;
mod self_wait;
pub(crate) mod sets;
