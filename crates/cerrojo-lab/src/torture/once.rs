//! Five machines start the same scheduled jobs with `cerrojo run`, under faults by which the store loses nothing.
//!
//! Each job notes its own start in a file, and an auditor reads the store's records again and again. `once/ledger.rs` compares
//! both with the exit codes.

mod ledger;
mod machine;
mod timetable;

use std::{
    collections::BTreeMap,
    fs, io,
    panic::resume_unwind,
    path::PathBuf,
    process::Command,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, ScopedJoinHandle},
    time::Duration,
};

use cerrojo::Deadline;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use self::{
    ledger::Ledger,
    machine::{Machine, Setting},
    timetable::JOBS,
};
use super::{
    part::Plan,
    schedule::{self, ClientFault, Drawn, FaultKind, ServerFault},
    server_faults,
    site::{Part, Site},
};
use crate::{interrupt, judge::Ruling, servers::find_command, stage::PATIENCE};
pub(crate) use ledger::Tally;

/// With fewer started periods, a run without a finding is "not decided".
pub(crate) const PERIODS_MIN: usize = 1_000;
const MACHINES: u64 = 5;
/// The pause between two faults of servers is this many times as long as for the busy locks.
const CALM: u32 = 8;
/// The store remembers 20 runs of a job, which take 40 s or more.
const AUDIT_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Scheduled {
    pub(crate) tally: Tally,
    pub(crate) faults: BTreeMap<FaultKind, usize>,
    pub(crate) violations: Vec<String>,
    /// The folder with the starts and the logs, if it was kept.
    pub(crate) kept: Option<PathBuf>,
}

impl Scheduled {
    pub(crate) fn ruling(&self) -> Ruling {
        match (
            self.violations.is_empty(),
            self.tally.periods >= PERIODS_MIN && self.tally.retries > 0,
        ) {
            (false, _) => Ruling::Violated,
            (true, false) => Ruling::NotDecided,
            (true, true) => Ruling::Holds,
        }
    }
}

pub(crate) fn run(plan: &Plan) -> io::Result<Scheduled> {
    // During an outage the proxies keep some thousand connections, and the usual soft limit is 1,024.
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    let site = Site::open(&plan.store, Part::Once)?;
    let about = "Five machines, whose clocks are up to a minute apart, start the same jobs.";
    let stage = site.stage(plan.start("jobs that run once", about))?;
    let missing = "install `cerrojo` of this version beside the lab, or on the PATH";
    let program = find_command(stage.folder()).ok_or_else(|| io::Error::other(missing))?;
    let setting = Setting { stage: &stage, site: &site, program };
    let lanes = Lanes {
        machines: (0..MACHINES)
            .map(|number| Machine::new(&setting, number))
            .collect::<io::Result<_>>()?,
        setting: &setting,
        seed: plan.seed,
        end: Deadline::after(plan.length),
        is_over: AtomicBool::new(false),
        ledger: Mutex::default(),
    };
    let faults = lanes.run()?;
    site.tell_tally(&stage)?;
    stage.step("all jobs have ended; judging")?;
    interrupt::await_that("the last audit", PATIENCE, || Ok(lanes.audit()?.then_some(())))?;
    let starts = fs::read_to_string(setting.starts()).unwrap_or_default();
    let (tally, violations) = lanes.ledger().judge(&starts);
    drop(lanes);
    let mut scheduled = Scheduled { tally, faults, violations, kept: None };
    if plan.keeps || scheduled.ruling() == Ruling::Violated {
        site.servers().map_or(Ok(()), |servers| servers.keep_logs(stage.folder()))?;
        scheduled.kept = Some(stage.keep()?);
    }
    Ok(scheduled)
}

struct Lanes<'a> {
    setting: &'a Setting<'a>,
    machines: Vec<Machine<'a>>,
    seed: u64,
    end: Deadline,
    /// Set when the faults are over, or a lane has failed.
    is_over: AtomicBool,
    ledger: Mutex<Ledger>,
}

impl Lanes<'_> {
    /// Returns how often each fault has come.
    fn run(&self) -> io::Result<BTreeMap<FaultKind, usize>> {
        let Setting { stage, site, .. } = self.setting;
        let on_a_machine = |fault: &Drawn<_>| {
            self.machines
                .get(fault.target(self.machines.len()))
                .map_or(Ok(()), |it| it.force(fault))
        };
        let on_a_server = |fault: &Drawn<_>| server_faults::force(stage, site, fault);
        thread::scope(|scope| {
            let machines = self.machines.iter();
            let machines = machines
                .map(|machine| scope.spawn(|| self.or_stop(self.follow_timetable(machine))));
            let others = Vec::from_iter(
                machines.chain([scope.spawn(|| self.or_stop(self.keep_auditing()))]),
            );
            let of_servers = scope.spawn(|| {
                self.or_stop(self.force(
                    &ServerFault::OUTAGES,
                    FaultKind::Server,
                    CALM,
                    on_a_server,
                ))
            });
            let of_machines =
                self.or_stop(self.force(&ClientFault::ALL, FaultKind::Client, 1, on_a_machine));
            let of_servers = joined(of_servers);
            self.is_over.store(true, Ordering::Relaxed);
            others.into_iter().try_for_each(joined)?;
            Ok(of_machines?.into_iter().chain(of_servers?).collect())
        })
    }

    /// Forces faults until the time is over, and each kind has come once.
    fn force<K: Copy>(
        &self,
        kinds: &[K],
        kind_of: fn(K) -> FaultKind,
        calm: u32,
        force: impl Fn(&Drawn<K>) -> io::Result<()>,
    ) -> io::Result<BTreeMap<FaultKind, usize>> {
        let site = self.setting.site;
        // These machines have no storage on whose way a packet could be held back.
        let can = |kind| {
            site.can(kind)
                && (kind != FaultKind::Client(ClientFault::HoldPacket) || !site.ports().is_empty())
        };
        let kinds = Vec::from_iter(kinds.iter().copied().filter(|kind| can(kind_of(*kind))));
        let (round, mut counts) = (kinds.len(), BTreeMap::new());
        for fault in schedule::lane(kinds, self.seed, MACHINES + u64::from(calm)) {
            if !self.goes_on() || self.end.has_passed() && counts.len() == round {
                break;
            }
            interrupt::sleep(fault.rest * if self.end.has_passed() { 1 } else { calm })?;
            force(&fault)?;
            *counts.entry(kind_of(fault.kind)).or_default() += 1;
        }
        Ok(counts)
    }

    fn follow_timetable(&self, machine: &Machine<'_>) -> io::Result<()> {
        machine.follow_timetable(
            self.seed,
            || self.goes_on(),
            |exit| self.ledger().exits.push(exit),
        )
    }

    fn keep_auditing(&self) -> io::Result<()> {
        while self.goes_on() {
            self.audit()?;
            interrupt::sleep(AUDIT_EVERY)?;
        }
        Ok(())
    }

    /// Adds the store's runs to the ledger. False: the store did not answer for some job.
    fn audit(&self) -> io::Result<bool> {
        let (Setting { site, program, .. }, mut is_whole) = (self.setting, true);
        for job in &JOBS {
            let mut command = Command::new(program);
            command.envs(site.variables()).env("CERROJO_STORE", site.url(&site.ports(), false));
            let output =
                command.args(["--json", "jobs", "runs", &site.lock_name(job.name)]).output()?;
            is_whole &= matches!(output.status.code(), Some(0 | 1));
            self.ledger().add_runs(job.name, &String::from_utf8_lossy(&output.stdout))?;
        }
        Ok(is_whole)
    }

    fn goes_on(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed)
    }

    fn or_stop<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|_| self.is_over.store(true, Ordering::Relaxed))
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn joined<T>(lane: ScopedJoinHandle<'_, T>) -> T {
    lane.join().unwrap_or_else(|panic| resume_unwind(panic))
}
