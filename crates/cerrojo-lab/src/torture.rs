//! Random faults on real processes, in two parts that run side by side.
//!
//! In `busy`, workers compete for three locks with short TTLs, under faults that never pause. That tests safety, but nearly
//! every refusal there has a holder and every error a fault. In `jobs`, a few users share each lock and faults are rare, so the
//! judge can ask for the reason of each setback.
//!
//! The jobs need a store of their own. A restore must wait for the longest TTL, and excuses every loss. On etcd and ZooKeeper
//! each election restarts all TTLs, so under constant faults a long lease would never end.
//!
//! `once` is a torture of its own, for jobs that run once for each period or key.

mod busy;
mod client_faults;
mod crew;
mod jobs;
mod last_restore;
mod links;
mod messages;
mod notes;
pub(crate) mod once;
mod part;
mod schedule;
mod server_faults;
mod site;
mod stalls;
mod worker;

use std::{
    io,
    panic::resume_unwind,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use crate::{judge::Ruling, servers::missing_programs};
pub(crate) use busy::{Busy, CYCLES_MIN, FAULTS_MIN, Sharing};
pub(crate) use jobs::{JOBS_MIN, Jobs, audit, run_program};
pub(crate) use part::{Failure, Judged, Plan};
pub(crate) use site::{Store, init_store};
pub(crate) use worker::work;

/// A stall excuses errors and losses. If the jobs stall for more of the time, a run without a finding is "not decided".
pub(crate) const STALLED_PERCENT_MAX: u64 = 50;

#[derive(Debug)]
pub(crate) struct Tortured {
    pub(crate) busy: Busy,
    pub(crate) jobs: Jobs,
}

impl Tortured {
    pub(crate) fn parts(&self) -> [&Judged; 2] {
        [&self.busy.judged, &self.jobs.judged]
    }

    pub(crate) fn ruling(&self) -> Ruling {
        let has_enough = self.busy.has_enough()
            && self.jobs.has_enough()
            && self.jobs.judged.stalled_percent <= STALLED_PERCENT_MAX;
        let enough = if has_enough { Ruling::Holds } else { Ruling::NotDecided };
        self.parts().map(Judged::ruling).into_iter().fold(enough, Ruling::max)
    }
}

pub(crate) fn run(plan: &Plan) -> io::Result<Tortured> {
    if let Some(advice) = missing_programs(&[("cc", "gcc")]) {
        return Err(io::Error::other(advice));
    }
    let is_over = AtomicBool::new(false);
    let (busy, jobs) = thread::scope(|scope| {
        let jobs = scope.spawn(|| jobs::run(plan, &is_over));
        let busy = busy::run(plan, || is_over.store(true, Ordering::Relaxed));
        is_over.store(true, Ordering::Relaxed);
        (busy, jobs.join().unwrap_or_else(|panic| resume_unwind(panic)))
    });
    Ok(Tortured { busy: busy?, jobs: jobs? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use super::{
        Failure, Sharing,
        schedule::{ClientFault, FaultKind, ServerFault},
    };
    use crate::history::Transcript;

    fn tortured(cycles: usize, kills: usize, failure: Option<Failure>) -> Tortured {
        let faults = [
            (FaultKind::Client(ClientFault::Kill), Some(kills)),
            (FaultKind::Server(ServerFault::Kill), None),
        ];
        let busy = Busy { cycles, ..Busy::new(Transcript::default(), faults.into(), failure) };
        let judged = Judged::new(Transcript::default(), None);
        Tortured { busy, jobs: Jobs { judged, done: 100, by_library: 1, by_command: Some(1) } }
    }

    #[test]
    fn too_few_cycles_faults_or_jobs_decide_nothing() {
        let mut enough = tortured(1000, 20, None);
        assert_eq!(enough.ruling(), Ruling::Holds);
        assert_eq!(tortured(999, 20, None).ruling(), Ruling::NotDecided);
        assert_eq!(tortured(1000, 19, None).ruling(), Ruling::NotDecided);
        enough.jobs.done = 99;
        assert_eq!(enough.ruling(), Ruling::NotDecided);
    }

    #[test]
    fn a_run_on_a_machine_that_mostly_stalls_decides_nothing() {
        let ruling = |percent| {
            let mut tortured = tortured(1000, 20, None);
            tortured.jobs.judged.stalled_percent = percent;
            tortured.ruling()
        };
        assert_eq!([50, 51].map(ruling), [Ruling::Holds, Ruling::NotDecided]);
    }

    #[test]
    fn a_run_with_shares_needs_readers() {
        let ruling = |readers| {
            let mut tortured = tortured(1000, 20, None);
            tortured.busy.sharing = Some(Sharing { readers, permits: 0, downgrades: 0 });
            tortured.ruling()
        };
        assert_eq!([999, 1000].map(ruling), [Ruling::NotDecided, Ruling::Holds]);
    }

    #[test]
    fn a_run_that_did_not_end_never_holds() {
        let ruling = |cycles, kills, failure| tortured(cycles, kills, Some(failure)).ruling();
        assert_eq!(ruling(1000, 20, Failure::Lab(String::new())), Ruling::NotDecided);
        assert_eq!(ruling(0, 0, Failure::Client(String::new())), Ruling::Violated);
    }
}
