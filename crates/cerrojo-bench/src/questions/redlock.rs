//! Redlock beside other libraries, on fresh servers: cycles with and without a frozen node, hand-offs, and refused attempts.

use std::time::Duration;

use cerrojo_bench::{
    fleet::{Cycle, Fleet, Job},
    peer::Peer,
};
use cerrojo_testbed::RedisServer;

use super::{
    figures::{overlap, rate},
    redis::{Contest, by_16_processes, by_16_tasks, contend, question, server},
};
use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question, length, pause},
};

const PEERS: [Peer; 3] = [Peer::Ours, Peer::Rslock, Peer::NodeRedlock];

const CYCLES_MS: u64 = 600;
/// Longer than a client needs to stop asking the frozen server.
const STOPPED_MS: u64 = 1_600;

const OF_3_NODES: &str = "cycles, 3 nodes";

/// The names of the figures, by the number of servers.
const FIGURES: [(usize, [&str; 3]); 2] = [
    (3, [OF_3_NODES, "cycles, 1 of 3 nodes stopped", "with 1 of 3 stopped by all well"]),
    (5, ["cycles, 5 nodes", "cycles, 1 of 5 nodes stopped", "with 1 of 5 stopped by all well"]),
];

/// The number of tasks, and the lengths of the measurements without and with a frozen server.
#[derive(Clone, Copy)]
struct Cycling {
    tasks: u32,
    well: Duration,
    stopped: Duration,
}

pub(super) fn pinned(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 1 task, client and servers on one core";
    Ok(cycling(args, ("redlock-cycles-1", asks), 1)?.aiming_at(OF_3_NODES, 1.0))
}

pub(super) fn of_16_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 16 tasks of one process, each its own name";
    Ok(cycling(args, ("redlock-cycles-16", asks), 16)?.aiming_at(OF_3_NODES, 1.2))
}

pub(super) fn of_64_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 64 tasks of one process, each its own name";
    Ok(cycling(args, ("redlock-cycles-64", asks), 64)?.aiming_at(OF_3_NODES, 1.5))
}

fn cycling(args: &Args, what: (&'static str, &'static str), tasks: u32) -> Result<Question> {
    let (well, stopped) = (length(args, CYCLES_MS), length(args, STOPPED_MS));
    let cycling = Cycling { tasks, well, stopped };
    question(args, what, &PEERS, move |peer| in_all_states(peer, cycling))
}

fn in_all_states(peer: Peer, Cycling { tasks, well, stopped }: Cycling) -> Result<Measurement> {
    let mut measurement = Measurement::default();
    for (nodes, [when_well, when_stopped, by_well]) in FIGURES {
        let (well, cost) = measure_cycles(peer, tasks, &server::start(nodes)?, None, well)?;
        if when_well == OF_3_NODES {
            measurement = cost;
        }
        let servers = server::start(nodes)?;
        let (stopped, _) = measure_cycles(peer, tasks, &servers, servers.last(), stopped)?;
        measurement = measurement
            .figure(when_well, "1/s", vec![well])
            .figure(when_stopped, "1/s", vec![stopped])
            .figure(by_well, "", vec![stopped / well]);
    }
    Ok(measurement)
}

/// The server is frozen just before the first cycle, when all clients are connected.
fn measure_cycles(
    peer: Peer,
    tasks: u32,
    servers: &[RedisServer],
    frozen: Option<&RedisServer>,
    length: Duration,
) -> Result<(f64, Measurement)> {
    let job = Job { tasks, own_names: true, ..Job::new(&server::ports(servers), "bench") };
    let fleet = Fleet::start(&std::env::current_exe()?, &[peer], &job)?;
    if tasks == 1 {
        server::pin(servers, &fleet, server::Cores::One)?;
    }
    frozen.map_or(Ok(()), RedisServer::freeze)?;
    let (cycles, cost) = server::measure(servers, fleet, length)?;
    Ok((rate(&cycles), cost))
}

/// Long enough that all have seen several hand-offs, also where there are few.
const HAND_OFFS_MS: u64 = 2_500;
const NODES: usize = 3;

pub(super) fn by_tasks(args: &Args) -> Result<Question> {
    let asks =
        "one lock on 3 nodes, 16 tasks of one process that ask again right after each release";
    contest(args, ("redlock-handoff-tasks", asks), by_16_tasks(length(args, HAND_OFFS_MS)))
}

pub(super) fn by_processes(args: &Args) -> Result<Question> {
    let asks = "one lock on 3 nodes, 16 processes that ask again right after each release";
    contest(args, ("redlock-handoff-processes", asks), by_16_processes(length(args, HAND_OFFS_MS)))
}

fn contest(args: &Args, what: (&'static str, &'static str), contest: Contest) -> Result<Question> {
    let contest = contest.on(NODES);
    question(args, what, &PEERS, move |peer: Peer| contend(peer, contest))
}

const PROCESSES: usize = 8;
/// Long enough that most attempts are refused, and short enough for frequent races.
const HOLD_MS: u32 = 5;

/// The time for pending requests to arrive, also at a node that was just thawed.
const ARRIVAL: Duration = Duration::from_millis(100);

/// A state of the nodes, with the names of its figures.
struct State {
    stopped: usize,
    length_ms: u64,
    refused: &'static str,
    granted: &'static str,
    left: &'static str,
}

const STATES: [State; 2] = [
    State {
        stopped: 0,
        length_ms: 1_500,
        refused: "refused",
        granted: "granted",
        left: "keys left behind",
    },
    State {
        stopped: 1,
        // More than the 1.5 s that a node is given.
        length_ms: 3_500,
        refused: "refused, 1 node stopped",
        granted: "granted, 1 node stopped",
        left: "keys left behind, 1 node stopped until the end",
    },
];

pub(super) fn refused(args: &Args) -> Result<Question> {
    let asks = "one lock on 3 nodes, 8 processes that try again and again without waiting";
    let lengths = STATES.map(|state| length(args, state.length_ms));
    let mut question = question(args, ("redlock-refused", asks), &PEERS, move |peer| {
        let states = STATES.iter().zip(lengths).filter(|(state, _)| can(peer, state));
        states.into_iter().try_fold(Measurement::default(), |measurement, (state, length)| {
            race(peer, length, state, measurement)
        })
    })?;
    let endless =
        "node-redlock, 1 node stopped: where the votes are split it waits for that node for ever";
    question.left_out.push(endless.to_owned());
    Ok(question)
}

/// node-redlock waits for every node when the votes are split.
fn can(peer: Peer, state: &State) -> bool {
    peer != Peer::NodeRedlock || state.stopped == 0
}

fn race(
    peer: Peer,
    length: Duration,
    state: &State,
    measurement: Measurement,
) -> Result<Measurement> {
    let servers = server::start(NODES)?;
    let job = Job { tries: true, hold_ms: HOLD_MS, ..Job::new(&server::ports(&servers), "bench") };
    let mut fleet = Fleet::start(&std::env::current_exe()?, &[peer; PROCESSES], &job)?;
    servers.iter().take(state.stopped).try_for_each(RedisServer::freeze)?;
    fleet.go()?;
    pause(length);
    let cycles = fleet.finish()?;
    servers.iter().take(state.stopped).try_for_each(RedisServer::thaw)?;
    pause(ARRIVAL);
    let left = keys(&servers)?;
    Ok(tried(measurement, cycles, length, state).figure(state.left, "", vec![left]))
}

/// Counts the keys that remain after the last release.
fn keys(servers: &[RedisServer]) -> Result<f64> {
    let mut sum = 0.0;
    for server in servers {
        sum += server.command(&["DBSIZE"])?.to_string().parse::<f64>()?;
    }
    Ok(sum)
}

fn tried(
    measurement: Measurement,
    cycles: Vec<Cycle>,
    length: Duration,
    state: &State,
) -> Measurement {
    let (refused, mut granted): (Vec<_>, Vec<_>) = cycles.into_iter().partition(Cycle::was_refused);
    granted.sort_by_key(|cycle| cycle.acquired);
    let violations = granted.iter().zip(granted.iter().skip(1)).filter_map(overlap).collect();
    let rate = |cycles: &[Cycle]| vec![cycles.len() as f64 / length.as_secs_f64()];
    measurement
        .figure(state.refused, "1/s", rate(&refused))
        .figure(state.granted, "1/s", rate(&granted))
        .violations(violations)
}
