//! Releases or detaches the leases whose keeper has ended with its runtime, as when `main` returns. A thread with its own runtime and
//! connections does that, and the end of the program waits a little for it.

use std::{
    sync::{Arc, Mutex, PoisonError, mpsc},
    thread,
    time::Duration,
};

use tokio::{
    runtime,
    sync::mpsc::{UnboundedReceiver, UnboundedSender, error::SendError, unbounded_channel},
};

use crate::{
    LockName, OwnerId, Result, Ttl,
    clock::{self, Elapsed, Instant},
    runtime::process::Process,
    spi::{Backend, Lease},
};

/// For how long the end of a runtime may be held up, by all its leases together.
pub(super) const LIMIT: Duration = Duration::from_secs(2);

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
    /// For a lease that must outlive this process: its guard was detached, or it was resumed for a caller that got no guard.
    Detach(Ttl),
}

/// Releases the leftovers of runtimes that have ended.
#[derive(Debug)]
pub(crate) struct Rescue {
    /// The process that owns the leases. A forked child has them in its memory too, and must not release them.
    pub(super) process: Process,
    /// The runtimes that ended last.
    last: Mutex<Vec<EndedRuntime>>,
}

/// A runtime that has ended.
#[derive(Debug)]
struct EndedRuntime {
    runtime: Option<runtime::Id>,
    /// How much longer its leases may delay its end.
    patience: Duration,
    /// The inbox of the shutdown thread.
    jobs: UnboundedSender<Job>,
}

#[derive(Debug)]
struct Job {
    leftover: Leftover,
    /// Dropped when there is no more to wait for.
    done: mpsc::SyncSender<()>,
}

impl Default for Rescue {
    fn default() -> Self {
        Self { process: Process::this(), last: Mutex::default() }
    }
}

impl Rescue {
    /// Waits for the step, within [`LIMIT`]. After that the thread goes on alone, while the process lives.
    pub(super) fn finish<B: Backend>(
        &self,
        backend: &Arc<B>,
        runtime: Option<runtime::Id>,
        leftover: Leftover,
    ) {
        if self.process.is_forked() {
            return;
        }
        // Locked during the wait, so that the time of threads that wait side by side counts once.
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let mut ended = match last.iter().position(|ended| ended.runtime == runtime) {
            Some(known) => last.remove(known),
            None => EndedRuntime { runtime, patience: LIMIT, jobs: start(backend) },
        };
        let (done, is_done) = mpsc::sync_channel(0);
        if let Err(SendError(job)) = ended.jobs.send(Job { leftover, done }) {
            ended.jobs = start(backend);
            // If no thread can be started, the TTL ends the lease.
            drop(ended.jobs.send(job));
        }
        let asked_at = Instant::now();
        // If the release fails, the TTL ends the lease.
        let _ = is_done.recv_timeout(ended.patience);
        ended.patience = ended.patience.saturating_sub(Instant::now().since(asked_at));
        last.truncate(RUNTIMES_MAX - 1);
        last.insert(0, ended);
    }
}

/// Starts the thread. It ends when it has had nothing to do for a while.
fn start<B: Backend>(backend: &Arc<B>) -> UnboundedSender<Job> {
    let (jobs, inbox) = unbounded_channel();
    let backend = Arc::clone(backend);
    let work = move || {
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let Ok(runtime) = runtime else { return };
        runtime.block_on(release_leftovers(&*backend, inbox));
        runtime.shutdown_background();
    };
    drop(thread::Builder::new().name("cerrojo-shutdown".to_owned()).spawn(work));
    jobs
}

async fn release_leftovers<B: Backend>(backend: &B, mut inbox: UnboundedReceiver<Job>) {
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
    while let Some(Job { leftover, done }) = next(&mut inbox).await {
        let finished = leftover.finish(&backend).await;
        tell!(debug, lock = %leftover.name, step = ?leftover.step, ?finished, "its runtime has shut down");
        drop(done);
        if finished.is_err() {
            return;
        }
    }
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
    async fn finish<B: Backend>(&self, backend: &B) -> Result<Result<()>, Elapsed> {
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
