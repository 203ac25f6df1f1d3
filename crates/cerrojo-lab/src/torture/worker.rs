//! A worker's process. One thread runs lock cycles, and one takes up the leases that other workers offer.
//!
//! Both block on the storage and on cues, while the runtime's own thread renews their leases.

mod coordination;
mod cycles;

use std::{
    io,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use cerrojo::{AnyLocker, Error, ErrorKind, LockName, Options, Share, clock, record::Recorder};
use rand::{RngExt, SeedableRng, rngs::Xoshiro256PlusPlus, seq::IndexedRandom};
use tokio::sync::Mutex;

use super::{
    messages::{Cycle, Setup},
    notes::{Notes, Wish},
};
use crate::{history::HistoryFile, stage, terminal};
use coordination::{Cues, Offers};
use cycles::{Counters, Play, Player, Stopped};

/// The longest pause between two cycles. It keeps the history of a fast store small.
const PAUSE_MS_MAX: u64 = 40;

struct Worker {
    setup: Setup,
    locker: Locker,
    notes: Notes,
    cues: Cues,
    offers: Offers,
    runtime: tokio::runtime::Runtime,
}

/// Works until the torture ends, or a thread fails.
pub(crate) fn work() -> io::Result<()> {
    let Some(setup) = stage::hear::<Setup>()? else { return Ok(()) };
    stage::abort_at_panic();
    let worker = Arc::new(Worker::new(setup)?);
    let (ended, first_end) = mpsc::channel();
    let jobs: [fn(&Worker) -> io::Result<()>; 3] = [
        Worker::obey,
        |worker| worker.runtime.block_on(worker.run_cycles()),
        |worker| worker.runtime.block_on(worker.take_offers()),
    ];
    for job in jobs {
        let (worker, ended) = (Arc::clone(&worker), ended.clone());
        thread::Builder::new().spawn(move || ended.send(job(&worker)))?;
    }
    first_end.recv().map_err(io::Error::other)?
}

impl Worker {
    fn new(setup: Setup) -> io::Result<Self> {
        Ok(Self {
            locker: Locker::new(&setup)?,
            notes: Notes {
                history: HistoryFile::append_to(&setup.history)?,
                client: setup.client.clone(),
            },
            cues: Cues::default(),
            offers: Offers::new(&setup.offers, &setup.client)?,
            runtime: tokio::runtime::Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()?,
            setup,
        })
    }

    fn obey(&self) -> io::Result<()> {
        while let Some(order) = stage::hear()? {
            self.cues.obey(order);
        }
        Ok(())
    }

    async fn run_cycles(&self) -> io::Result<()> {
        let mut player = self.player(self.setup.seed);
        loop {
            let (locks, cue) = (self.locker.get().await?, self.cues.current());
            let place =
                cue.map_or(player.rng.random_range(0..self.setup.locks.len()), |cue| cue.lock);
            let lock = self.setup.locks.get(place).and_then(|lock| lock.parse::<LockName>().ok());
            let lock = lock.ok_or_else(|| io::Error::other("a cue for an unknown lock"))?;
            let cycle = cue.map_or(any_cycle(&mut player.rng), |cue| cue.cycle);
            let wish = Wish::new(&[&lock], player.draw_share(cycle));
            let play = Play { locks: &locks, lock: &lock, share: wish.share, cycle, cue };
            self.go_on(&wish, player.play(&play).await).await?;
            clock::sleep(player.up_to(PAUSE_MS_MAX)).await;
        }
    }

    async fn take_offers(&self) -> io::Result<()> {
        let mut player = self.player(!self.setup.seed);
        loop {
            let locks = self.locker.get().await?;
            match self.offers.take()? {
                Some(offer) => {
                    let wish = Wish::new(&[&offer.lock], Share::Exclusive);
                    self.go_on(&wish, player.take_up(&locks, offer).await).await?;
                }
                None => clock::sleep(coordination::LOOK_EVERY).await,
            }
        }
    }

    async fn go_on(&self, wish: &Wish, ended: Result<(), Stopped>) -> io::Result<()> {
        match ended {
            Err(Stopped::Worker(error)) => return Err(error),
            Err(Stopped::Store(error)) => {
                self.notes.error(wish, &error)?;
                self.locker.failed(&error).await;
            }
            Ok(()) => {}
        }
        Ok(())
    }

    fn player(&self, seed: u64) -> Player<'_> {
        let (counters, rng) = (Counters::new(&self.setup), Xoshiro256PlusPlus::seed_from_u64(seed));
        Player {
            cues: &self.cues,
            offers: &self.offers,
            workload: self.setup.workload,
            counters,
            rng,
        }
    }
}

/// Two cycles in three are plain ones.
fn any_cycle(rng: &mut Xoshiro256PlusPlus) -> Cycle {
    let special = Cycle::ALL.choose(rng).copied().filter(|_| rng.random_ratio(1, 3));
    special.unwrap_or(Cycle::Release)
}

const PAUSE: Duration = Duration::from_millis(100);

/// A worker's locker, which is opened again when the store has been replaced.
struct Locker {
    recorder: Recorder,
    client: String,
    url: String,
    open: Mutex<Option<AnyLocker>>,
}

impl Locker {
    fn new(setup: &Setup) -> io::Result<Self> {
        let recorder = Recorder::append_to(&setup.history, &setup.client)?;
        Ok(Self {
            recorder,
            client: setup.client.clone(),
            url: setup.url.clone(),
            open: Mutex::new(None),
        })
    }

    /// Waits until the store can be opened.
    async fn get(&self) -> io::Result<AnyLocker> {
        self.recorder.check()?;
        let mut open = self.open.lock().await;
        loop {
            if let Some(locker) = &*open {
                return Ok(locker.clone());
            }
            *open = self
                .recorder
                .connect(&self.url, Options::default())
                .await
                .map_err(|error| self.log(&error))
                .ok();
            if open.is_none() {
                clock::sleep(PAUSE).await;
            }
        }
    }

    /// Handles an error. Only `Corrupt` asks for a new locker; from all other errors the old one must recover by itself.
    async fn failed(&self, error: &Error) {
        if matches!(error.kind(), ErrorKind::Contended | ErrorKind::Lost) {
            return;
        }
        self.log(error);
        if error.kind() == ErrorKind::Corrupt {
            *self.open.lock().await = None;
        }
        clock::sleep(PAUSE).await;
    }

    fn log(&self, error: &Error) {
        let at_ns = cerrojo::Instant::now().as_nanos();
        terminal::error(format_args!("{at_ns} {}: {:?}: {error}", self.client, error.kind()));
    }
}
