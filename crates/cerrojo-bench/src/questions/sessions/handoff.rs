//! How often a second one lock goes from one holder to the next, who gets it, and how long each waits.

use std::time::Duration;

use cerrojo_bench::peer::Peer;

use super::{Store, length, measure, new_name, question};
use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question},
    questions::figures::of_contest,
};

/// Long enough for a thousand hand-offs over all rounds at a hundred per second, as a 99th percentile needs.
const LENGTH_MS: u64 = 2_500;

/// The processes contend for one lock, and ask again right after each release.
pub(in super::super) fn contending<S: Store>(
    args: &Args,
    what: (&'static str, &'static str),
    peers: &[Peer],
    processes: usize,
) -> Result<Question> {
    let length = length(args, LENGTH_MS);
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
