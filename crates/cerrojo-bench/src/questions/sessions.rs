//! Our lock in a store with sessions, compared with other locks in the same store.

mod cycles;
mod handoff;
mod server;

use std::{rc::Rc, time::Duration};

use cerrojo_bench::{
    fleet::{Cycle, Fleet, Job},
    peer::Peer,
};

use self::server::{Server, Work};
pub(super) use self::{
    cycles::cycling,
    handoff::contending,
    server::{Counters, Store},
};
use super::{
    figures::without_start,
    redis::{length, pause},
};
use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question},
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
