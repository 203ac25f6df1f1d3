//! Requests on their way to the one thread of an open store that touches the database.

use std::sync::{
    Arc,
    atomic::{AtomicU8, AtomicUsize, Ordering},
};

use tokio::sync::oneshot;

use super::{
    database::Database,
    error::{LocalError, Outcome},
    folder::Folder,
    process::Machine,
    queue::{self, BatchOutcome, Job, QueueSender, QueuedJob},
    sockets::Sockets,
    spin::Spin,
    tables::Tables,
    thread::Thread,
};
use crate::{
    StoreId,
    clock::{self, Instant},
    runtime::{on_drop::OnDrop, process::Process},
    spi::CALL_LIMIT,
};

/// Sends requests to the thread, which ends when the last of these is dropped.
#[derive(Debug)]
pub(super) struct Worker {
    channel: Arc<Channel>,
    /// Dropped after the channel, whose end stops the thread.
    _thread: Thread,
}

/// Sends requests as long as the store is open elsewhere.
#[derive(Clone, Debug)]
pub(super) struct WeakWorker(std::sync::Weak<Channel>);

/// The channel to the thread.
#[derive(Debug)]
struct Channel {
    queue_sender: QueueSender,
    /// How many callers wait for an answer.
    callers: AtomicUsize,
    spin: Spin,
    /// The process that has the thread.
    parent: Process,
}

/// Whether a request has been started; decided once, by thread and caller.
#[derive(Debug)]
struct Progress {
    state: AtomicU8,
    /// The thread starts no request after this. After a pause of the process, the caller may not have timed out yet.
    due: Instant,
}

const QUEUED: u8 = 0;
const STARTED: u8 = 1;
const ABANDONED: u8 = 2;

impl Progress {
    fn new() -> Self {
        Self { state: AtomicU8::new(QUEUED), due: Instant::now() + CALL_LIMIT }
    }

    fn start(&self) -> bool {
        if self.is_late() {
            self.leave_to(ABANDONED);
        }
        self.leave_to(STARTED)
    }

    fn abandon(&self) {
        self.leave_to(ABANDONED);
    }

    /// False: it was decided before.
    fn leave_to(&self, state: u8) -> bool {
        self.state.compare_exchange(QUEUED, state, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    fn is_late(&self) -> bool {
        Instant::now() >= self.due
    }

    fn no_answer(&self) -> LocalError {
        let started = self.state.load(Ordering::Acquire) == STARTED;
        LocalError::NoAnswer { limit: CALL_LIMIT, started }
    }
}

impl Worker {
    /// Opens the database on a thread of its own.
    pub(super) async fn start(
        folder: Folder,
        machine: Machine,
        sockets: Arc<Sockets>,
    ) -> Outcome<(Self, StoreId)> {
        let (queue_sender, queue) = queue::queue();
        let (opened, answer) = oneshot::channel();
        let path = folder.path().to_owned();
        let serve = move || match Database::open(folder, machine, sockets) {
            Ok(database) => {
                drop(opened.send(Ok(database.store_id())));
                database.serve(queue);
            }
            Err(error) => drop(opened.send(Err(error))),
        };
        let mut thread = Thread::spawn("cerrojo-local", serve)
            .map_err(LocalError::io("start a thread for", &path))?;
        let answer = clock::within(CALL_LIMIT, answer).await;
        let answer =
            answer.map_err(|_| LocalError::NoAnswer { limit: CALL_LIMIT, started: false })?;
        // Not earlier: a caller that gives up must not wait for a thread that is still opening the database.
        thread.join_on_drop();
        let store_id = answer.map_err(|_| LocalError::WorkerEnded)??;
        let parent = Process::this();
        let channel =
            Channel { queue_sender, callers: AtomicUsize::new(0), spin: Spin::default(), parent };
        Ok((Self { channel: Arc::new(channel), _thread: thread }, store_id))
    }

    /// One request: done whole or not at all, and answered once it is committed.
    ///
    /// Dropping this future abandons the request if the thread has not started it.
    pub(super) async fn call<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Tables) -> Outcome<T> + Send + 'static,
    ) -> Outcome<T> {
        self.ask(QueuedJob::Call, |tables| tables.step(step)).await
    }

    /// Like [`Worker::call`], for a request that keeps or ends a lease. It may overtake earlier requests.
    pub(super) async fn call_of_holder<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Tables) -> Outcome<T> + Send + 'static,
    ) -> Outcome<T> {
        self.ask(QueuedJob::OfHolder, |tables| tables.step(step)).await
    }

    /// Like [`Worker::call`], but without a savepoint: `step` uses [`Tables::step`] for changes that are not valid alone.
    pub(super) async fn ask<T: Send + 'static>(
        &self,
        request: fn(Job) -> QueuedJob,
        step: impl FnOnce(&mut Tables) -> Outcome<T> + Send + 'static,
    ) -> Outcome<T> {
        let progress = Arc::new(Progress::new());
        let abandon = OnDrop::new(|| progress.abandon());
        let (reply, mut answer) = oneshot::channel();
        let alone = self.channel.callers.fetch_add(1, Ordering::Relaxed) == 0;
        let _counted = OnDrop::new(|| {
            self.channel.callers.fetch_sub(1, Ordering::Relaxed);
        });
        let request = request(job(Arc::clone(&progress), step, reply));
        // A keeper that spun for each renewal would send them one by one.
        let spins = alone && !matches!(request, QueuedJob::Renewal(_));
        self.channel.enqueue(request)?;
        if spins && let Some(answer) = self.channel.spin.find(|| answer.try_recv().ok()) {
            return answer;
        }
        let answer = clock::within(CALL_LIMIT, answer).await;
        drop(abandon);
        match answer {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) if !progress.is_late() => Err(LocalError::WorkerEnded),
            _ => Err(progress.no_answer()),
        }
    }

    /// A request that nobody waits for.
    pub(super) fn send<F: FnOnce() + Send + 'static>(
        &self,
        step: impl FnOnce(&mut Tables) -> Outcome<F> + Send + 'static,
    ) {
        self.channel.send(step);
    }

    /// Whether this process was forked from the one that opened the store: nobody serves its requests.
    pub(super) fn is_inherited(&self) -> bool {
        self.channel.parent.is_forked()
    }

    pub(super) fn downgrade(&self) -> WeakWorker {
        WeakWorker(Arc::downgrade(&self.channel))
    }
}

impl Channel {
    fn send<F: FnOnce() + Send + 'static>(
        &self,
        step: impl FnOnce(&mut Tables) -> Outcome<F> + Send + 'static,
    ) {
        if let Err(error) = self.enqueue(QueuedJob::Call(job_without_reply(step))) {
            tell!(warn, %error, "a request of the local store was dropped");
        }
    }

    fn enqueue(&self, request: QueuedJob) -> Outcome<()> {
        if self.parent.is_forked() {
            return Err(LocalError::Forked);
        }
        self.queue_sender.enter(request)
    }
}

impl WeakWorker {
    /// As [`Worker::send`], if the store is still open.
    pub(super) fn send<F: FnOnce() + Send + 'static>(
        &self,
        step: impl FnOnce(&mut Tables) -> Outcome<F> + Send + 'static,
    ) {
        if let Some(channel) = self.0.upgrade() {
            channel.send(step);
        }
    }
}

fn job<T: Send + 'static>(
    progress: Arc<Progress>,
    step: impl FnOnce(&mut Tables) -> Outcome<T> + Send + 'static,
    reply: oneshot::Sender<Outcome<T>>,
) -> Job {
    Box::new(move |tables| {
        if !progress.start() {
            return None;
        }
        let result = tables.map_err(LocalError::Batch).and_then(step);
        Some(Box::new(move |committed| {
            drop(reply.send(outcome(result, committed)));
        }))
    })
}

fn job_without_reply<F: FnOnce() + Send + 'static>(
    step: impl FnOnce(&mut Tables) -> Outcome<F> + Send + 'static,
) -> Job {
    Box::new(move |tables| {
        let result = tables.map_err(LocalError::Batch).and_then(|tables| tables.step(step));
        Some(Box::new(move |committed| match outcome(result, committed) {
            Ok(then) => then(),
            Err(error) => tell!(warn, %error, "a request of the local store failed"),
        }))
    })
}

/// A step that failed says why; one that worked is as good as the commit of its batch.
fn outcome<T>(result: Outcome<T>, committed: BatchOutcome<()>) -> Outcome<T> {
    let value = result?;
    committed?;
    Ok(value)
}
