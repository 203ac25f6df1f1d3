//! Cerrojo's lock with a recorder, and a background load that takes the lock and adds one to the counter in a loop.

use std::{
    error::Error as _,
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use cerrojo::{
    AnyGuard, AnyLocker, Error, ErrorKind, FencingToken, Options, Wait,
    backend::redlock::{self, Summary},
    clock,
    record::Recorder,
};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    sync::Notify,
};

use super::messages::{Executor, Lock, Refusal, Reply, Setup, Status};
use crate::{stage::PATIENCE, storage::Link};

pub(super) struct Ours {
    guard: Option<AnyGuard>,
    cycles: Cycles,
    locks: AnyLocker,
    recorder: Recorder,
    setup: Setup,
    runtime: Runtime,
}

impl Ours {
    pub(super) fn connect(setup: &Setup) -> io::Result<Self> {
        let runtime = match setup.executor {
            Executor::Threads => Builder::new_multi_thread().worker_threads(1).enable_all().build(),
            Executor::OneThread => Builder::new_current_thread().enable_all().build(),
        }?;
        let recorder = Recorder::append_to(&setup.history, &setup.client)?;
        let mut options = Options::default();
        options.connect_patience = PATIENCE / 2;
        let locks = runtime.block_on(recorder.connect(&setup.url, options));
        let (locks, setup) = (locks.map_err(io::Error::other)?, setup.clone());
        Ok(Self { guard: None, cycles: Cycles::default(), locks, recorder, setup, runtime })
    }
}

impl Lock for Ours {
    fn acquire(&mut self, wait: Wait) -> io::Result<Reply> {
        let request = self.locks.acquire(self.setup.lock.as_str()).ttl(self.setup.ttl()).wait(wait);
        Ok(match self.runtime.block_on(async { request.await }) {
            Ok(guard) => {
                self.guard = Some(guard);
                Reply::Granted { token: self.token(), expired_ms: None }
            }
            Err(error) => match refusal(&error) {
                Some(refusal) => Reply::Refused { refusal },
                None => Reply::Failed { why: error.to_string() },
            },
        })
    }

    fn token(&self) -> Option<u64> {
        self.guard.as_ref()?.token().map(FencingToken::get)
    }

    fn run(&self, work: &mut dyn FnMut()) {
        let Some(guard) = &self.guard else { return };
        // A loss is final, so `status` shows it too.
        drop(self.runtime.block_on(guard.run(async { work() })));
    }

    fn status(&self) -> Status {
        let guard = self.guard.as_ref();
        Status {
            is_sure: guard.is_some_and(|guard| guard.valid_until().is_some()),
            renewals: guard.map_or(0, AnyGuard::renewals),
            ..self.cycles.status()
        }
    }

    fn release(&mut self) -> io::Result<()> {
        if let Some(guard) = self.guard.take() {
            drop(self.runtime.block_on(guard.release()));
        }
        self.recorder.check()
    }

    fn run_cycles(&mut self) -> io::Result<()> {
        self.guard = None;
        self.cycles.begin(self.runtime.handle(), &self.locks, &self.setup)
    }

    fn rest(&mut self) -> io::Result<()> {
        self.cycles.end()?;
        self.recorder.check()
    }
}

fn refusal(error: &Error) -> Option<Refusal> {
    if error.kind() == ErrorKind::Contended {
        return Some(Refusal::Taken);
    }
    let summary = error.source()?.downcast_ref::<Summary>()?;
    let has_grace = summary.failures.iter().any(|node| node.quarantined_until.is_some());
    match summary.status {
        redlock::Status::Expired => Some(Refusal::Expired),
        redlock::Status::Conflicted => Some(Refusal::Split),
        _ => has_grace.then_some(Refusal::Grace),
    }
}

/// The time between a read and its write, in which a second holder would do harm. Also the time between two cycles.
const WORK: Duration = Duration::from_millis(30);

#[derive(Default)]
struct Cycles {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    cycles: AtomicU64,
    late_writes: AtomicU64,
    end: Notify,
}

impl Cycles {
    /// Starts the cycles on a thread of their own, since the link to the storage blocks.
    fn begin(&mut self, runtime: &Handle, locks: &AnyLocker, setup: &Setup) -> io::Result<()> {
        let (runtime, locks, setup) = (runtime.clone(), locks.clone(), setup.clone());
        let shared = Arc::clone(&self.shared);
        let work = move || runtime.block_on(shared.run_cycles(&locks, &setup));
        self.thread = Some(thread::Builder::new().name("cycles".to_owned()).spawn(work)?);
        Ok(())
    }

    /// A cycle that has the lock is finished first.
    fn end(&mut self) -> io::Result<()> {
        let Some(thread) = self.thread.take() else { return Ok(()) };
        self.shared.end.notify_one();
        thread.join().map_err(|_| io::Error::other("a cycle panicked"))
    }

    fn status(&self) -> Status {
        let Shared { cycles, late_writes, .. } = &*self.shared;
        let (cycles, late_writes) = (cycles.load(Relaxed), late_writes.load(Relaxed));
        Status { cycles, late_writes, ..Status::default() }
    }
}

impl Shared {
    async fn run_cycles(&self, locks: &AnyLocker, setup: &Setup) {
        let mut link = Link::new(&setup.client, setup.storage_port, PATIENCE);
        loop {
            let acquired = tokio::select! {
                biased;
                () = self.end.notified() => return,
                acquired = locks.acquire(setup.lock.as_str()).ttl(setup.ttl()) => acquired,
            };
            // Failures are in the history, and the next cycle tries again.
            if let Ok(guard) = acquired {
                self.add_one(&guard, &mut link, setup).await;
                drop(guard.release().await);
            }
            clock::sleep(WORK).await;
        }
    }

    async fn add_one(&self, guard: &AnyGuard, link: &mut Link, setup: &Setup) {
        let (counter, mut is_written) =
            (setup.counter(guard.token().map(FencingToken::get)), false);
        let work = async {
            let Ok(Some(read)) = link.read(&counter) else { return };
            clock::sleep(WORK).await;
            is_written = matches!(link.write_next(&counter, read), Ok(Some(_)));
        };
        let is_late = guard.run(work).await.is_err();
        self.cycles.fetch_add(is_written.into(), Relaxed);
        self.late_writes.fetch_add((is_written && is_late).into(), Relaxed);
    }
}
