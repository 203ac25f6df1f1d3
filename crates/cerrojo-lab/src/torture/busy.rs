//! The part with busy locks: its workers, its faults, and what they have shown.
//!
//! Three lanes of faults run side by side: two for clients and one for servers. A seed repeats each lane's faults, but not how
//! the lanes interleave.

use std::{
    collections::BTreeMap,
    io,
    panic::resume_unwind,
    sync::{Mutex, OnceLock, PoisonError},
    thread,
};

use cerrojo::{Deadline, Share};
use cerrojo_testbed::temporary_folder;

use super::{
    client_faults,
    crew::{self, Crew, Terms, Worker},
    last_restore,
    messages::{Cycle, UNGUARDED, Workload},
    part::{Failure, Judged, Plan},
    schedule::{self, ClientFault, Drawn, FaultKind, ServerFault},
    server_faults,
    site::{Part, Site},
    stalls,
};
use crate::{
    history::{Call, History, Op, Transcript},
    interrupt,
    judge::{LIMIT, Rule, judge},
    servers::{Ability, Servers},
    stage::{PATIENCE, Stage},
};

/// With fewer cycles, or fewer faults of some kind, a run without a finding is "not decided".
pub(crate) const CYCLES_MIN: usize = 1000;
pub(crate) const FAULTS_MIN: usize = 20;

/// Two workers for each lane of client faults. The one that is left has no fault of its own, so somebody always competes.
const WORKERS: usize = 5;
const WORKERS_PER_LANE: usize = 2;

#[derive(Debug)]
pub(crate) struct Busy {
    /// The history and its verdicts, without the accesses to the unguarded counters.
    pub(crate) judged: Judged,
    /// How often a holder wrote its counters.
    pub(crate) cycles: usize,
    /// The updates that the unguarded counters lost. No lock promises that there are none.
    pub(crate) unguarded_losses: usize,
    /// The writes that a fence refused.
    pub(crate) stale_writes: usize,
    /// Set in a run with shares.
    pub(crate) sharing: Option<Sharing>,
    pub(crate) faults: Counts,
}

/// How often each kind of fault was forced; `None` for one that this store cannot have.
type Counts = BTreeMap<FaultKind, Option<usize>>;

/// How many shares of each kind the store granted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sharing {
    pub(crate) readers: usize,
    pub(crate) permits: usize,
    pub(crate) downgrades: usize,
}

/// Calls `on_end` after the last fault, since judging takes a while.
pub(super) fn run(plan: &Plan, on_end: impl FnOnce()) -> io::Result<Busy> {
    let site = Site::open(&plan.store, Part::Busy)?;
    let locks = ["a", "b", "c"].map(|lock| site.lock_name(lock));
    let about = format!("{WORKERS} workers compete for 3 locks, with TTLs of 1 s and 2 s.");
    let stage = site.stage(plan.start("busy locks", &about))?;
    let offers = temporary_folder("lab-offers-")?;
    let (workload, seed) =
        (if plan.has_shares { site.shares() } else { Workload::Exclusive }, plan.seed);
    let terms = Terms { site: &site, offers: offers.path(), locks: &locks, workload, seed };
    let (faults, failure) = stalls::watched(stage.history(), site.servers(), || {
        let crew = Crew::start(&stage, &terms, WORKERS)?;
        let ended = Lanes::new(&stage, &site, &crew, plan).run();
        // A worker that has crashed cannot be stopped, and its failure is known already.
        crew.all().iter_mut().for_each(|worker| drop(worker.child.kill()));
        io::Result::Ok(ended)
    })?;
    on_end();
    site.tell_tally(&stage)?;
    stage.step("all workers have ended; judging")?;
    let mut busy = Busy::new(stage.transcript()?, faults, failure);
    busy.sharing = plan.has_shares.then(|| Sharing::of(&busy.judged.run.history));
    busy.judged.keep(plan, stage, &site)?;
    Ok(busy)
}

impl Busy {
    pub(super) fn new(
        mut transcript: Transcript,
        faults: Counts,
        failure: Option<Failure>,
    ) -> Self {
        let is_unguarded =
            |call: &mut Call| call.ask.op.is_access() && call.ask.name.starts_with(UNGUARDED);
        let calls = transcript.history.calls.extract_if(.., is_unguarded).collect();
        let unguarded = History { calls, ..History::default() };
        let findings = judge(&unguarded, LIMIT).resource.findings;
        Self {
            cycles: writes(&unguarded).count(),
            unguarded_losses: findings.iter().filter(|one| one.rule == Rule::LostUpdate).count(),
            stale_writes: writes(&transcript.history).filter(|it| it.success().is_none()).count(),
            judged: Judged::new(transcript, failure),
            faults,
            sharing: None,
        }
    }

    pub(super) fn has_enough(&self) -> bool {
        self.cycles >= CYCLES_MIN
            && self.sharing.is_none_or(|sharing| sharing.readers >= CYCLES_MIN)
            && self.faults.values().flatten().all(|count| *count >= FAULTS_MIN)
    }
}

fn writes(history: &History) -> impl Iterator<Item = &Call> {
    history.calls.iter().filter(|call| call.ask.op == Op::Write)
}

impl Sharing {
    fn of(history: &History) -> Self {
        let asks = || history.calls.iter().filter(|it| it.success().is_some()).map(|it| &it.ask);
        Self {
            readers: asks().filter(|ask| ask.share == Some(Share::Shared)).count(),
            permits: asks().filter(|ask| matches!(ask.share, Some(Share::Permits(_)))).count(),
            downgrades: asks().filter(|ask| ask.op == Op::Downgrade).count(),
        }
    }
}

struct Lanes<'a> {
    stage: &'a Stage,
    site: &'a Site,
    crew: &'a Crew,
    seed: u64,
    is_brief: bool,
    end: Deadline,
    counts: Mutex<Counts>,
    /// The first failure ends all lanes.
    failure: OnceLock<Failure>,
}

impl<'a> Lanes<'a> {
    fn new(stage: &'a Stage, site: &'a Site, crew: &'a Crew, plan: &Plan) -> Self {
        let kinds = ClientFault::ALL.map(FaultKind::Client).into_iter();
        let kinds = kinds.chain(ServerFault::ALL.map(FaultKind::Server));
        let counts = kinds.map(|kind| (kind, site.can(kind).then_some(0)));
        let (counts, end) = (Mutex::new(counts.collect()), Deadline::after(plan.length));
        let Plan { seed, is_brief, .. } = *plan;
        Self { stage, site, crew, seed, is_brief, end, counts, failure: OnceLock::new() }
    }

    fn run(self) -> (Counts, Option<Failure>) {
        thread::scope(|scope| {
            let groups = (1..).zip(self.crew.workers.as_chunks::<WORKERS_PER_LANE>().0);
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
            let recovered = self.all_recover("the last fault");
            if recovered.is_err() {
                // No worker is to blame if the user's own server has gone.
                self.note(self.site.answers(), Failure::Lab);
            }
            self.note(recovered, Failure::Client);
        }
        if let Some(servers) = self.site.servers().filter(|it| it.can(Ability::Replace)) {
            // It comes only once, so it is not counted.
            let restore = FaultKind::Server(ServerFault::Restore);
            self.counts.lock().unwrap_or_else(PoisonError::into_inner).remove(&restore);
            if self.failure.get().is_none()
                && let Err(failure) = self.restore_at_last(servers)
            {
                self.failure.get_or_init(|| failure);
            }
        }
        (
            self.counts.into_inner().unwrap_or_else(PoisonError::into_inner),
            self.failure.into_inner(),
        )
    }

    fn of_clients(&self, lane: u64, workers: &[Mutex<Worker>]) {
        let kinds = if self.is_brief { ClientFault::half(lane) } else { ClientFault::round() };
        let forced = self.force_all(&kinds, FaultKind::Client, lane, |fault| {
            let worker = workers.get(fault.target(workers.len())).ok_or(io::ErrorKind::NotFound)?;
            client_faults::force(self.stage, &mut crew::take(worker), fault, self.crew.locks)
        });
        self.note(forced, Failure::Client);
    }

    fn of_servers(&self) {
        let Some(servers) = self.site.servers() else { return };
        let forced =
            self.force_all(&ServerFault::ALL, FaultKind::Server, 0, |fault| match fault.kind {
                ServerFault::Restore => {
                    server_faults::restore(self.stage, servers, self.crew, fault)
                }
                _ => server_faults::force(self.stage, self.site, fault),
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

    fn restore_at_last(&self, servers: &dyn Servers) -> Result<(), Failure> {
        let all_get_locks =
            |after| self.all_recover(after).map_err(|error| Failure::Client(error.to_string()));
        servers.back_up().map_err(|error| Failure::Lab(error.to_string()))?;
        all_get_locks("the backup")?;
        last_restore::force(self.stage, servers, self.crew)?;
        all_get_locks("the restore")
    }

    fn all_recover(&self, after: &str) -> io::Result<()> {
        self.stage.step(format!("after {after}, each worker must get each lock again"))?;
        for (mut worker, lock) in self.each_worker_and_lock() {
            if !worker.lead_to(Cycle::Write, lock, PATIENCE)? {
                let name = worker.child.name();
                return Err(io::Error::other(format!(
                    "{name} got no lock for {PATIENCE:?} after {after}"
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
