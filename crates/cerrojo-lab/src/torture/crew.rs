//! The torture's side of its workers.

use std::{
    io, iter,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use cerrojo::Instant;
use cerrojo_testbed::ClockSkew;

use super::{
    links::Links,
    messages::{Cue, Cycle, Order, Setup, Workload},
    site::{Site, Variables},
};
use crate::{
    interrupt,
    stage::{Child, Stage},
};

/// How far ahead a client of the embedded store may set its clock. Tokens there follow the clients' wall clock, so a restore
/// must wait until the right time has passed the greatest token.
pub(super) const EMBEDDED_AHEAD_NS_MAX: i64 = 1_000_000_000;

/// S3 refuses a signature whose time is 15 minutes off.
const SIGNING_NS_MAX: i64 = 600_000_000_000;

/// The worker that uses the gateway. It is a patient one, since it needs time to find out what became of a write.
const BY_GATEWAY: usize = 3;

/// All workers. A fault locks the workers that it hits.
pub(super) struct Crew {
    pub(super) workers: Vec<Mutex<Worker>>,
    pub(super) locks: usize,
}

/// A place in the crew. After a kill, a new process takes it.
pub(super) struct Worker {
    pub(super) child: Child,
    setup: Setup,
    number: usize,
    lives: u64,
    cues: u64,
    /// A link for each server, and a last one for the storage.
    pub(super) links: Arc<Links>,
    clock: ClockSkew,
    variables: Variables,
    pub(super) is_embedded: bool,
}

/// What all workers of a run share.
pub(super) struct Terms<'a> {
    pub(super) site: &'a Site,
    pub(super) offers: &'a Path,
    pub(super) locks: &'a [String],
    pub(super) workload: Workload,
    pub(super) seed: u64,
}

impl Crew {
    pub(super) fn start(stage: &Stage, terms: &Terms<'_>, size: usize) -> io::Result<Self> {
        let workers = (1..=size).map(|number| Worker::start(stage, terms, number).map(Mutex::new));
        Ok(Self { workers: workers.collect::<io::Result<_>>()?, locks: terms.locks.len() })
    }

    /// Locks all workers, waiting until no other fault has any of them.
    pub(super) fn all(&self) -> Vec<MutexGuard<'_, Worker>> {
        self.workers.iter().map(take).collect()
    }
}

pub(super) fn take(worker: &Mutex<Worker>) -> MutexGuard<'_, Worker> {
    worker.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Worker {
    fn start(stage: &Stage, terms: &Terms<'_>, number: usize) -> io::Result<Self> {
        let ports = [terms.site.ports(), vec![stage.storage().port()]].concat();
        let links = Arc::new(Links::new(&ports, iter::repeat(Duration::ZERO))?);
        let mut ports = links.ports();
        let storage_port = ports.pop().unwrap_or_default();
        let url = terms.site.url_by_gateway(&ports).filter(|_| number == BY_GATEWAY);
        let url = url.unwrap_or_else(|| terms.site.url(&ports, number.is_multiple_of(2)));
        let setup = Setup {
            client: name(number, 1),
            url,
            history: stage.history().path().to_owned(),
            offers: terms.offers.to_owned(),
            storage_port,
            locks: terms.locks.to_vec(),
            workload: terms.workload,
            seed: terms.seed.wrapping_mul(1000).wrapping_add(number as u64),
        };
        let (clock, variables) = (ClockSkew::new()?, terms.site.variables());
        let child = spawn(stage, &setup, &clock, &variables)?;
        let is_embedded = terms.site.is_embedded();
        Ok(Self { child, setup, number, lives: 1, cues: 0, links, clock, variables, is_embedded })
    }

    /// Starts a new process in place of one that was killed.
    pub(super) fn replace(&mut self, stage: &Stage) -> io::Result<()> {
        self.lives += 1;
        self.setup.client = name(self.number, self.lives);
        self.setup.seed = self.setup.seed.wrapping_add(1 << 32);
        self.child = spawn(stage, &self.setup, &self.clock, &self.variables)?;
        Ok(())
    }

    /// Sends the worker to the step of `cycle`, and returns whether it got there within `limit`. Either way, [`go`](Self::go)
    /// must follow.
    pub(super) fn lead_to(
        &mut self,
        cycle: Cycle,
        lock: usize,
        limit: Duration,
    ) -> io::Result<bool> {
        self.cues += 1;
        self.child.tell(&Order::Cue(Cue { number: self.cues, cycle, lock }))?;
        let end = Instant::now() + limit;
        while Instant::now() < end {
            interrupt::check()?;
            if self.child.hear_within(interrupt::LOOK_EVERY)? == Some(self.cues) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn go(&mut self) -> io::Result<()> {
        self.child.tell(&Order::Go)
    }

    /// Moves the worker's clock. The offset stays, also for the processes that replace this one.
    pub(super) fn move_clock(&self, ahead_ns: i64) -> io::Result<()> {
        let ahead_ns_max = if self.is_embedded { EMBEDDED_AHEAD_NS_MAX } else { i64::MAX };
        let away_ns_max = if self.setup.url.starts_with("s3:") { SIGNING_NS_MAX } else { i64::MAX };
        self.clock.set_nanos(ahead_ns.min(ahead_ns_max).clamp(-away_ns_max, away_ns_max))
    }
}

fn name(number: usize, life: u64) -> String {
    format!("worker-{number}.{life}")
}

fn spawn(
    stage: &Stage,
    setup: &Setup,
    clock: &ClockSkew,
    variables: &Variables,
) -> io::Result<Child> {
    let mut command = Stage::this_program("worker");
    let mut child =
        stage.spawn(&setup.client, clock.apply(command.envs(variables.iter().copied())))?;
    child.tell(setup)?;
    Ok(child)
}
