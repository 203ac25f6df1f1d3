//! One torture: the workers, the lanes of faults beside each other, and the end.

use std::{
    collections::BTreeMap,
    io,
    panic::resume_unwind,
    sync::{Mutex, OnceLock, PoisonError},
    thread,
    time::Duration,
};

use cerrojo::{Deadline, OwnerId};
use cerrojo_testbed::temporary_folder;

use super::{
    client_faults,
    crew::{self, Crew, Terms, Worker},
    messages::{Turn, Workload},
    result::{Failure, Sharing, Tortured},
    schedule::{self, ClientFault, Drawn, FaultKind, ServerFault},
    server_faults,
    site::{Site, Store},
};
use crate::{
    history::Start,
    interrupt,
    judge::Ruling,
    servers::{Kind, missing_programs},
    stage::{PATIENCE, Stage},
};

/// Two workers for each lane of client faults. The one that is left has no fault of its own, so somebody always competes.
const WORKERS: usize = 5;
const WORKERS_PER_LANE: usize = 2;

pub(crate) struct Plan {
    pub(crate) store: Store,
    /// The run goes on after this time until each lane has had one round of faults.
    pub(crate) length: Duration,
    pub(crate) seed: u64,
    /// Whether readers and permits take turns too.
    pub(crate) has_shares: bool,
    pub(crate) command: String,
    /// Whether to keep the history and the logs of a run that finds nothing.
    pub(crate) keeps: bool,
}

pub(crate) fn run(plan: &Plan) -> io::Result<Tortured> {
    if let Some(advice) = missing_programs(&[("cc", "gcc")]) {
        return Err(io::Error::other(advice));
    }
    let locks = lock_names(&plan.store);
    let site = Site::open(&plan.store, &locks[0])?;
    let stage = Stage::new(start(plan, &site))?;
    let offers = temporary_folder("lab-offers-")?;
    let (workload, seed) = (workload(plan), plan.seed);
    let terms = Terms { site: &site, offers: offers.path(), locks: &locks, workload, seed };
    let crew = Crew::start(&stage, &terms, WORKERS)?;
    let lanes = Lanes::new(&stage, &site, &crew, plan);
    let (faults, failure) = lanes.run();
    // A worker that has crashed cannot be stopped, and its failure is known already.
    crew.all().iter_mut().for_each(|worker| drop(worker.child.kill()));
    drop(crew);
    stage.step("all workers have ended; judging")?;
    let mut tortured = Tortured::new(stage.read()?, faults, failure);
    tortured.sharing = plan.has_shares.then(|| Sharing::of(&tortured.history));
    let has_failed = tortured.failure.is_some() || tortured.judgement.ruling() > Ruling::Holds;
    if plan.keeps || has_failed {
        site.servers().map_or(Ok(()), |servers| servers.keep_logs(stage.folder()))?;
        tortured.kept = Some(stage.keep()?);
    }
    Ok(tortured)
}

fn workload(plan: &Plan) -> Workload {
    match &plan.store {
        _ if !plan.has_shares => Workload::Exclusive,
        Store::Kind(Kind::Redlock) => Workload::Readers,
        Store::Url(url) if url.starts_with("redlock") => Workload::Readers,
        _ => Workload::ReadersAndPermits,
    }
}

/// In somebody's store, the names are ones that no other program or run uses.
fn lock_names(store: &Store) -> [String; 3] {
    let prefix = match store {
        Store::Kind(_) => "lock".to_owned(),
        Store::Url(_) => format!("cerrojo-lab-{}", OwnerId::random().short()),
    };
    ["a", "b", "c"].map(|lock| format!("{prefix}-{lock}"))
}

fn start(plan: &Plan, site: &Site) -> Start {
    let about = format!(
        "{WORKERS} workers take turns at 3 locks, with TTLs of 1 s and 2 s. Seed {}.",
        plan.seed
    );
    Start {
        at_ns: 0,
        title: format!("Torture of {}", plan.store),
        about: vec![about],
        command: Some(plan.command.clone()),
        servers: site.servers().map(|servers| servers.names()).unwrap_or_default(),
    }
}

type Counts = BTreeMap<FaultKind, Option<usize>>;

struct Lanes<'a> {
    stage: &'a Stage,
    site: &'a Site,
    crew: &'a Crew,
    seed: u64,
    end: Deadline,
    counts: Mutex<Counts>,
    /// The first one ends all lanes.
    failure: OnceLock<Failure>,
}

impl<'a> Lanes<'a> {
    fn new(stage: &'a Stage, site: &'a Site, crew: &'a Crew, plan: &Plan) -> Self {
        let kinds =
            [ClientFault::ALL.map(FaultKind::Client), ServerFault::ALL.map(FaultKind::Server)];
        let counts = kinds.into_iter().flatten().map(|kind| (kind, site.can(kind).then_some(0)));
        let (counts, end) = (Mutex::new(counts.collect()), Deadline::after(plan.length));
        Self { stage, site, crew, seed: plan.seed, end, counts, failure: OnceLock::new() }
    }

    fn run(self) -> (Counts, Option<Failure>) {
        thread::scope(|scope| {
            let groups = (1..).zip(self.crew.workers.chunks_exact(WORKERS_PER_LANE));
            let lanes = &self;
            let threads =
                groups.map(|(lane, workers)| scope.spawn(move || lanes.of_clients(lane, workers)));
            let threads: Vec<_> = threads.collect();
            self.of_servers();
            threads
                .into_iter()
                .for_each(|lane| lane.join().unwrap_or_else(|panic| resume_unwind(panic)));
        });
        if self.failure.get().is_none() {
            let recovered = self.all_recover();
            if recovered.is_err() {
                // No worker is to blame if somebody's own server has gone.
                self.note(self.site.answers(), Failure::Lab);
            }
            self.note(recovered, Failure::Worker);
        }
        (
            self.counts.into_inner().unwrap_or_else(PoisonError::into_inner),
            self.failure.into_inner(),
        )
    }

    fn of_clients(&self, lane: u64, workers: &[Mutex<Worker>]) {
        let forced = self.force_all(&ClientFault::round(), FaultKind::Client, lane, |fault| {
            let worker = workers.get(fault.target(workers.len())).ok_or(io::ErrorKind::NotFound)?;
            client_faults::force(self.stage, &mut crew::take(worker), fault, self.crew.locks)
        });
        self.note(forced, Failure::Worker);
    }

    fn of_servers(&self) {
        let Some(servers) = self.site.servers() else { return };
        let forced = self.force_all(&ServerFault::ALL, FaultKind::Server, 0, |fault| {
            server_faults::force(self.stage, servers, self.crew, fault)
        });
        self.note(forced, Failure::Lab);
    }

    fn force_all<K: Copy>(
        &self,
        kinds: &[K],
        kind_of: fn(K) -> FaultKind,
        lane: u64,
        force: impl Fn(&Drawn<K>) -> io::Result<()>,
    ) -> io::Result<()> {
        let kinds: Vec<_> =
            kinds.iter().copied().filter(|kind| self.site.can(kind_of(*kind))).collect();
        let round = kinds.len();
        for (count, fault) in schedule::lane(kinds, self.seed, lane).enumerate() {
            if self.failure.get().is_some() || (count >= round && self.end.has_passed()) {
                break;
            }
            interrupt::sleep(fault.rest)?;
            force(&fault)?;
            let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
            *counts.entry(kind_of(fault.kind)).or_default().get_or_insert(0) += 1;
        }
        Ok(())
    }

    /// After the last fault, each worker must get each lock again.
    fn all_recover(&self) -> io::Result<()> {
        self.stage.step("no more faults; each worker must get each lock again")?;
        for (mut worker, lock) in self.each_worker_and_lock() {
            if !worker.lead_to(Turn::Write, lock, PATIENCE)? {
                let name = worker.child.name();
                return Err(io::Error::other(format!(
                    "{name} got no lock for {PATIENCE:?} after the last fault"
                )));
            }
            worker.go()?;
        }
        Ok(())
    }

    fn each_worker_and_lock(
        &self,
    ) -> impl Iterator<Item = (std::sync::MutexGuard<'_, Worker>, usize)> {
        let locks = 0..self.crew.locks;
        locks
            .flat_map(|lock| self.crew.workers.iter().map(move |worker| (crew::take(worker), lock)))
    }

    fn note(&self, ended: io::Result<()>, failure: fn(String) -> Failure) {
        if let Err(error) = ended {
            self.failure.get_or_init(|| failure(error.to_string()));
        }
    }
}
