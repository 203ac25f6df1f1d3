//! Random faults on real processes, in two parts that run side by side, each on a store of its own.
//!
//! In `busy`, workers take turns at three locks with short TTLs, under faults that never pause. That tests safety, but nearly every
//! refusal there has a holder and every error a fault. In `jobs`, a few users share each lock and faults are rare, so the judge
//! can ask for the reason of each setback.

mod bounds;
mod busy;
mod client_faults;
mod crew;
mod jobs;
mod links;
mod messages;
mod notes;
mod plan;
mod result;
mod run;
mod schedule;
mod server_faults;
mod site;
mod stalls;
mod worker;

pub(crate) use busy::{Busy, FAULTS_MIN, Sharing, TURNS_MIN};
pub(crate) use jobs::{JOBS_MIN, Jobs, audit, run_program};
pub(crate) use plan::Plan;
pub(crate) use result::{Failure, Judged};
pub(crate) use run::{STALLED_PERCENT_MAX, Tortured, run};
pub(crate) use site::{Store, init_store};
pub(crate) use worker::work;
