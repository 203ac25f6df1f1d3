//! A scenario's client: a process of its own that does one order at a time.

mod advisory;
mod etcd_lock_api;
mod gateway;
mod journal;
mod lock;
mod messages;
pub(crate) mod node_redlock;
mod orders;
mod ours;
mod turns;

pub(crate) use messages::{Access, Executor, Library, Order, Refusal, Reply, Setup, Status};
pub(crate) use orders::{ROLE, obey};
