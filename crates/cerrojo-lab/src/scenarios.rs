//! Scenarios: faults that are forced on real servers, step by step, each with the verdicts that it must get.

mod catalogue;
mod clock_jump;
mod crash_before_fsync;
mod dead_waiter;
mod failover;
mod kit;
mod late_write;
mod leader_loss;
mod partition;
mod pause;
mod pooled_advisory_lock;
mod reply_after_pause;
mod runner;
mod selection;
mod split_brain;
mod summary;

pub(crate) use catalogue::SCENARIOS;
pub(crate) use kit::{Case, Lock, Scenario};
pub(crate) use runner::{Ending, Played, Runner};
pub(crate) use selection::{Filter, distinct};
pub(crate) use summary::summarize;
