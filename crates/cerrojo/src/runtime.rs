//! Time, randomness, tracing, forks, durable files and task scheduling. This module knows nothing of locks.

#[macro_use]
pub(crate) mod events;

pub(crate) mod backoff;
pub mod clock;
#[cfg_attr(not(feature = "object-store"), allow(dead_code, reason = "only buckets use all of it"))]
pub(crate) mod files;
pub(crate) mod flag;
pub(crate) mod mutex;
#[cfg_attr(not(feature = "etcd"), allow(dead_code, reason = "only some stores use it"))]
pub(crate) mod on_drop;
pub(crate) mod process;
pub(crate) mod rng;
pub(crate) mod scheduling;
pub(crate) mod timer;
#[cfg_attr(not(feature = "postgres"), allow(dead_code, reason = "only some stores use it"))]
pub(crate) mod unread;
