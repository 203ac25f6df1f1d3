//! The user's side: lockers, guards, options, and opening a store by its URL.

pub(crate) mod acquire;
pub(crate) mod acquire_all;
pub(crate) mod acquire_any;
mod acquiring;
pub(crate) mod any_guard;
pub(crate) mod any_locker;
pub(crate) mod arguments;
#[cfg(feature = "blocking")]
pub mod blocking;
pub(crate) mod connect;
pub(crate) mod delegated;
pub(crate) mod fenced_locker;
mod first_runtime;
mod forward;
pub(crate) mod guard;
pub(crate) mod guards;
pub(crate) mod lead;
pub(crate) mod leaders;
pub(crate) mod locker;
mod name_list;
pub(crate) mod options;
pub(crate) mod renewed;
pub(crate) mod request;
mod self_wait;
