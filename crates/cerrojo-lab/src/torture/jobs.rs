//! The part with jobs: a few users do random things to one lock, through the library and through the command.

mod acts;
mod auditor;
mod draw;
mod lanes;
mod let_go;
mod library;
mod program;
mod script;
mod user;
mod world;

pub(crate) use auditor::audit;
pub(super) use lanes::run;
pub(crate) use lanes::{JOBS_MIN, Jobs};
pub(crate) use program::run_program;
