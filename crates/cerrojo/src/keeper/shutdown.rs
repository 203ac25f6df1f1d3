//! Releases or detaches the leases whose keeper has ended with its runtime, as when `main` returns. A thread with its own runtime and
//! connections does that, and the end of the program waits a little for it.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use tokio::{
    runtime,
    sync::mpsc::{UnboundedReceiver, UnboundedSender, error::SendError, unbounded_channel},
};

use crate::{
    LockName, OwnerId, Result, Ttl,
    clock::{self, Elapsed, Instant},
    runtime::process::Process,
    spi::ArcBackend,
};

/// For how long the end of a runtime may be held up, by all its leases together.
pub(super) const LIMIT: Duration = Duration::from_secs(2);

/// For so long after the first leftover, each one waits for its own step, however many may follow.
const UNHURRIED: Duration = Duration::from_millis(200);

/// A shorter wait is left out: a thread sleeps longer than it asks for.
const WAIT_MIN: Duration = Duration::from_micros(200);

/// How many steps are under way at a time.
const CALLS_MAX: usize = 1_000;

/// How many runtimes that have ended are remembered.
const RUNTIMES_MAX: usize = 64;

/// A lease or a waiter that may be left in the store.
#[derive(Clone, Debug)]
pub(super) struct Leftover {
    pub(super) name: LockName,
    pub(super) owner: OwnerId,
    pub(super) step: Step,
}

/// What is still to be done for a leftover.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// For a pending acquisition.
    GiveBack,
    Release,
    /// For a lease that must outlive this process: its guard was detached, it was resumed for a caller that got no guard, or another
    /// process may have taken it over.
    Detach(Ttl),
}

/// A lease or an acquisition that may yet become a leftover. It is counted until this is dropped.
#[derive(Debug)]
pub(super) struct Candidate {
    _counted: Arc<()>,
}

/// Releases the leftovers of runtimes that have ended.
#[derive(Debug)]
pub(crate) struct Rescue {
    /// The process that owns the leases. A forked child has them in its memory too, and must not release them.
    pub(super) process: Process,
    /// Each [`Candidate`] has a clone.
    candidates: Arc<()>,
    /// The runtimes that ended last.
    last: Mutex<Vec<EndedRuntime>>,
}

/// A runtime that has ended.
#[derive(Debug)]
struct EndedRuntime {
    runtime: Option<runtime::Id>,
    /// How much longer its leases may delay its end.
    patience: Duration,
    /// The patience below which leftovers hurry. `None` until the first one has waited.
    hurry_below: Option<Duration>,
    /// The inbox of the shutdown thread.
    jobs: UnboundedSender<Job>,
    /// One for each job that has not been awaited. It is closed when the job is done.
    unfinished: Vec<mpsc::Receiver<()>>,
}

#[derive(Debug)]
struct Job {
    leftover: Leftover,
    /// Dropped when there is no more to wait for.
    done: mpsc::SyncSender<()>,
}

impl Default for Rescue {
    fn default() -> Self {
        Self { process: Process::this(), candidates: Arc::default(), last: Mutex::default() }
    }
}

impl Rescue {
    pub(super) fn candidate(&self) -> Candidate {
        Candidate { _counted: Arc::clone(&self.candidates) }
    }

    /// Starts the step, and waits for it and all earlier ones, within [`LIMIT`]. After that the thread goes on alone, while the
    /// process lives.
    pub(super) fn finish(
        &self,
        backend: &ArcBackend,
        runtime: Option<runtime::Id>,
        leftover: Leftover,
        candidate: Option<Candidate>,
    ) {
        if self.process.is_forked() {
            return;
        }
        // Locked during the wait, so that the time of threads that wait side by side counts once.
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let mut ended = match last.iter().position(|ended| ended.runtime == runtime) {
            Some(known) => last.remove(known),
            None => EndedRuntime {
                runtime,
                patience: LIMIT,
                hurry_below: None,
                jobs: start(backend),
                unfinished: Vec::new(),
            },
        };
        let (done, is_done) = mpsc::sync_channel(0);
        if let Err(SendError(job)) = ended.jobs.send(Job { leftover, done }) {
            ended.jobs = start(backend);
            // If no thread can be started, the TTL ends the lease.
            drop(ended.jobs.send(job));
        }
        ended.unfinished.push(is_done);
        drop(candidate);
        ended.wait(ended.wait_max(Arc::strong_count(&self.candidates) - 1));
        last.truncate(RUNTIMES_MAX - 1);
        last.insert(0, ended);
    }
}

impl EndedRuntime {
    /// How long a leftover may wait while so many others may follow it.
    ///
    /// Leftovers come one by one, and their calls go together only if the early ones do not wait. But a guard in a static is never
    /// dropped, so any leftover may be the last. The parts 1/4, 1/9, 1/16 and so on are tiny for all but the last few, and leave the
    /// very last one half of the patience.
    fn wait_max(&self, others: usize) -> Duration {
        // The first one also waits for the connection, which all of them need.
        let Some(hurry_below) = self.hurry_below else { return self.patience };
        let place = u32::try_from(others + 1).unwrap_or(u32::MAX);
        self.patience.saturating_sub(hurry_below).max(self.patience / place.saturating_pow(2))
    }

    /// Waits for all jobs. If one fails, the TTL ends its lease.
    fn wait(&mut self, limit: Duration) {
        let start = Instant::now();
        let is_done = |job: &mpsc::Receiver<()>| {
            job.recv_timeout((start + limit).remaining()) == Err(RecvTimeoutError::Disconnected)
        };
        while limit >= WAIT_MIN && self.unfinished.last().is_some_and(is_done) {
            self.unfinished.pop();
        }
        self.patience = self.patience.saturating_sub(Instant::now().since(start));
        self.hurry_below.get_or_insert(self.patience.saturating_sub(UNHURRIED));
    }
}

/// Starts the thread. It ends when it has had nothing to do for a while.
fn start(backend: &ArcBackend) -> UnboundedSender<Job> {
    let (jobs, inbox) = unbounded_channel();
    let backend = Arc::clone(backend);
    let work = move || {
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let Ok(runtime) = runtime else { return };
        runtime.block_on(release_leftovers(&backend, inbox));
        runtime.shutdown_background();
    };
    drop(thread::Builder::new().name("cerrojo-shutdown".to_owned()).spawn(work));
    jobs
}

async fn release_leftovers(backend: &ArcBackend, inbox: UnboundedReceiver<Job>) {
    let backend = match clock::within(LIMIT, backend.anew()).await {
        Ok(Ok(Some(backend))) => backend,
        outcome => {
            tell!(
                debug,
                ?outcome,
                "cannot release the locks of a runtime that has shut down; they expire with their TTL"
            );
            return;
        }
    };
    let jobs = stream::unfold(inbox, async |mut inbox| Some((next(&mut inbox).await?, inbox)));
    let backend = &backend;
    let finish = |Job { leftover, done }| async move {
        let finished = leftover.finish(backend).await;
        tell!(debug, lock = leftover.name.as_str(), step = ?leftover.step, ?finished, "its runtime has shut down");
        drop(done);
    };
    jobs.for_each_concurrent(CALLS_MAX, finish).await;
}

async fn next(inbox: &mut UnboundedReceiver<Job>) -> Option<Job> {
    if let Ok(job) = clock::within(LIMIT, inbox.recv()).await {
        return job;
    }
    // Later jobs start another thread. Jobs that are in the inbox already are still done.
    inbox.close();
    inbox.recv().await
}

impl Leftover {
    /// An error: the store does not answer.
    async fn finish(&self, backend: &ArcBackend) -> Result<Result<()>, Elapsed> {
        let (name, owner) = (&self.name, self.owner);
        let step = async {
            match self.step {
                Step::GiveBack => backend.give_back(name, owner).await,
                Step::Release => backend.release(name, owner).await,
                // The keeper's own lease has gone with its runtime.
                Step::Detach(ttl) => backend.resume(name, owner, ttl).await?.detach().await,
            }
        };
        clock::within(LIMIT, step).await
    }
}
