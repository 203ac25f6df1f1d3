//! Many processes that take the lock from each other, and go on writing with their old guards.

use std::sync::mpsc::{self, Receiver, Sender};

use cerrojo::Deadline;
use rand::{RngExt, SeedableRng, rngs::Xoshiro256PlusPlus};

use crate::{
    harness::Failure,
    process::{PATIENCE, Process},
    protocol::{CROWD, OK, REFUSED},
    site::Site,
};

const PROCESSES: usize = 16;
/// In a round, before the restart, and as many after it.
const KILLS: usize = 3;
/// How many writes are accepted, and how many refused, between two faults.
const WRITES: usize = 4;

struct Crowd<'a> {
    site: &'a mut Site,
    processes: Vec<Process>,
    random: Xoshiro256PlusPlus,
    listener: Sender<String>,
    writes: Receiver<String>,
}

// Proves: fence
pub(super) fn sixteen_processes_outlast_kills_and_restarts(site: &mut Site) -> Result<(), Failure> {
    site.writer()?;
    let (rounds, (listener, writes)) = (site.rounds, mpsc::channel());
    let random = Xoshiro256PlusPlus::seed_from_u64(34);
    let mut crowd = Crowd { site, processes: Vec::new(), random, listener, writes };
    (0..PROCESSES).try_for_each(|_| crowd.add())?;
    for _ in 0..rounds {
        crowd.kill_some()?;
        crowd.site.storage.restart()?;
        crowd.kill_some()?;
    }
    drop(crowd);
    site.read_last()
}

impl Crowd<'_> {
    fn add(&mut self) -> Result<(), Failure> {
        let mut process = Process::start(self.site.command()?, self.listener.clone())?;
        process.tell(&format!("{CROWD}{}", self.random.random::<u64>()))?;
        self.processes.push(process);
        Ok(())
    }

    fn kill_some(&mut self) -> Result<(), Failure> {
        self.await_writes()?;
        (0..KILLS).try_for_each(|_| {
            drop(self.processes.swap_remove(self.random.random_range(0..PROCESSES)));
            self.add()?;
            self.await_writes()
        })
    }

    /// A fence that refuses everything fails here, and so does one that refuses nothing.
    fn await_writes(&self) -> Result<(), Failure> {
        let (mut accepted, mut refused, mut other) = (0, 0, String::new());
        let deadline = Deadline::after(PATIENCE);
        self.writes.try_iter().for_each(drop);
        while accepted < WRITES || refused < WRITES {
            match self.writes.recv_timeout(deadline.instant().remaining()) {
                Ok(line) if line == OK => accepted += 1,
                Ok(line) if line == REFUSED => refused += 1,
                Ok(line) => other = line,
                Err(_) => {}
            }
            if deadline.has_passed() {
                let seen = format!("{accepted} writes were accepted and {refused} refused");
                return Err(format!("in {PATIENCE:?}, {seen}. {other}").into());
            }
        }
        Ok(())
    }
}
