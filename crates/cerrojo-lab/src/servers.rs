//! The real servers of each kind of store, and the faults that the lab can force on them.

mod bucket;
mod client;
mod control;
mod etcd;
mod kind;
mod latest;
mod launch;
mod local;
mod logs;
mod members;
mod nginx;
mod postgres;
mod programs;
mod redis;
mod redlock;
mod zookeeper;

pub(crate) use bucket::Bucket;
pub use control::{Ability, Servers, Way};
pub use kind::Kind;
pub use launch::start;
pub(crate) use launch::start_without_restores;
pub(crate) use nginx::BehindNginx;
pub(crate) use programs::find_command;
pub use programs::{missing, missing_programs};
