//! Several processes that take turns on locks of one store.
//!
//! The protocol is the same in every language. A worker prints `ready` when it is connected. A line on standard input
//! starts its cycles. They stop at the end of standard input, or after the requested number of rounds. Then the worker
//! prints all cycles as one line of JSON. A cycle is its task and three times: of the request, of the grant, and just
//! before the release. Times are nanoseconds of a clock that all processes of that library share.

use std::{
    path::Path,
    sync::mpsc::{self, Receiver},
    time::Duration,
};

use crate::{
    Result,
    peer::Peer,
    process::{OutputLine, Worker},
};

/// A worker that is silent for this long has failed.
const TIMEOUT: Duration = Duration::from_secs(60);

/// What each worker of a fleet does.
#[derive(Clone, Debug)]
pub struct Job {
    /// Where the locks are.
    pub servers: Servers,
    /// The lock's name.
    pub name: String,
    /// Each task has a lock of its own, `NAME/TASK`.
    pub own_names: bool,
    /// The tasks are readers. Only Cerrojo and Curator have them.
    pub shared: bool,
    /// How many tasks or threads each process has.
    pub tasks: u32,
    /// How many cycles each task takes at most.
    pub rounds: u32,
    /// How long a lock is held.
    pub hold_ms: u32,
    /// How long a task pauses after a cycle.
    pub between_ms: u32,
    /// The locks' TTL.
    pub ttl_ms: u32,
    /// A counter that each cycle increments without synchronisation.
    pub counter: Option<Counter>,
    /// The format of keys and values that Cerrojo uses.
    pub format: Option<String>,
}

/// The servers that store the locks.
#[derive(Clone, Debug)]
pub enum Servers {
    /// Redis on these ports of 127.0.0.1; of several a majority has the lock.
    Redis(Vec<u16>),
    /// Any other store by its URL, or the path of a file for `flock(2)`.
    Url(String),
}

/// A counter in a Redis server, which need not be one of the lock's servers.
#[derive(Clone, Debug)]
pub struct Counter {
    /// The server's port on 127.0.0.1.
    pub port: u16,
    /// The counter's key. `KEY/order` lists its writers.
    pub key: String,
}

/// One acquire and its release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cycle {
    /// Which process of the fleet.
    pub process: usize,
    /// Which task of that process.
    pub task: u64,
    /// The time of the request, in nanoseconds.
    pub asked: u64,
    /// The time of the grant.
    pub acquired: u64,
    /// The time just before the release.
    pub released: u64,
}

/// Processes that are ready to take turns; killed when dropped.
#[derive(Debug)]
pub struct Fleet {
    members: Vec<Member>,
}

#[derive(Debug)]
struct Member {
    peer: Peer,
    worker: Worker,
    output: Receiver<OutputLine>,
}

impl Cycle {
    fn from_numbers(process: usize, [task, asked, acquired, released]: [u64; 4]) -> Self {
        Self { process, task, asked, acquired, released }
    }
}

impl Job {
    /// Cycles without an end, a pause, or anything to do, with a TTL of 30 s.
    #[must_use]
    pub fn new(servers: Servers, name: &str) -> Self {
        Self {
            servers,
            name: name.to_owned(),
            own_names: false,
            shared: false,
            tasks: 1,
            rounds: u32::MAX,
            hold_ms: 0,
            between_ms: 0,
            ttl_ms: 30_000,
            counter: None,
            format: None,
        }
    }

    fn words(&self, peer: Peer) -> Vec<String> {
        let mut words = vec![format!("--name={}", self.name), format!("--id={peer}")];
        words.extend(self.numbers().map(|(option, number)| format!("--{option}={number}")));
        words.push(self.servers.word());
        words.extend(self.counter.iter().flat_map(Counter::words));
        let format = self.format.as_ref().filter(|_| peer == Peer::Ours);
        words.extend(format.map(|format| format!("--format={format}")));
        words.extend(self.own_names.then(|| "--own-names".to_owned()));
        words.extend(self.shared.then(|| "--shared".to_owned()));
        words
    }

    fn numbers(&self) -> [(&'static str, u32); 5] {
        [
            ("tasks", self.tasks),
            ("rounds", self.rounds),
            ("hold", self.hold_ms),
            ("between", self.between_ms),
            ("ttl", self.ttl_ms),
        ]
    }
}

impl Servers {
    fn word(&self) -> String {
        match self {
            Self::Redis(ports) => {
                let ports: Vec<_> = ports.iter().map(u16::to_string).collect();
                format!("--nodes={}", ports.join(","))
            }
            Self::Url(url) => format!("--url={url}"),
        }
    }
}

impl Counter {
    fn words(&self) -> [String; 2] {
        [format!("--counter={}", self.key), format!("--counter-at={}", self.port)]
    }
}

impl Fleet {
    /// Starts one process for each of `peers` and waits until all are connected; `own` is the program of this package.
    ///
    /// # Errors
    ///
    /// If a peer is not installed, cannot be started, or is not ready in time.
    pub fn start(own: &Path, peers: &[Peer], job: &Job) -> Result<Self> {
        let start = |peer: &Peer| Member::start(own, *peer, job);
        let members = peers.iter().map(start).collect::<Result<Vec<_>>>()?;
        members.iter().try_for_each(Member::await_ready)?;
        Ok(Self { members })
    }

    /// Starts the cycles of all workers.
    ///
    /// # Errors
    ///
    /// If a worker has ended.
    pub fn go(&mut self) -> Result<()> {
        self.members.iter_mut().try_for_each(|member| Ok(member.worker.send("go")?))
    }

    /// The ids of the processes.
    #[must_use]
    pub fn pids(&self) -> Vec<u32> {
        self.members.iter().map(|member| member.worker.pid()).collect()
    }

    /// Waits until all workers have taken the requested number of cycles.
    ///
    /// # Errors
    ///
    /// If a worker fails or does not end in time.
    pub fn cycles(self) -> Result<Vec<Cycle>> {
        let cycles = self.members.iter().enumerate().map(|(at, member)| member.cycles(at));
        Ok(cycles.collect::<Result<Vec<_>>>()?.concat())
    }

    /// Stops each worker after its current cycle, and returns all cycles.
    ///
    /// # Errors
    ///
    /// As [`Fleet::cycles`].
    pub fn finish(mut self) -> Result<Vec<Cycle>> {
        self.members.iter_mut().for_each(|member| member.worker.finish());
        self.cycles()
    }
}

impl Member {
    fn start(own: &Path, peer: Peer, job: &Job) -> Result<Self> {
        peer.missing().map_or(Ok(()), Err)?;
        let (sender, output) = mpsc::channel();
        let worker = Worker::spawn(peer.command(own).args(job.words(peer)), sender)?;
        Ok(Self { peer, worker, output })
    }

    fn await_ready(&self) -> Result<()> {
        match self.line()?.as_str() {
            "ready" => Ok(()),
            other => Err(format!("{} said {other}", self.peer).into()),
        }
    }

    fn cycles(&self, process: usize) -> Result<Vec<Cycle>> {
        let cycles: Vec<_> = serde_json::from_str(&self.line()?)?;
        Ok(cycles.into_iter().map(|numbers| Cycle::from_numbers(process, numbers)).collect())
    }

    fn line(&self) -> Result<String> {
        let output = self.output.recv_timeout(TIMEOUT);
        Ok(output.map_err(|why| format!("a process with {}: {why}", self.peer))?.line)
    }
}

/// How often `to` directly follows `from` in a list of holders.
#[must_use]
pub fn hand_offs(order: &[String], from: Peer, to: Peer) -> usize {
    let pairs = order.iter().zip(order.iter().skip(1));
    pairs.filter(|(one, next)| (one.as_str(), next.as_str()) == (from.name(), to.name())).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hand_offs_are_counted_by_direction() {
        let order = ["ours", "ours", "rslock", "ours", "rslock", "rslock"].map(str::to_owned);
        assert_eq!(hand_offs(&order, Peer::Ours, Peer::Rslock), 2);
        assert_eq!(hand_offs(&order, Peer::Rslock, Peer::Ours), 1);
        assert_eq!(hand_offs(&[], Peer::Rslock, Peer::Ours), 0);
    }

    #[test]
    fn only_ours_is_told_of_a_format() {
        let job =
            Job { format: Some("rslock".to_owned()), ..Job::new(Servers::Redis(vec![1]), "n") };
        let is_passed = |peer| job.words(peer).contains(&"--format=rslock".to_owned());
        assert!(is_passed(Peer::Ours) && !is_passed(Peer::Rslock));
    }

    #[test]
    fn a_worker_that_ends_early_is_an_error() {
        let started = Fleet::start(
            Path::new("/bin/false"),
            &[Peer::Ours],
            &Job::new(Servers::Redis(vec![1]), "n"),
        );
        assert!(started.unwrap_err().to_string().contains("ours"));
    }
}
