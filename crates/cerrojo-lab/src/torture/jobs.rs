//! The part with jobs: a few users do random things to one lock, through the library and through the command.
//!
//! Several jobs run side by side, and now and then a server gets a fault.

mod acts;
mod auditor;
mod draw;
mod program;
mod script;
mod user;
mod world;

use std::{
    io,
    panic::resume_unwind,
    sync::{
        Barrier, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use cerrojo::{Deadline, Instant};
use cerrojo_testbed::{Cloud, Fork};

use super::{
    part::{Failure, Judged, Plan},
    schedule::{self, FaultKind, ServerFault},
    server_faults,
    site::{Part, Site, Store},
    stalls,
};
use crate::{interrupt, servers::find_command};
pub(crate) use auditor::audit;
use draw::{Job, Limits};
pub(crate) use program::run_program;
use user::Board;
use world::World;

/// With fewer jobs, a run without a finding is "not decided".
pub(crate) const JOBS_MIN: usize = 100;

/// How many jobs run at a time. They mostly wait.
const LANES: u64 = 12;
/// On SeaweedFS, two writes that collide in one job count as a stall of all jobs. With more lanes, stalls cover half of the
/// run.
const LANES_ON_SEAWEEDFS: u64 = 6;

/// The lanes of the busy locks have the numbers before this one.
const FIRST_LANE: u64 = 16;

/// The pause between two faults of servers is this many times as long as for the busy locks.
const CALM: u32 = 20;

/// A job may continue one of this many jobs before it.
const SEQUELS_MAX: usize = 4;

#[derive(Debug)]
pub(crate) struct Jobs {
    pub(crate) judged: Judged,
    pub(crate) done: usize,
    /// The steps that programs took.
    pub(crate) by_library: usize,
    /// The steps that scripts took. `None`: the program `cerrojo` is missing.
    pub(crate) by_command: Option<usize>,
}

impl Jobs {
    pub(super) fn has_enough(&self) -> bool {
        self.done >= JOBS_MIN
    }
}

/// Starts jobs until `is_over`, and at least one in each lane.
pub(super) fn run(plan: &Plan, is_over: &AtomicBool) -> io::Result<Jobs> {
    let site = Site::open(&plan.store, Part::Jobs)?;
    let about = format!(
        "Up to 5 programs and scripts share each lock, with TTLs up to {:?}.",
        site.ttl_max
    );
    let stage = site.stage(plan.start("jobs", &about))?;
    let (command, fork) = (find_command(stage.folder()), Fork::new()?);
    let (end, [by_library, by_command]) = (Deadline::after(plan.length), Default::default());
    let world =
        World { stage: &stage, site: &site, command, fork, end, is_over, by_library, by_command };
    let lanes = Lanes {
        world: &world,
        seed: plan.seed,
        done: AtomicUsize::new(0),
        failure: OnceLock::new(),
    };
    let mut auditor = auditor::start(&world)?;
    let is_seaweedfs = matches!(plan.store, Store::Bucket(_, Cloud::SeaweedFs));
    let count = if is_seaweedfs { LANES_ON_SEAWEEDFS } else { LANES };
    stalls::watched(stage.history(), site.servers(), || lanes.run(count));
    // The kill fails if the auditor has crashed.
    lanes.note(auditor.kill(), Failure::Client);
    stage.step("all jobs have ended; judging")?;
    let mut jobs = Jobs {
        judged: Judged::new(stage.transcript()?, lanes.failure.into_inner()),
        done: lanes.done.into_inner(),
        by_library: world.by_library.into_inner(),
        by_command: world.command.map(|_| world.by_command.into_inner()),
    };
    jobs.judged.keep(plan, stage, &site)?;
    Ok(jobs)
}

struct Lanes<'a> {
    world: &'a World<'a>,
    seed: u64,
    done: AtomicUsize,
    /// The first failure ends all lanes.
    failure: OnceLock<Failure>,
}

impl Lanes<'_> {
    fn run(&self, count: u64) {
        thread::scope(|scope| {
            for lane in 1..=count {
                scope.spawn(move || self.note(self.of_jobs(lane), Failure::Client));
            }
            self.note(self.of_servers(), Failure::Lab);
        });
    }

    fn goes_on(&self) -> bool {
        self.failure.get().is_none() && !self.world.is_over.load(Ordering::Relaxed)
    }

    fn of_servers(&self) -> io::Result<()> {
        let World { stage, site, .. } = self.world;
        let kinds =
            ServerFault::OUTAGES.into_iter().filter(|kind| site.can(FaultKind::Server(*kind)));
        // On etcd a stop may lose leases, and each such fault would excuse all that have a long TTL.
        let kinds = kinds.filter(|kind| *kind != ServerFault::Stop || !site.is_etcd());
        for fault in schedule::lane(kinds.collect(), self.seed, FIRST_LANE) {
            let due = Instant::now() + fault.rest * CALM;
            while self.goes_on() && Instant::now() < due {
                interrupt::sleep(interrupt::LOOK_EVERY)?;
            }
            if !self.goes_on() {
                break;
            }
            server_faults::force(stage, site, &fault)?;
        }
        Ok(())
    }

    fn of_jobs(&self, lane: u64) -> io::Result<()> {
        let site = self.world.site;
        let limits = Limits { ttl_max: site.ttl_max, shares: site.shares() };
        let (mut rng, mut boards) = (schedule::generator(self.seed, FIRST_LANE + lane), Vec::new());
        for number in (1..).take_while(|number| *number == 1 || self.goes_on()) {
            let (job, name) = (draw::job(&mut rng, limits), format!("{lane}.{number}"));
            let earlier = job.sequel_of.and_then(|pick| pick.checked_rem(boards.len()));
            let board =
                earlier.map_or_else(|| Board::new(site.lock_name(&name)), |it| boards.remove(it));
            self.play(&job, &name, &board)?;
            boards.truncate(SEQUELS_MAX - 1);
            boards.insert(0, board);
            self.done.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    fn play(&self, job: &Job, name: &str, board: &Board) -> io::Result<()> {
        let together = job.is_together.then(|| Barrier::new(job.users.len()));
        let (together, world) = (together.as_ref(), self.world);
        thread::scope(|scope| {
            let users = ('a'..).zip(&job.users).map(|(letter, user)| {
                scope.spawn(move || {
                    world.play(user, &format!("user-{name}{letter}"), board, together)
                })
            });
            let ended = Vec::from_iter(users).into_iter().map(|user| user.join());
            let ended =
                Vec::from_iter(ended.map(|it| it.unwrap_or_else(|panic| resume_unwind(panic))));
            ended.into_iter().collect::<io::Result<()>>()
        })?;
        let late = |user| world.play(user, &format!("user-{name}z"), board, None);
        job.latecomer.iter().try_for_each(late)?;
        // A job that only looks would otherwise keep the processor busy.
        interrupt::sleep(Duration::from_millis(500))
    }

    fn note(&self, ended: io::Result<()>, failure: fn(String) -> Failure) {
        if let Err(error) = ended {
            self.failure.get_or_init(|| failure(error.to_string()));
        }
    }
}
