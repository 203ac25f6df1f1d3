//! Random faults on real processes that take turns at counters.
//!
//! A fault at a random moment nearly always hits a client that waits. So the schedule names a step for each fault: the worker goes
//! to that step and says so, and only then the fault is forced.

mod client_faults;
mod crew;
mod messages;
mod result;
mod run;
mod schedule;
mod server_faults;
mod site;
mod worker;

pub(crate) use result::{FAULTS_MIN, Failure, Sharing, TURNS_MIN, Tortured};
pub(crate) use run::{Plan, run};
pub(crate) use site::Store;
pub(crate) use worker::work;
