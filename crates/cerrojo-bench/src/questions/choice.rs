//! Every kind of lock in one run, all measured by the same worker.

use std::{rc::Rc, time::Duration};

use cerrojo_bench::{
    fleet::{Cycle, Fleet, Job},
    peer::Peer,
};

use super::{
    figures::{overlap, passed_on, rate, within},
    places::{Place, Places},
};
use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question, length, pause},
};

const ASKS: &str = "cycles of 1 client, then cycles and hand-offs of 4 clients on one name. PostgreSQL, etcd and \
    ZooKeeper are one server each and sync their logs; Redis has no persistence; Redlock has 3 nodes";
const CLIENTS: u32 = 4;
const ROUNDS: u32 = 5;
const LENGTH_MS: u64 = 700;

/// ZooKeeper is slow until its JIT compiler has worked.
const WARM_UP_MS: u64 = 3_000;

const BASELINE: &str = "Cerrojo `postgres`";
const LOCKS: [(&str, Peer, Place); 17] = [
    ("Tokio's mutex", Peer::Mutex, Place::Process),
    ("Cerrojo `memory`", Peer::Ours, Place::Process),
    ("`flock`", Peer::Flock, Place::File),
    ("Cerrojo `local`", Peer::Ours, Place::Local),
    ("`SELECT FOR UPDATE`", Peer::RowLock, Place::Postgres),
    ("Session advisory lock", Peer::SessionAdvisory, Place::Postgres),
    ("Lease row", Peer::Upsert, Place::Postgres),
    ("Lease row, `SERIALIZABLE`", Peer::Serializable, Place::Postgres),
    (BASELINE, Peer::Ours, Place::Postgres),
    ("Redis (rslock)", Peer::Rslock, Place::Redis),
    ("Cerrojo `redis`", Peer::Ours, Place::Redis),
    ("Redlock (rslock)", Peer::Rslock, Place::Redlock),
    ("Cerrojo `redlock`", Peer::Ours, Place::Redlock),
    ("etcd's lock", Peer::LockRpc, Place::Etcd),
    ("Cerrojo `etcd`", Peer::Ours, Place::Etcd),
    ("ZooKeeper's recipe", Peer::Recipe, Place::ZooKeeper),
    ("Cerrojo `zookeeper`", Peer::Ours, Place::ZooKeeper),
];

pub(super) fn question(args: &Args) -> Result<Question> {
    let mut question = Question::new(args, "choice", ASKS)?.compared_with(BASELINE, ROUNDS);
    question.has_summary = true;
    let places = Rc::new(Places::new(question.folder.path()));
    for (name, peer, place) in LOCKS {
        let mut warm_up = (place == Place::ZooKeeper).then(|| length(args, WARM_UP_MS));
        let (places, length) = (Rc::clone(&places), length(args, length_ms(place)));
        question.add(name, move || {
            if let Some(warm_up) = warm_up.take() {
                contend(peer, place, &places, warm_up)?;
            }
            let alone = run_cycles(&[peer], &places.job(place)?, length)?;
            Ok(figures(&alone, contend(peer, place, &places, length)?, length))
        });
    }
    Ok(question)
}

/// Each cycle is recorded, and the quickest locks have millions a second.
fn length_ms(place: Place) -> u64 {
    if matches!(place, Place::Process | Place::File) { LENGTH_MS / 4 } else { LENGTH_MS }
}

/// The clients are processes, unless the lock works in one process only.
fn contend(peer: Peer, place: Place, places: &Places, length: Duration) -> Result<Vec<Cycle>> {
    let job = places.job(place)?;
    match place {
        Place::Process => run_cycles(&[peer], &Job { tasks: CLIENTS, ..job }, length),
        _ => run_cycles(&[peer; CLIENTS as usize], &job, length),
    }
}

fn run_cycles(peers: &[Peer], job: &Job, length: Duration) -> Result<Vec<Cycle>> {
    let mut fleet = Fleet::start(&std::env::current_exe()?, peers, job)?;
    fleet.go()?;
    pause(length);
    fleet.finish()
}

fn figures(alone: &[Cycle], mut contended: Vec<Cycle>, length: Duration) -> Measurement {
    contended.sort_by_key(|cycle| cycle.acquired);
    let violations = contended.iter().zip(contended.iter().skip(1)).filter_map(overlap).collect();
    let window = length / 10..length;
    let steady = within(contended, &window);
    // By the whole window, so that a stall at one of its ends counts too.
    let per_second = |count| vec![count as f64 / window.end.abs_diff(window.start).as_secs_f64()];
    Measurement::default()
        .figure("Cycles", "1/s", vec![rate(alone)])
        .figure("Contended cycles", "1/s", per_second(steady.len()))
        .figure("Hand-offs", "1/s", per_second(passed_on(&steady).count()))
        .violations(violations)
}
