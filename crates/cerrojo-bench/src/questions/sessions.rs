//! Cycles and hand-offs in a store with sessions, beside other locks in that store, and their cost for server and clients.

use std::{cell::RefCell, rc::Rc, time::Duration};

use cerrojo_bench::{
    fleet::{Cycle, Fleet, Job},
    peer::Peer,
    process::cpu_seconds,
};

use super::figures::{of_contest, rate, without_start};
use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question, length, pause},
};

const ROUNDS: u32 = 4;

/// A question to several peers, one after the other on one server; those that are not installed are left out. The first is the baseline.
fn question<S: Store>(
    args: &Args,
    (name, asks): (&'static str, &'static str),
    peers: &[Peer],
    run_once: impl Fn(Peer, &S) -> Result<Measurement> + 'static,
) -> Result<Question> {
    let baseline = peers.first().map_or("", |peer| peer.name());
    let mut question = Question::new(args, name, asks)?.compared_with(baseline, ROUNDS);
    let (server, run_once) = (Rc::<Server<S>>::default(), Rc::new(run_once));
    for peer in peers.iter().copied() {
        let (run_once, server) = (Rc::clone(&run_once), Rc::clone(&server));
        match peer.missing() {
            Some(why) => question.left_out.push(why),
            None => question.add(peer.name(), move || run_once(peer, &*server.running()?)),
        }
    }
    Ok(question)
}

/// An unused lock name. etcd remembers the old entries of a lock until its history is compacted.
pub(super) fn new_name() -> String {
    cerrojo::OwnerId::random().to_hex()
}

/// Measures a fleet's cycles and their cost, after a warm-up.
fn measure<S: Store>(
    server: &S,
    (peers, job): (&[Peer], &Job),
    length: Duration,
    measurement: impl FnOnce(Vec<Cycle>) -> Measurement,
) -> Result<Measurement> {
    let mut fleet = Fleet::start(&std::env::current_exe()?, peers, job)?;
    // The JIT compilers of sixteen JVMs need a long warm-up.
    let warm_up = if peers.contains(&Peer::Curator) { length * 4 } else { length / 2 };
    fleet.go()?;
    pause(warm_up);
    let before = Work::of(server, &fleet)?;
    pause(length);
    let after = Work::of(server, &fleet)?;
    let cycles = without_start(fleet.finish()?, warm_up);
    let count = cycles.len();
    Ok(after.of_a_cycle(&before, measurement(cycles), count))
}

/// A store to measure.
pub(super) trait Store: Sized + 'static {
    /// Starts one server, which syncs as in production.
    fn start() -> Result<Self>;

    /// Endless cycles on a lock of this name.
    fn job(&self, name: &str) -> Job;

    /// The server's counters since its start.
    fn counters(&self) -> Result<Counters>;

    /// The server's process id, if it runs.
    fn pid(&self) -> Option<u32>;
}

/// Started when it is first needed.
struct Server<S> {
    running: RefCell<Option<Rc<S>>>,
}

/// A server's own counters.
#[derive(Clone, Copy)]
pub(super) struct Counters {
    /// Messages that clients sent.
    pub(super) requests: f64,
    /// Disk syncs.
    pub(super) syncs: f64,
}

/// What a server and a fleet have done up to some instant.
struct Work {
    counters: Counters,
    server_s: f64,
    clients_s: f64,
}

impl<S> Default for Server<S> {
    fn default() -> Self {
        Self { running: RefCell::default() }
    }
}

impl<S: Store> Server<S> {
    fn running(&self) -> Result<Rc<S>> {
        let mut running = self.running.borrow_mut();
        if let Some(server) = &*running {
            return Ok(Rc::clone(server));
        }
        Ok(Rc::clone(running.insert(Rc::new(S::start()?))))
    }
}

impl Work {
    fn of<S: Store>(server: &S, fleet: &Fleet) -> Result<Self> {
        let pid = server.pid().ok_or("the server does not run")?;
        let clients = fleet.pids().into_iter().map(cpu_seconds);
        Ok(Self {
            counters: server.counters()?,
            server_s: cpu_seconds(pid)?,
            clients_s: clients.sum::<Result<f64>>()?,
        })
    }

    /// Adds the cost per cycle since `before`.
    fn of_a_cycle(&self, before: &Self, measurement: Measurement, cycles: usize) -> Measurement {
        let of_one = |after: f64, before: f64| vec![(after - before) / cycles.max(1) as f64];
        let us = |after: f64, before: f64| of_one(after * 1e6, before * 1e6);
        let (now, then) = (self.counters, before.counters);
        measurement
            .figure("requests of a cycle", "", of_one(now.requests, then.requests))
            .figure("syncs of a cycle", "", of_one(now.syncs, then.syncs))
            .figure("CPU of a cycle, server", "us", us(self.server_s, before.server_s))
            .figure("CPU of a cycle, clients", "us", us(self.clients_s, before.clients_s))
    }
}

const CYCLES_MS: u64 = 1_500;

/// Each task has its own lock.
pub(super) fn cycling<S: Store>(
    args: &Args,
    what: (&'static str, &'static str),
    peers: &[Peer],
    tasks: u32,
) -> Result<Question> {
    let length = length(args, CYCLES_MS);
    question(args, what, peers, move |peer, server: &S| measure_cycles(peer, server, tasks, length))
}

fn measure_cycles<S: Store>(
    peer: Peer,
    server: &S,
    tasks: u32,
    length: Duration,
) -> Result<Measurement> {
    let job = Job { tasks, own_names: true, ..server.job(&new_name()) };
    let rate_of =
        |cycles: Vec<_>| Measurement::default().figure("cycles", "1/s", vec![rate(&cycles)]);
    measure(server, (&[peer], &job), length, rate_of)
}

/// Long enough for a thousand hand-offs over all rounds at a hundred per second, as a 99th percentile needs.
const HAND_OFFS_MS: u64 = 2_500;

/// The processes contend for one lock, and ask again right after each release.
pub(super) fn contending<S: Store>(
    args: &Args,
    what: (&'static str, &'static str),
    peers: &[Peer],
    processes: usize,
) -> Result<Question> {
    let length = length(args, HAND_OFFS_MS);
    question(args, what, peers, move |peer, server: &S| contend(peer, server, processes, length))
}

fn contend<S: Store>(
    peer: Peer,
    server: &S,
    processes: usize,
    length: Duration,
) -> Result<Measurement> {
    let (peers, job) = (vec![peer; processes], server.job(&new_name()));
    measure(server, (&peers, &job), length, |cycles| of_contest(cycles, processes))
}
