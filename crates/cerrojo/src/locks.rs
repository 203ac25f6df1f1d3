//! The user's side: lockers, guards, options, and opening a store by its URL.

pub(crate) mod connect;
pub(crate) mod guard;
pub(crate) mod locker;
pub(crate) mod options;
pub(crate) mod renewed;
