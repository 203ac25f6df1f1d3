//! Time, randomness, tracing, forks and task scheduling. This room knows nothing of locks.

pub(crate) mod mutex;
pub(crate) mod on_drop;
pub(crate) mod unread;
#[macro_use]
pub(crate) mod events;

pub(crate) mod backoff;
pub mod clock;
#[cfg_attr(not(feature = "object-store"), allow(dead_code, reason = "only buckets use all of it"))]
pub(crate) mod files;
pub(crate) mod flag;
pub(crate) mod process;
pub(crate) mod rng;
pub(crate) mod scheduling;
pub(crate) mod timer;
