//! How often a second the readers of one name acquire and release, beside the exclusive lock on such a name.

use std::{ops::Range, rc::Rc, time::Duration};

use cerrojo_bench::{
    fleet::{Cycle, Fleet, Job},
    peer::Peer,
};

use super::{
    figures::{overlap, within},
    places::{Place, Places},
};
use crate::{
    Result,
    aim::{Aim, Bound},
    args::Args,
    harness::{Measurement, Question, length, pause},
};

const ASKS: &str = "acquire and release of one name by the tasks of one process, as readers and with the exclusive lock. \
    Curator has the read lock of InterProcessReadWriteLock, in ZooKeeper. The servers are those of `choice`";
const NO_READERS: &str = "readers of redis-py: the pinned version has only the plain `Lock`, which stands among the \
    exclusive locks";
const ROUNDS: u32 = 3;
const LENGTH_MS: u64 = 600;
/// For ZooKeeper and for each process of Curator: they are slow until their JIT compilers have worked.
const JAVA_WARM_UP_MS: u64 = 3_000;

const STORES: [(&str, Place); 7] = [
    ("memory", Place::Process),
    ("local", Place::Local),
    ("postgres", Place::Postgres),
    ("redis", Place::Redis),
    ("redlock", Place::Redlock),
    ("etcd", Place::Etcd),
    ("zookeeper", Place::ZooKeeper),
];

/// The number of tasks, and the names of its figures.
const FIGURES: [(u32, [&str; 3]); 2] = [
    (16, ["readers, 16 tasks", "exclusive, 16 tasks", "readers by exclusive, 16 tasks"]),
    (64, ["readers, 64 tasks", "exclusive, 64 tasks", "readers by exclusive, 64 tasks"]),
];

/// One library on one store.
struct Lock {
    peer: Peer,
    place: Place,
    places: Rc<Places>,
    /// The time of a run that counts.
    window: Range<Duration>,
}

pub(super) fn question(args: &Args) -> Result<Question> {
    let (curator, redis_py) = (Peer::Curator.name(), Peer::RedisPy.name());
    let mut question = Question::new(args, "readers", ASKS)?.compared_with(curator, ROUNDS);
    let places = Rc::new(Places::new(question.folder.path()));
    let ours = STORES.map(|(name, place)| (name, Peer::Ours, place));
    let peers =
        [(curator, Peer::Curator, Place::ZooKeeper), (redis_py, Peer::RedisPy, Place::Redis)];
    for (name, peer, place) in ours.into_iter().chain(peers) {
        let lock =
            Lock { peer, place, places: Rc::clone(&places), window: window(args, peer, place) };
        let is_cold = (peer, place) == (Peer::Ours, Place::ZooKeeper);
        let mut warm_up = is_cold.then(|| length(args, JAVA_WARM_UP_MS));
        match peer.missing() {
            Some(why) => question.left_out.push(why),
            None => question.add(name, move || lock.measure(warm_up.take())),
        }
    }
    question.left_out.push(NO_READERS.to_owned());
    for (_, [readers, exclusive, _]) in FIGURES {
        question.aims.push(Aim::new(readers, "zookeeper", Bound::AtLeast(1.0)).by(curator));
        question.aims.push(Aim::new(exclusive, "redis", Bound::AtLeast(1.0)).by(redis_py));
    }
    Ok(question)
}

fn window(args: &Args, peer: Peer, place: Place) -> Range<Duration> {
    // Each cycle is recorded, and `memory` has very many.
    let length_ms = if place == Place::Process { LENGTH_MS / 4 } else { LENGTH_MS };
    let warm_up_ms = if peer == Peer::Curator { JAVA_WARM_UP_MS } else { length_ms / 4 };
    length(args, warm_up_ms)..length(args, warm_up_ms + length_ms)
}

impl Lock {
    fn measure(&self, warm_up: Option<Duration>) -> Result<Measurement> {
        if let Some(warm_up) = warm_up {
            self.run_cycles(&Job { tasks: 16, shared: true, ..self.job()? }, warm_up)?;
        }
        let mut measurement = Measurement::default();
        for (tasks, [of_readers, of_exclusive, of_both]) in FIGURES {
            let job = || self.job().map(|job| Job { tasks, ..job });
            let (mut readers, mut exclusive) = (None, None);
            if self.peer != Peer::RedisPy {
                readers = Some(self.rate(self.run(&Job { shared: true, ..job()? })?));
            }
            if self.peer != Peer::Curator {
                let cycles = self.run(&job()?)?;
                measurement = measurement.violations(overlaps(&cycles));
                exclusive = Some(self.rate(cycles));
            }
            let ratio = readers.zip(exclusive).map(|(readers, exclusive)| readers / exclusive);
            measurement = measurement
                .figure(of_readers, "1/s", Vec::from_iter(readers))
                .figure(of_exclusive, "1/s", Vec::from_iter(exclusive))
                .figure(of_both, "", Vec::from_iter(ratio.filter(|ratio| ratio.is_finite())));
        }
        Ok(measurement)
    }

    fn job(&self) -> Result<Job> {
        self.places.job(self.place)
    }

    /// A little longer than the window, which counts from the first request.
    fn run(&self, job: &Job) -> Result<Vec<Cycle>> {
        self.run_cycles(job, self.window.end + self.window.end / 20)
    }

    /// The cycles, by the time of their grants.
    fn run_cycles(&self, job: &Job, length: Duration) -> Result<Vec<Cycle>> {
        let mut fleet = Fleet::start(&std::env::current_exe()?, &[self.peer], job)?;
        fleet.go()?;
        pause(length);
        let mut cycles = fleet.finish()?;
        cycles.sort_by_key(|cycle| cycle.acquired);
        Ok(cycles)
    }

    fn rate(&self, cycles: Vec<Cycle>) -> f64 {
        let length = self.window.end.abs_diff(self.window.start);
        within(cycles, &self.window).len() as f64 / length.as_secs_f64()
    }
}

fn overlaps(cycles: &[Cycle]) -> Vec<String> {
    cycles.iter().zip(cycles.iter().skip(1)).filter_map(overlap).collect()
}
