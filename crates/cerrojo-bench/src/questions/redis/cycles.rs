//! How often a second a lock can be acquired and released, and what one cycle asks of the server.

use std::time::Duration;

use cerrojo_bench::{
    fleet::{Fleet, Job},
    peer::Peer,
};
use cerrojo_testbed::RedisServer;

use super::{
    length, question,
    server::{self, Cores},
};
use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question},
    questions::figures::rate,
};

const PEERS: [Peer; 6] =
    [Peer::Ours, Peer::Raw, Peer::Rslock, Peer::RedisPy, Peer::NodeRedlock, Peer::PythonRedisLock];

const LENGTH_MS: u64 = 600;

/// The rounds are short, and vary much.
const ROUNDS: u32 = 7;

pub(in super::super) fn pinned(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 1 task, client and server on one core";
    Ok(cycling(args, ("redis-cycles-1", asks), 1, Cores::One)?.aiming_at("cycles", 1.0))
}

pub(in super::super) fn of_16_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 16 tasks of one process, each its own name";
    Ok(cycling(args, ("redis-cycles-16", asks), 16, Cores::Any)?.aiming_at("cycles", 1.5))
}

pub(in super::super) fn of_64_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 64 tasks of one process, each its own name";
    Ok(cycling(args, ("redis-cycles-64", asks), 64, Cores::Any)?.aiming_at("cycles", 1.7))
}

pub(in super::super) fn apart_of_16_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 16 tasks, client and server each on a core of its own";
    cycling(args, ("redis-apart-16", asks), 16, Cores::Apart)
}

pub(in super::super) fn apart_of_64_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 64 tasks, client and server each on a core of its own";
    cycling(args, ("redis-apart-64", asks), 64, Cores::Apart)
}

fn cycling(
    args: &Args,
    what: (&'static str, &'static str),
    tasks: u32,
    cores: Cores,
) -> Result<Question> {
    let length = length(args, LENGTH_MS);
    let peers: &[Peer] = if cores == Cores::Apart { &[Peer::Ours, Peer::Rslock] } else { &PEERS };
    let question =
        question(args, what, peers, move |peer| measure_cycles(peer, tasks, cores, length))?;
    Ok(question.compared_with(Peer::Rslock.name(), ROUNDS))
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
