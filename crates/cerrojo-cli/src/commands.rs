//! One file per command.

pub(crate) mod acquire;
pub(crate) mod break_lock;
pub(crate) mod completions;
pub(crate) mod downgrade;
pub(crate) mod fence;
pub(crate) mod jobs;
pub(crate) mod lab;
pub(crate) mod lead;
pub(crate) mod ls;
pub(crate) mod man;
pub(crate) mod prune;
pub(crate) mod release;
pub(crate) mod renew;
pub(crate) mod run;
#[cfg(feature = "serve")]
pub(crate) mod serve;
pub(crate) mod show;
pub(crate) mod store;
