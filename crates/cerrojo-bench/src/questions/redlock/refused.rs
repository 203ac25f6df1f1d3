//! The rate of refused attempts, and the keys that they leave in the nodes.

use std::time::Duration;

use cerrojo_bench::{
    fleet::{Cycle, Fleet, Job},
    peer::Peer,
};
use cerrojo_testbed::RedisServer;

use super::{PEERS, length, pause, question, server};
use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question},
    questions::figures::overlap,
};

const NODES: usize = 3;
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

pub(in super::super) fn ask(args: &Args) -> Result<Question> {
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
