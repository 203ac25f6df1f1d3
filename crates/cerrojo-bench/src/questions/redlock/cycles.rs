//! Acquisitions and releases per second, with and without a frozen server.

use std::time::Duration;

use cerrojo_bench::{
    fleet::{Fleet, Job},
    peer::Peer,
};
use cerrojo_testbed::RedisServer;

use super::{PEERS, length, question, server};
use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question},
    questions::figures::rate,
};

const LENGTH_MS: u64 = 600;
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

pub(in super::super) fn pinned(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 1 task, client and servers on one core";
    Ok(cycling(args, ("redlock-cycles-1", asks), 1)?.aiming_at(OF_3_NODES, 1.0))
}

pub(in super::super) fn of_16_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 16 tasks of one process, each its own name";
    Ok(cycling(args, ("redlock-cycles-16", asks), 16)?.aiming_at(OF_3_NODES, 1.2))
}

pub(in super::super) fn of_64_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 64 tasks of one process, each its own name";
    Ok(cycling(args, ("redlock-cycles-64", asks), 64)?.aiming_at(OF_3_NODES, 1.5))
}

fn cycling(args: &Args, what: (&'static str, &'static str), tasks: u32) -> Result<Question> {
    let (well, stopped) = (length(args, LENGTH_MS), length(args, STOPPED_MS));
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
