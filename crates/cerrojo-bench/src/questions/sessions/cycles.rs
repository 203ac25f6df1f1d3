//! How often a second a lock can be acquired and released, and what one cycle asks of the server.

use std::time::Duration;

use cerrojo_bench::{fleet::Job, peer::Peer};

use super::{Store, length, measure, new_name, question};
use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question},
    questions::figures::rate,
};

const LENGTH_MS: u64 = 1_500;

/// Each task has its own lock.
pub(in super::super) fn cycling<S: Store>(
    args: &Args,
    what: (&'static str, &'static str),
    peers: &[Peer],
    tasks: u32,
) -> Result<Question> {
    let length = length(args, LENGTH_MS);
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
