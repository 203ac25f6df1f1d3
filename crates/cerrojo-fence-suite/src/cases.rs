//! The cases: holders that come in the wrong order, a lost or damaged state, and a crowd of processes.
//!
//! Each case asserts which accesses are admitted and refused. The judge then checks the values.

use std::{
    sync::mpsc::{self, Receiver, Sender},
    time::Duration,
};

use cerrojo::Deadline;
use rand::{RngExt, SeedableRng, rngs::Xoshiro256PlusPlus};

use crate::{
    harness::{Capability, Failure},
    protocol::*,
    site::{PATIENCE, Process, Site},
};

pub(crate) struct Case {
    pub(crate) name: &'static str,
    pub(crate) needs: Option<Capability>,
    pub(crate) play: fn(&mut Site) -> Result<(), Failure>,
}

macro_rules! case {
    ($name:ident, $needs:expr) => {
        Case { name: stringify!($name), needs: $needs, play: $name }
    };
}

pub(crate) const ALL: &[Case] = &[
    case!(sixteen_processes_outlast_kills_and_restarts, None),
    case!(a_read_by_34_refuses_the_late_write_of_33, None),
    case!(a_client_stopped_between_check_and_act_harms_nobody, None),
    case!(each_of_eleven_writers_refuses_the_one_before, Some(Capability::Tokens)),
    case!(readers_refuse_older_writers_and_not_each_other, Some(Capability::Tokens)),
    case!(a_greater_token_of_another_store_is_refused, Some(Capability::Tokens)),
    case!(a_lost_state_loses_no_write_and_rises_again, Some(Capability::Tokens)),
    case!(a_state_that_is_cut_short_admits_no_stale_token, Some(Capability::StateAsBytes)),
];

/// How long the newer holder gets to pass the stopped one. Where the fence blocks it, all this time is waited.
const CHANCE: Duration = Duration::from_secs(1);

/// The storage restarts in between, so the read must have raised the fence durably.
// Proves: fence
fn a_read_by_34_refuses_the_late_write_of_33(site: &mut Site) -> Result<(), Failure> {
    let mut older = site.writer()?;
    let mut newer = site.holder(TAKE_OVER)?;
    newer.expect(READ, OK)?;
    older.expect(WRITE, REFUSED)?;
    site.storage.restart()?;
    older.expect(WRITE, REFUSED)?;
    newer.expect(READ, OK)?;
    newer.expect(WRITE, OK)?;
    older.expect(READ, REFUSED)?;
    site.read_last()
}

/// The stopped write may come before the newer holder's read, or never.
// Proves: fence
fn a_client_stopped_between_check_and_act_harms_nobody(site: &mut Site) -> Result<(), Failure> {
    // Both have started and connected before the time of the newer one counts.
    let (mut newer, mut older) = (site.writer()?, site.writer()?);
    older.expect(WRITE_FROZEN, CHECKED)?;
    older.await_frozen()?;
    let steps = [TAKE_OVER, READ];
    steps.iter().try_for_each(|step| newer.tell(step))?;
    let answered = steps.iter().map_while(|_| newer.answer_within(CHANCE)).count();
    older.thaw()?;
    older.answer()?;
    (answered..steps.len()).try_for_each(|_| newer.answer().map(drop))?;
    newer.expect(READ, OK)?;
    newer.expect(WRITE, OK)?;
    older.expect(WRITE, REFUSED)?;
    site.read_last()
}

fn readers_refuse_older_writers_and_not_each_other(site: &mut Site) -> Result<(), Failure> {
    let mut writer = site.writer()?;
    let (mut first, mut second) = (site.holder(TAKE_SHARED)?, site.holder(JOIN_READERS)?);
    second.expect(READ, OK)?;
    site.storage.restart()?;
    writer.expect(WRITE, REFUSED)?;
    first.expect(READ, OK)?;
    second.expect(WRITE, REFUSED)?;
    first.expect(READ, OK)?;
    site.writer()?;
    second.expect(READ, REFUSED)?;
    site.read_last()
}

// Proves: store-id
fn a_greater_token_of_another_store_is_refused(site: &mut Site) -> Result<(), Failure> {
    let mut known = site.holder(TAKE_ELSEWHERE)?;
    known.expect(WRITE, OK)?;
    site.storage.restart()?;
    let mut stranger = site.holder(TAKE_OVER)?;
    stranger.expect(WRITE, REFUSED)?;
    stranger.expect(READ, REFUSED)?;
    known.expect(READ, OK)
}

/// As text, 10 is smaller than 9. No read comes before the restart, so a write must have raised the fence durably.
fn each_of_eleven_writers_refuses_the_one_before(site: &mut Site) -> Result<(), Failure> {
    let mut client = site.holder(TAKE_ELSEWHERE)?;
    for _ in 0..10 {
        client.expect(TAKE_ELSEWHERE, OK)?;
        client.expect(WRITE, OK)?;
        client.expect(WRITE_LATE, REFUSED)?;
    }
    site.storage.restart()?;
    client.expect(WRITE_LATE, REFUSED)?;
    client.expect(READ, OK)
}

/// No fence can tell a lost state from a new one. It protects again from the next access of the current holder.
fn a_lost_state_loses_no_write_and_rises_again(site: &mut Site) -> Result<(), Failure> {
    let (mut older, mut newer) = (site.writer()?, site.writer()?);
    site.storage.lose_state()?;
    newer.expect(READ, OK)?;
    older.expect(WRITE, REFUSED)?;
    site.read_last()
}

/// The first digits of a token would read as a smaller token. An operator repairs the fence by removing its state.
// Proves: fence
fn a_state_that_is_cut_short_admits_no_stale_token(site: &mut Site) -> Result<(), Failure> {
    let (mut older, mut newer) = (site.writer()?, site.writer()?);
    site.storage.cut_state_short()?;
    if older.ask(WRITE)? == OK {
        return Err("a stale write was admitted".into());
    }
    site.storage.lose_state()?;
    newer.expect(READ, OK)?;
    older.expect(WRITE, REFUSED)
}

const PROCESSES: usize = 16;
/// How many processes a round kills before the storage's restart, and again after it.
const KILLS: usize = 3;
/// How many writes are accepted, and how many refused, between two faults.
const WRITES: usize = 4;

/// Many processes that take the lock from each other, and go on writing with their old guards.
struct Crowd<'a> {
    site: &'a mut Site,
    processes: Vec<Process>,
    random: Xoshiro256PlusPlus,
    listener: Sender<String>,
    writes: Receiver<String>,
}

// Proves: fence
fn sixteen_processes_outlast_kills_and_restarts(site: &mut Site) -> Result<(), Failure> {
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
