//! Cycles and hand-offs in PostgreSQL, beside plain SQL and another library, on one private server that syncs each commit.

mod pgbench;
pub(super) mod server;
mod transaction;

use std::{rc::Rc, time::Duration};

use cerrojo_bench::{
    fleet::{Fleet, Job},
    peer::Peer,
};

use self::server::{Database, Server};
pub(super) use self::transaction::ask as transaction;
use super::figures::{self, WAITERS, rate};
use crate::{
    Result,
    aim::{Aim, Bound},
    args::Args,
    harness::{Measurement, Question, length, pause},
};

const ROUNDS: u32 = 4;

/// A question to several peers, each in a fresh database of one server; those that are not installed are left out.
fn question(
    args: &Args,
    (name, asks): (&'static str, &'static str),
    (server, peers): (&Rc<Server>, &[Peer]),
    run_once: impl Fn(Peer, &Database) -> Result<Measurement> + 'static,
) -> Result<Question> {
    let mut question = Question::new(args, name, asks)?.compared_with(Peer::Upsert.name(), ROUNDS);
    let run_once = Rc::new(run_once);
    for peer in peers.iter().copied() {
        let (run_once, server) = (Rc::clone(&run_once), Rc::clone(server));
        match peer.missing() {
            Some(why) => question.left_out.push(why),
            None => question.add(peer.name(), move || run_once(peer, &server.database()?)),
        }
    }
    Ok(question)
}

const CYCLING: [Peer; 6] = [
    Peer::Ours,
    Peer::Upsert,
    Peer::SessionAdvisory,
    Peer::TransactionAdvisory,
    Peer::Serializable,
    Peer::DistributedLock,
];

const CYCLES_MS: u64 = 1_000;

pub(super) fn of_1_task(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 1 task";
    cycling(args, ("postgres-cycles-1", asks), 1, 0.8)
}

pub(super) fn of_16_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 16 tasks of one process, each its own name";
    cycling(args, ("postgres-cycles-16", asks), 16, 1.2)
}

pub(super) fn of_64_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 64 tasks of one process, each its own name";
    cycling(args, ("postgres-cycles-64", asks), 64, 3.0)
}

/// The baseline is pgbench's upsert, which has almost no client cost. The Rust upsert shows the cost of a client.
fn cycling(
    args: &Args,
    what: (&'static str, &'static str),
    tasks: u32,
    wanted: f64,
) -> Result<Question> {
    let (server, length) = (Rc::default(), length(args, CYCLES_MS));
    let run_once = move |peer, database: &_| measure_cycles(peer, tasks, database, length);
    let mut question =
        question(args, what, (&server, &CYCLING), run_once)?.compared_with(pgbench::UPSERT, ROUNDS);
    for (name, script) in pgbench::SCRIPTS {
        let server = Rc::clone(&server);
        question.add(name, move || pgbench::cycles(script, tasks, &server.database()?));
    }
    Ok(question.aiming_at("cycles", wanted))
}

fn measure_cycles(
    peer: Peer,
    tasks: u32,
    database: &Database,
    length: Duration,
) -> Result<Measurement> {
    let job = Job { tasks, own_names: true, ..Job::in_database(&database.url(), "bench") };
    let mut fleet = Fleet::start(&std::env::current_exe()?, &[peer], &job)?;
    fleet.go()?;
    pause(length);
    Ok(Measurement::default().figure("cycles", "1/s", vec![rate(&fleet.finish()?)]))
}

/// SQL alone polls a row, or waits in the server for an advisory lock, as the crate does too.
const CONTENDING: [Peer; 4] =
    [Peer::Ours, Peer::Upsert, Peer::SessionAdvisory, Peer::DistributedLock];

/// Long enough for a thousand hand-offs in four rounds, as a 99th percentile needs.
const HAND_OFFS_MS: u64 = 1_400;

/// The length for a polled lock, which has fewer hand-offs.
const POLLED_MS: u64 = 4_500;
const POLLED_HELD_MS: u64 = 2_000;

const HOLD_MS: u32 = 2;
const BETWEEN_MS: u32 = 20;

/// How many processes of how many tasks, and what they do with the lock.
#[derive(Clone, Copy)]
struct Contest {
    processes: usize,
    tasks: u32,
    hold_ms: u32,
    between_ms: u32,
    length: Duration,
    polled: Duration,
}

pub(super) fn by_tasks(args: &Args) -> Result<Question> {
    let asks = "one lock, 16 tasks of one process that ask again right after each release";
    let contest = Contest { tasks: 16, ..Contest::of(args, POLLED_MS) };
    contending(args, ("postgres-handoff-tasks", asks), contest)
}

pub(super) fn by_processes(args: &Args) -> Result<Question> {
    let asks = "one lock, 16 processes that ask again right after each release";
    let contest = Contest { processes: WAITERS, ..Contest::of(args, POLLED_MS) };
    across_processes(args, ("postgres-handoff-processes", asks), contest)
}

/// All tasks pause here. Without a pause, the last holder of a polled lock takes it again.
pub(super) fn held_by_processes(args: &Args) -> Result<Question> {
    let asks = "one lock, 16 processes, 2 ms held and 20 ms between";
    let (hold_ms, between_ms) = (HOLD_MS, BETWEEN_MS);
    let contest = Contest::of(args, POLLED_HELD_MS);
    let contest = Contest { processes: WAITERS, hold_ms, between_ms, ..contest };
    across_processes(args, ("postgres-held-processes", asks), contest)
}

fn across_processes(
    args: &Args,
    what: (&'static str, &'static str),
    contest: Contest,
) -> Result<Question> {
    let mut question = contending(args, what, contest)?;
    question.aims = vec![
        ours("hand-offs", Bound::AtLeast(3.0)).by(Peer::Upsert.name()),
        ours("hand-offs", Bound::AtLeast(0.3)).by(Peer::SessionAdvisory.name()),
        ours("release to next holder", Bound::AtMost(5.0)),
    ];
    Ok(question)
}

fn ours(figure: &'static str, wanted: Bound) -> Aim {
    Aim::new(figure, Peer::Ours.name(), wanted)
}

impl Contest {
    /// One task of one process, without a pause.
    fn of(args: &Args, polled_ms: u64) -> Self {
        let [length, polled] = [HAND_OFFS_MS, polled_ms].map(|ms| length(args, ms));
        Self { processes: 1, tasks: 1, hold_ms: 0, between_ms: 0, length, polled }
    }

    fn length_for(&self, peer: Peer) -> Duration {
        if peer == Peer::Upsert { self.polled } else { self.length }
    }
}

fn contending(
    args: &Args,
    what: (&'static str, &'static str),
    contest: Contest,
) -> Result<Question> {
    let run_once = move |peer, database: &_| contend(peer, contest, database);
    question(args, what, (&Rc::default(), &CONTENDING), run_once)
}

fn contend(peer: Peer, contest: Contest, database: &Database) -> Result<Measurement> {
    let Contest { tasks, hold_ms, between_ms, .. } = contest;
    let job = Job { tasks, hold_ms, between_ms, ..Job::in_database(&database.url(), "bench") };
    let mut fleet = Fleet::start(&std::env::current_exe()?, &vec![peer; contest.processes], &job)?;
    fleet.go()?;
    pause(contest.length_for(peer));
    Ok(figures::of_contest(fleet.finish()?, WAITERS))
}
