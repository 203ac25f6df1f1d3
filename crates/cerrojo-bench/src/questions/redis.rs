//! One Redis beside other libraries, each on a fresh server: cycles, hand-offs, and the cost of idle waiters.

pub(super) mod server;

use std::{rc::Rc, time::Duration};

use cerrojo::Deadline;
use cerrojo_bench::{
    fleet::{Fleet, Job},
    peer::Peer,
};
use cerrojo_testbed::RedisServer;

use super::figures::{self, WAITERS, rate};
use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question, length, pause},
};
use server::Cores;

/// Every library that waits.
const WAITING: [Peer; 5] =
    [Peer::Ours, Peer::Rslock, Peer::RedisPy, Peer::NodeRedlock, Peer::PythonRedisLock];

const ROUNDS: u32 = 3;

/// A question to several peers; those that are not installed are left out.
pub(super) fn question(
    args: &Args,
    (name, asks): (&'static str, &'static str),
    peers: &[Peer],
    run_once: impl Fn(Peer) -> Result<Measurement> + 'static,
) -> Result<Question> {
    let mut question = Question::new(args, name, asks)?.compared_with(Peer::Rslock.name(), ROUNDS);
    let run_once = Rc::new(run_once);
    for peer in peers.iter().copied() {
        let run_once = Rc::clone(&run_once);
        match peer.missing() {
            Some(why) => question.left_out.push(why),
            None => question.add(peer.name(), move || run_once(peer)),
        }
    }
    Ok(question)
}

const CYCLING: [Peer; 6] =
    [Peer::Ours, Peer::Raw, Peer::Rslock, Peer::RedisPy, Peer::NodeRedlock, Peer::PythonRedisLock];

const CYCLES_MS: u64 = 600;

/// The rounds are short, and vary much.
const CYCLES_ROUNDS: u32 = 7;

pub(super) fn pinned(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 1 task, client and server on one core";
    Ok(cycling(args, ("redis-cycles-1", asks), 1, Cores::One)?.aiming_at("cycles", 1.0))
}

pub(super) fn of_16_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 16 tasks of one process, each its own name";
    Ok(cycling(args, ("redis-cycles-16", asks), 16, Cores::Any)?.aiming_at("cycles", 1.5))
}

pub(super) fn of_64_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 64 tasks of one process, each its own name";
    Ok(cycling(args, ("redis-cycles-64", asks), 64, Cores::Any)?.aiming_at("cycles", 1.7))
}

pub(super) fn apart_of_16_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 16 tasks, client and server each on a core of its own";
    cycling(args, ("redis-apart-16", asks), 16, Cores::Apart)
}

pub(super) fn apart_of_64_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 64 tasks, client and server each on a core of its own";
    cycling(args, ("redis-apart-64", asks), 64, Cores::Apart)
}

fn cycling(
    args: &Args,
    what: (&'static str, &'static str),
    tasks: u32,
    cores: Cores,
) -> Result<Question> {
    let length = length(args, CYCLES_MS);
    let peers: &[Peer] = if cores == Cores::Apart { &[Peer::Ours, Peer::Rslock] } else { &CYCLING };
    let question =
        question(args, what, peers, move |peer| measure_cycles(peer, tasks, cores, length))?;
    Ok(question.compared_with(Peer::Rslock.name(), CYCLES_ROUNDS))
}

fn measure_cycles(peer: Peer, tasks: u32, cores: Cores, length: Duration) -> Result<Measurement> {
    let redis = server::start(1)?;
    let job = Job { tasks, own_names: true, ..Job::new(&server::ports(&redis), "bench") };
    let fleet = Fleet::start(&std::env::current_exe()?, &[peer], &job)?;
    server::pin(&redis, &fleet, cores)?;
    server::reset(&redis)?;
    let (cycles, measurement) = server::measure(&redis, fleet, length)?;
    let measurement = measurement.figure("cycles", "1/s", vec![rate(&cycles)]);
    if tasks == 1 { with_requests(measurement, &redis, cycles.len()) } else { Ok(measurement) }
}

fn with_requests(
    measurement: Measurement,
    redis: &[RedisServer],
    cycles: usize,
) -> Result<Measurement> {
    let (work, cycles) = (server::work(redis)?, cycles.max(1) as f64);
    Ok(measurement.figure("round trips of a cycle", "", vec![work.reads / cycles]).figure(
        "commands of a cycle, in scripts too",
        "",
        vec![work.commands / cycles],
    ))
}

/// The length of a measurement in which the lock is released at once.
const AT_ONCE_MS: u64 = 1_000;

const HOLD_MS: u32 = 2;
const BETWEEN_MS: u32 = 20;

/// The numbers of processes and tasks that contend, and their timing.
#[derive(Clone, Copy)]
pub(super) struct Contest {
    nodes: usize,
    processes: usize,
    tasks: u32,
    hold_ms: u32,
    between_ms: u32,
    length: Duration,
}

pub(super) fn by_tasks(args: &Args) -> Result<Question> {
    let asks = "one lock, 16 tasks of one process that ask again right after each release";
    contest(args, ("redis-handoff-tasks", asks), by_16_tasks(length(args, AT_ONCE_MS)))
}

pub(super) fn by_processes(args: &Args) -> Result<Question> {
    let asks = "one lock, 16 processes that ask again right after each release";
    contest(args, ("redis-handoff-processes", asks), by_16_processes(length(args, AT_ONCE_MS)))
}

pub(super) fn held_by_tasks(args: &Args) -> Result<Question> {
    let asks = "one lock, 16 tasks of one process, 2 ms held and 20 ms between";
    contest(args, ("redis-held-tasks", asks), held(by_16_tasks(length(args, 1_500))))
}

pub(super) fn held_by_processes(args: &Args) -> Result<Question> {
    let asks = "one lock, 16 processes, 2 ms held and 20 ms between";
    // Longer than the others, since a 99th percentile wants a thousand waits.
    let length = length(args, 3_000);
    contest(args, ("redis-held-processes", asks), held(by_16_processes(length)))
}

pub(super) fn by_16_tasks(length: Duration) -> Contest {
    Contest { nodes: 1, processes: 1, tasks: 16, hold_ms: 0, between_ms: 0, length }
}

pub(super) fn by_16_processes(length: Duration) -> Contest {
    Contest { nodes: 1, processes: WAITERS, tasks: 1, hold_ms: 0, between_ms: 0, length }
}

fn held(contest: Contest) -> Contest {
    Contest { hold_ms: HOLD_MS, between_ms: BETWEEN_MS, ..contest }
}

fn contest(args: &Args, what: (&'static str, &'static str), contest: Contest) -> Result<Question> {
    question(args, what, &WAITING, move |peer| contend(peer, contest))
}

impl Contest {
    /// Measures the contest on so many servers.
    pub(super) fn on(self, nodes: usize) -> Self {
        Self { nodes, ..self }
    }
}

pub(super) fn contend(peer: Peer, contest: Contest) -> Result<Measurement> {
    let redis = server::start(contest.nodes)?;
    let Contest { tasks, hold_ms, between_ms, .. } = contest;
    let job = Job { tasks, hold_ms, between_ms, ..Job::new(&server::ports(&redis), "bench") };
    let peers = vec![peer; contest.processes];
    let mut fleet = Fleet::start(&std::env::current_exe()?, &peers, &job)?;
    server::reset(&redis)?;
    fleet.go()?;
    pause(contest.length);
    let cycles = fleet.finish()?;
    let commands = server::work(&redis)?.commands / cycles.len().max(1) as f64;
    Ok(figures::of_contest(cycles, WAITERS).figure(
        "commands of a cycle, in scripts too",
        "",
        vec![commands],
    ))
}

/// So long that no renewal falls into a measurement.
const TTL_MS: u32 = 600_000;

/// Longer than a measurement.
const IDLE_HOLD_MS: u32 = 120_000;

/// The warm-up and the measurement, in milliseconds. Our waiters send their first heartbeat after 2 s, and then one every 2.5 to
/// 3 s. The warm-up leaves out the first one.
const SETTLING_MS: u64 = 10_000;
const IDLE_MS: u64 = 7_500;

/// How long it may take until everything is held.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The numbers of waiting processes and tasks, and whether each task has its own lock.
#[derive(Clone, Copy)]
struct Waiters {
    processes: usize,
    tasks: u32,
    own_names: bool,
    settling: Duration,
    length: Duration,
}

pub(super) fn of_many(args: &Args) -> Result<Question> {
    let asks = "200 waiters for one held lock, 10 in each of 20 processes, while nothing happens";
    let waiters = Waiters { processes: 20, tasks: 10, own_names: false, ..Waiters::of(args) };
    let run_once = move |peer| wait(peer, waiters);
    Ok(question(args, ("redis-waiters", asks), &WAITING, run_once)?
        .compared_with(Peer::Rslock.name(), 1))
}

/// Not for libraries that need a thread, and a connection, for each wait.
pub(super) fn for_many_names(args: &Args) -> Result<Question> {
    let asks =
        "10,000 held locks, each waited for by one task of one process, while nothing happens";
    let tasks = if args.quick { 1_000 } else { 10_000 };
    let waiters = Waiters { tasks, ..Waiters::of(args) };
    let peers = [Peer::Ours, Peer::Rslock, Peer::NodeRedlock];
    let run_once = move |peer| wait(peer, waiters);
    let mut question = question(args, ("redis-names", asks), &peers, run_once)?
        .compared_with(Peer::Rslock.name(), 1);
    let threads = "redis-py and python-redis-lock: a thread for each wait";
    question.left_out.push(threads.to_owned());
    Ok(question)
}

impl Waiters {
    /// One task that waits for its own lock.
    fn of(args: &Args) -> Self {
        let (settling, length) = (length(args, SETTLING_MS), length(args, IDLE_MS));
        Self { processes: 1, tasks: 1, own_names: true, settling, length }
    }
}

fn wait(peer: Peer, waiters: Waiters) -> Result<Measurement> {
    let redis = RedisServer::start()?;
    let Waiters { processes, tasks, own_names, settling, length } = waiters;
    let job = Job { own_names, ttl_ms: TTL_MS, ..Job::new(&[redis.port()], "bench") };
    let holder = hold(peer, &redis, &job, if own_names { tasks } else { 1 })?;
    let own = std::env::current_exe()?;
    let mut fleet = Fleet::start(&own, &vec![peer; processes], &Job { tasks, ..job })?;
    fleet.go()?;
    pause(settling);
    let measurement = measure_idle(&redis, &fleet, length)?;
    holder.check()?;
    fleet.check()?;
    Ok(measurement)
}

/// Every lock is held until the result is dropped.
fn hold(peer: Peer, redis: &RedisServer, job: &Job, locks: u32) -> Result<Fleet> {
    let job = Job { tasks: locks, hold_ms: IDLE_HOLD_MS, ..job.clone() };
    let mut holder = Fleet::start(&std::env::current_exe()?, &[peer], &job)?;
    holder.go()?;
    let end = Deadline::after(TIMEOUT);
    while redis.command(&["DBSIZE"])?.to_string().parse::<u32>()? < locks {
        if end.has_passed() {
            return Err(format!("{peer} does not hold {locks} locks after {TIMEOUT:?}").into());
        }
        pause(Duration::from_millis(20));
    }
    Ok(holder)
}

fn measure_idle(redis: &RedisServer, fleet: &Fleet, length: Duration) -> Result<Measurement> {
    let servers = std::slice::from_ref(redis);
    server::reset(servers)?;
    let before = server::cpu_seconds(servers, fleet)?;
    pause(length);
    let [by_server, by_clients] = server::cpu_seconds(servers, fleet)?;
    let seconds = length.as_secs_f64();
    let percent = |before, after: f64| vec![100.0 * (after - before) / seconds];
    let [server_before, clients_before] = before;
    let commands = server::work(servers)?.commands / seconds;
    Ok(Measurement::default()
        .figure("commands, in scripts too", "1/s", vec![commands])
        .figure("CPU of the server", "%", percent(server_before, by_server))
        .figure("CPU of all waiting processes", "%", percent(clients_before, by_clients)))
}
