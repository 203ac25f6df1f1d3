//! The workers: two tasks with one connection each, however many locks there are.
//!
//! Each worker takes a batch from the queue, sends it (`batch.rs`), and passes the answers to the callers.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::sync::watch;
use tokio_postgres::{Row, types::Type};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use super::{
    batch::{Answer, BatchSender, Call},
    config::Config,
    connection::{Closing, Connection, OTHERS_LIMIT, Parameter, StoreInfo},
    error::PgError,
    requests::{Job, Query, Queue, Reply, TakenJobs, Value},
    sweep::Sweep,
};
use crate::{
    StoreId,
    clock::{self, Instant},
    net::reconnect::RECONNECT,
    runtime::{backoff::Backoff, on_drop::OnDrop, process::spawn_confined},
};

/// While one worker waits for the server's disk, the other collects the next batch.
const WORKERS: usize = 2;
/// How long a reconnect waits for the other servers. It is short, because leases wait for the connection.
const OTHERS_LIMIT_AGAIN: Duration = Duration::from_millis(250);
/// How long a request that is alone, or a batch for the shares of one name, waits for its row: a few commits of others.
const ROW_WAIT: Duration = Duration::from_millis(50);

/// Whether this role may call the function for readers and permits.
const HAS_SHARES: &str = r#"SELECT coalesce(pg_catalog.has_function_privilege(
    pg_catalog.to_regproc('"cerrojo"."lock_sharing"')::oid, 'EXECUTE'), false) AS has_shares"#;

struct Worker {
    shared: Arc<WorkerState>,
    connected: Option<Connected>,
    closing: Closing,
    store_changed: watch::Receiver<()>,
    backoff: Backoff,
    /// Only the first worker prunes.
    sweep: Option<Sweep>,
}

struct Connected {
    shared: Arc<WorkerState>,
    _counted: ConnectionCount,
    connection: Connection,
    batches: BatchSender,
}

impl Worker {
    fn new(shared: &Arc<WorkerState>, number: usize) -> Self {
        let sweep = (number == 0).then(Sweep::default);
        let store_changed = shared.store_changed.subscribe();
        let (closing, backoff) = (Closing::default(), Backoff::default());
        Self { shared: Arc::clone(shared), connected: None, closing, store_changed, backoff, sweep }
    }

    async fn work(mut self, running: OnDrop<impl FnOnce()>) {
        let ended = self.shared.ended.clone();
        loop {
            tokio::select! {
                biased;
                () = ended.cancelled() => break,
                () = self.step() => {}
            }
        }
        drop(running);
    }

    /// Waits for the next batch and serves it. Without a connection, waits for work and connects.
    async fn step(&mut self) {
        match &mut self.connected {
            None => {
                self.shared.queue.has_work().await;
                self.connect().await;
            }
            Some(connected) => {
                let taken = tokio::select! {
                    biased;
                    _ = self.store_changed.changed() => None,
                    taken = self.shared.queue.take() => Some(taken),
                    _ = connected.connection.receive() => None,
                };
                match taken {
                    Some(taken) => self.serve(taken).await,
                    None => self.connected = None,
                }
            }
        }
    }

    /// Sends the jobs and answers their callers. Closes the connection if it is no longer usable.
    async fn serve(&mut self, mut taken: TakenJobs) {
        let Some(connected) = &mut self.connected else { return };
        let (mut calls, mut row_wait) = (Vec::new(), Duration::ZERO);
        let in_flight = self.shared.in_flight.token();
        let (asked, mut is_usable) = (Instant::now(), true);
        for job in std::mem::take(&mut taken.jobs) {
            match job {
                Job::Call(call, reply) => calls.push((call, reply)),
                Job::Blocking(call, reply) => {
                    calls.push((call, reply));
                    row_wait = ROW_WAIT;
                }
                Job::Connect(reply) => reply.send(Ok(())),
                Job::Query(query, reply) => {
                    is_usable = serve_query(connected, &query, reply).await;
                }
            }
        }
        // Processes that share a name meet at its row all the time, and retries would go one by one.
        if taken.is_one_shared_name() {
            row_wait = ROW_WAIT;
        }
        if !calls.is_empty() {
            is_usable = serve_calls(connected, calls, row_wait).await;
        }
        drop(taken);
        if let (true, Some(sweep)) = (is_usable, &mut self.sweep) {
            is_usable = sweep.advance(&mut connected.connection, &self.shared.config).await;
        }
        if !is_usable && let Some(Connected { connection, .. }) = self.connected.take() {
            self.closing.with(connection, asked, in_flight).await;
        }
    }

    /// Makes one connection attempt. After a failure, the worker pauses for 10 ms, doubling up to 1 s, and tries again while
    /// calls wait.
    async fn connect(&mut self) {
        self.store_changed.mark_unchanged();
        let failures = self.shared.failures.load(Ordering::SeqCst);
        let connecting = ConnectionCount::new(&self.shared.connecting);
        match self.shared.dial().await {
            Ok((connection, info)) => {
                let shared = Arc::clone(&self.shared);
                let counted = ConnectionCount::new(&shared.connected);
                let batches = BatchSender::new(shared.config.names.clone(), &info);
                self.connected = Some(Connected { shared, _counted: counted, connection, batches });
                self.backoff = Backoff::default();
            }
            Err(error) => {
                drop(connecting);
                tell!(debug, %error, "no connection");
                self.fail_all(error, failures);
                // New requests wait for the next attempt, or for the other worker.
                clock::sleep(self.backoff.next_exact(RECONNECT)).await;
            }
        }
    }

    /// Fails the queued requests, unless another worker is connected or connecting.
    ///
    /// A worker that has failed during our attempt is not waited for. Slow attempts can overlap without end, and then
    /// no caller would learn the error.
    fn fail_all(&self, error: PgError, failures_at_start: usize) {
        let WorkerState { connecting, connected, failures, .. } = &*self.shared;
        let other_has_failed = failures.fetch_add(1, Ordering::SeqCst) != failures_at_start;
        let error = Arc::new(error);
        while (other_has_failed || connecting.load(Ordering::SeqCst) == 0)
            && connected.load(Ordering::SeqCst) == 0
            && let Some(mut taken) = self.shared.queue.take_now()
        {
            for job in std::mem::take(&mut taken.jobs) {
                job.fail(PgError::Shared(Arc::clone(&error)));
            }
        }
    }
}

/// Sends the calls as one batch, and answers each caller. Returns whether the connection is still usable.
async fn serve_calls(
    connected: &mut Connected,
    calls: Vec<(Call, Reply<Answer>)>,
    mut row_wait: Duration,
) -> bool {
    let (calls, replies): (Vec<_>, Vec<_>) = calls.into_iter().unzip();
    // The other connection is idle, so it can serve the calls that come during this wait.
    if connected.shared.in_flight.len() == 1 && connected.batches.gains_from_row_wait(&calls) {
        row_wait = ROW_WAIT;
    }
    replies.iter().for_each(Reply::note_sent);
    // The earliest deadline applies to the batch, so that no request runs after its own.
    let until = replies.iter().map(|reply| reply.until).min();
    let until = until.unwrap_or_else(Instant::now);
    let Connected { batches, connection, .. } = connected;
    let answers = batches.send(connection, &calls, until, row_wait).await;
    let is_usable = connected.shared.is_usable(&answers);
    answer_all(&connected.shared.queue, replies, answers);
    is_usable
}

fn answer_all(queue: &Queue, replies: Vec<Reply<Answer>>, answers: Result<Vec<Answer>, PgError>) {
    match answers {
        Ok(answers) => {
            let receipt = queue.unread.receipt(replies.len());
            for (reply, answer) in replies.into_iter().zip(answers) {
                reply.send_in_batch(Ok(answer), receipt.clone());
            }
        }
        Err(error) => {
            let error = Arc::new(error);
            for reply in replies {
                reply.send(Err(PgError::Shared(Arc::clone(&error))));
            }
        }
    }
}

/// Sends one query, and answers its caller. Returns whether the connection is still usable.
async fn serve_query(connected: &mut Connected, query: &Query, reply: Reply<Vec<Row>>) -> bool {
    reply.note_sent();
    let parameters: Vec<Parameter<'_>> = query
        .parameters
        .iter()
        .map(|value| -> Parameter<'_> {
            match value {
                Value::Text(text) => (text, Type::TEXT),
                Value::Number(number) => (number, Type::INT8),
                Value::Numbers(numbers) => (numbers, Type::INT8_ARRAY),
                Value::Bool(yes) => (yes, Type::BOOL),
            }
        })
        .collect();
    let rows = connected.connection.query(reply.until, &query.statement, &parameters).await;
    let is_usable = connected.shared.is_usable(&rows);
    reply.send(rows);
    is_usable
}

/// Owns the worker tasks, which end when this is dropped.
#[derive(Debug)]
pub(crate) struct Workers {
    shared: Arc<WorkerState>,
    _ends: DropGuard,
}

impl Workers {
    /// Does no I/O.
    pub(crate) fn new(config: Config) -> Self {
        let ended = CancellationToken::new();
        let shared = WorkerState {
            config,
            queue: Arc::default(),
            store: OnceLock::new(),
            reports_ends: AtomicBool::new(false),
            names_blockers: AtomicBool::new(false),
            has_shares: AtomicBool::new(false),
            newest_timeline: AtomicI64::new(0),
            tasks: Default::default(),
            connecting: Arc::default(),
            connected: Arc::default(),
            failures: AtomicUsize::new(0),
            store_changed: watch::Sender::default(),
            in_flight: TaskTracker::new(),
            ended: ended.clone(),
        };
        Self { shared: Arc::new(shared), _ends: ended.drop_guard() }
    }

    /// The queue that the workers serve. Starts each worker whose task is not running.
    pub(crate) fn requests(&self) -> &Queue {
        for (number, is_running) in self.shared.tasks.iter().enumerate() {
            if !is_running.swap(true, Ordering::AcqRel) {
                let is_running = Arc::clone(is_running);
                let running = OnDrop::new(move || is_running.store(false, Ordering::Release));
                spawn_confined(Worker::new(&self.shared, number).work(running));
            }
        }
        &self.shared.queue
    }

    pub(crate) async fn query(
        &self,
        statement: String,
        parameters: Vec<Value>,
    ) -> Result<Vec<Row>, PgError> {
        let until = Instant::now() + self.shared.config.call_limit;
        let query = Query { statement, parameters };
        self.requests().submit(|reply| Job::Query(query, reply), until).await
    }

    /// Waits for the first connection to the store.
    pub(crate) async fn connect(&self) -> Result<(), PgError> {
        // Long enough to get the real error.
        self.requests()
            .submit(Job::Connect, Instant::now() + 3 * self.shared.config.dial_limit())
            .await
    }

    pub(crate) fn config(&self) -> &Config {
        &self.shared.config
    }

    /// Waits until the server has finished or cancelled all our requests. A program that exits earlier leaves them
    /// running.
    pub(crate) async fn drain(&self) {
        self.shared.in_flight.close();
        self.shared.in_flight.wait().await;
    }

    /// Which store this is, once there was a connection.
    pub(crate) fn store(&self) -> Option<StoreId> {
        self.shared.store.get().copied()
    }

    /// Whether a call may name the end of the lease that it means. False before the first connection.
    pub(crate) fn reports_ends(&self) -> bool {
        self.shared.reports_ends.load(Ordering::Relaxed)
    }

    /// Whether the store tells whose transactions hold a row, once there was a connection.
    pub(crate) fn names_blockers(&self) -> bool {
        self.shared.names_blockers.load(Ordering::Relaxed)
    }

    /// Whether the store had readers and permits when it was last asked.
    pub(crate) fn had_shares(&self) -> bool {
        self.shared.has_shares.load(Ordering::Relaxed)
    }

    /// Whether the store has readers and permits now. An upgrade needs no new connection, so an older store is asked each time.
    pub(crate) async fn has_shares(&self) -> Result<bool, PgError> {
        if self.had_shares() {
            return Ok(true);
        }
        let statement = self.shared.config.names.fill_in(HAS_SHARES);
        let rows = self.query(statement, Vec::new()).await?;
        let has_shares = rows.first().is_some_and(|row| row.try_get(0).unwrap_or(false));
        if has_shares {
            let WorkerState { reports_ends, names_blockers, has_shares, .. } = &*self.shared;
            for flag in [reports_ends, names_blockers, has_shares] {
                flag.store(true, Ordering::Relaxed);
            }
        }
        Ok(has_shares)
    }
}

#[derive(Debug)]
struct WorkerState {
    config: Config,
    queue: Arc<Queue>,
    store: OnceLock<StoreId>,
    /// See [`StoreInfo::reports_ends`].
    reports_ends: AtomicBool,
    /// See [`StoreInfo::names_blockers`].
    names_blockers: AtomicBool,
    /// See [`StoreInfo::has_shares`].
    has_shares: AtomicBool,
    /// The newest timeline of any connection. Older ones are refused.
    newest_timeline: AtomicI64,
    /// Which tasks are running. A task ends with its runtime.
    tasks: [Arc<AtomicBool>; WORKERS],
    /// How many workers are connecting.
    connecting: Arc<AtomicUsize>,
    /// How many workers are connected. A worker counts here before it leaves `connecting`.
    connected: Arc<AtomicUsize>,
    /// How many connection attempts have failed.
    failures: AtomicUsize,
    /// Makes all workers reconnect when one of them learns that the store may have changed.
    store_changed: watch::Sender<()>,
    /// Requests that the server may be working on.
    in_flight: TaskTracker,
    ended: CancellationToken,
}

impl WorkerState {
    async fn dial(&self) -> Result<(Connection, StoreInfo), PgError> {
        let is_first = self.store.get().is_none();
        let others = if is_first { OTHERS_LIMIT } else { OTHERS_LIMIT_AGAIN };
        let dialed = Connection::dial_store(&self.config, others).await;
        let (connection, info) =
            dialed.map_err(|error| if is_first { error } else { error.later() })?;
        if *self.store.get_or_init(|| info.store) != info.store {
            return Err(PgError::AnotherStore);
        }
        let newest = self.newest_timeline.fetch_max(connection.timeline, Ordering::Relaxed);
        if connection.timeline < newest {
            return Err(PgError::OldTimeline(connection.timeline, newest));
        }
        if newest != 0 && connection.timeline > newest {
            // The other connection may still lead to the old primary.
            self.store_changed.send_replace(());
        }
        self.reports_ends.store(info.reports_ends, Ordering::Relaxed);
        self.names_blockers.store(info.names_blockers, Ordering::Relaxed);
        self.has_shares.store(info.has_shares, Ordering::Relaxed);
        Ok((connection, info))
    }

    /// Whether the connection that brought this answer is of further use.
    fn is_usable<T>(&self, answer: &Result<T, PgError>) -> bool {
        let Err(error) = answer else { return true };
        if error.may_be_another_store() {
            self.store_changed.send_replace(());
        }
        error.keeps_connection()
    }
}

/// Counts a worker as connected or connecting, until dropped.
struct ConnectionCount(Arc<AtomicUsize>);

impl ConnectionCount {
    fn new(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(count))
    }
}

impl Drop for ConnectionCount {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}
