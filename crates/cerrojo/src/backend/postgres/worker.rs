//! The workers: two tasks with one connection each, however many locks there are.

pub(super) mod batch;
pub(super) mod queue;
pub(super) mod sweep;

use std::{
    collections::HashMap,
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

use self::{
    batch::{Ask, Batch, Terms},
    queue::{Job, Load, Promise, Query, Queue, Value},
    sweep::Sweep,
};
use super::{
    answer::Answer,
    config::Config,
    connection::{
        OTHERS_LIMIT, Parameter, Wire, closing::Parting, handshake::About, prepared::Repeated,
    },
    error::PgError,
};
use crate::{
    StoreId,
    clock::{self, Instant},
    kit::{on_drop::OnDrop, reconnect::RECONNECT},
    runtime::backoff::Backoff,
};

/// While one has a batch under way, the other collects the next.
const WORKERS: usize = 2;
/// How long a reconnect waits for the other servers. It is short, because leases wait for the connection.
const OTHERS_LIMIT_AGAIN: Duration = Duration::from_millis(250);
/// How long a request that is alone waits for its row: a few commits of others.
const PATIENCE: Duration = Duration::from_millis(50);

/// Owns the worker tasks, which end when this is dropped.
#[derive(Debug)]
pub(crate) struct Workers {
    shared: Arc<Shared>,
    _ends: DropGuard,
}

#[derive(Debug)]
struct Shared {
    config: Config,
    queue: Arc<Queue>,
    store: OnceLock<StoreId>,
    /// See [`About::tells_ends`].
    tells_ends: AtomicBool,
    /// See [`About::names_blockers`].
    names_blockers: AtomicBool,
    /// The newest timeline of any connection. Older ones are refused.
    newest_timeline: AtomicI64,
    /// Which tasks are running. A task ends with its runtime.
    tasks: [Arc<AtomicBool>; WORKERS],
    /// How many workers are connected or connecting.
    hopes: AtomicUsize,
    /// Makes all workers reconnect when one of them learns that the store may have changed.
    doubt: watch::Sender<()>,
    /// Requests that the server may be working on.
    under_way: TaskTracker,
    ended: CancellationToken,
}

impl Shared {
    async fn dial(&self) -> Result<(Wire, About), PgError> {
        let is_first = self.store.get().is_none();
        let others = if is_first { OTHERS_LIMIT } else { OTHERS_LIMIT_AGAIN };
        let dialed = Wire::dial_store(&self.config, others).await;
        let (wire, about) = dialed.map_err(|error| if is_first { error } else { error.later() })?;
        if *self.store.get_or_init(|| about.store) != about.store {
            return Err(PgError::AnotherStore);
        }
        let newest = self.newest_timeline.fetch_max(wire.timeline, Ordering::Relaxed);
        if wire.timeline < newest {
            return Err(PgError::OldTimeline(wire.timeline, newest));
        }
        if newest != 0 && wire.timeline > newest {
            // The other connection may still lead to the old primary.
            self.doubt.send_replace(());
        }
        self.tells_ends.store(about.tells_ends, Ordering::Relaxed);
        self.names_blockers.store(about.names_blockers, Ordering::Relaxed);
        Ok((wire, about))
    }

    /// Whether the connection that brought this answer is of further use.
    fn is_fine<T>(&self, answer: &Result<T, PgError>) -> bool {
        let Err(error) = answer else { return true };
        if error.doubts_store() {
            self.doubt.send_replace(());
        }
        error.leaves_connection()
    }
}

impl Workers {
    /// Does no I/O.
    pub(crate) fn new(config: Config) -> Self {
        let ended = CancellationToken::new();
        let shared = Shared {
            config,
            queue: Arc::default(),
            store: OnceLock::new(),
            tells_ends: AtomicBool::new(false),
            names_blockers: AtomicBool::new(false),
            newest_timeline: AtomicI64::new(0),
            tasks: Default::default(),
            hopes: AtomicUsize::new(0),
            doubt: watch::Sender::default(),
            under_way: TaskTracker::new(),
            ended: ended.clone(),
        };
        Self { shared: Arc::new(shared), _ends: ended.drop_guard() }
    }

    /// Sends a request within `limit`. If its row is busy, it is sent once more alone, and waits briefly for the row.
    pub(crate) async fn ask(&self, ask: Ask, limit: Duration) -> Result<Answer, PgError> {
        self.start();
        let until = Instant::now() + limit;
        match self.shared.queue.ask(ask.clone(), until).await? {
            Answer::Busy => self.shared.queue.ask_patiently(ask, until).await,
            answer => Ok(answer),
        }
    }

    pub(crate) async fn query(
        &self,
        statement: String,
        parameters: Vec<Value>,
    ) -> Result<Vec<Row>, PgError> {
        self.start();
        let until = Instant::now() + self.shared.config.call_limit;
        self.shared.queue.query(Query { statement, parameters }, until).await
    }

    /// Waits for the first connection to the store.
    pub(crate) async fn connect(&self) -> Result<(), PgError> {
        self.start();
        // Long enough to get the real error.
        self.shared.queue.hello(Instant::now() + 3 * self.shared.config.dial_limit()).await
    }

    pub(crate) fn config(&self) -> &Config {
        &self.shared.config
    }

    /// Waits until the server has finished or cancelled all our requests. A program that exits earlier leaves them
    /// running.
    pub(crate) async fn rest(&self) {
        self.shared.under_way.close();
        self.shared.under_way.wait().await;
    }

    /// Which store this is, once there was a connection.
    pub(crate) fn store(&self) -> Option<StoreId> {
        self.shared.store.get().copied()
    }

    /// Whether requests may name until when a lease runs, once there was a connection.
    pub(crate) fn tells_ends(&self) -> bool {
        self.shared.tells_ends.load(Ordering::Relaxed)
    }

    /// Whether the store tells whose transactions hold a row, once there was a connection.
    pub(crate) fn names_blockers(&self) -> bool {
        self.shared.names_blockers.load(Ordering::Relaxed)
    }

    fn start(&self) {
        for (number, is_running) in self.shared.tasks.iter().enumerate() {
            if !is_running.swap(true, Ordering::AcqRel) {
                let is_running = Arc::clone(is_running);
                let running = OnDrop::new(move || is_running.store(false, Ordering::Release));
                tokio::spawn(Worker::new(&self.shared, number).work(running));
            }
        }
    }
}

/// Counts a worker as connected or connecting, until dropped.
struct Hope(Arc<Shared>);

impl Hope {
    fn new(shared: &Arc<Shared>) -> Self {
        shared.hopes.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(shared))
    }
}

impl Drop for Hope {
    fn drop(&mut self) {
        self.0.hopes.fetch_sub(1, Ordering::Relaxed);
    }
}

struct Connected {
    shared: Arc<Shared>,
    _hope: Hope,
    wire: Wire,
    about: About,
    /// By the functions that they ask.
    statements: HashMap<u8, Repeated>,
}

struct Worker {
    shared: Arc<Shared>,
    connected: Option<Connected>,
    parting: Parting,
    doubt: watch::Receiver<()>,
    backoff: Backoff,
    /// The first of them prunes, now and then.
    sweep: Option<Sweep>,
}

impl Worker {
    fn new(shared: &Arc<Shared>, number: usize) -> Self {
        let sweep = (number == 0).then(Sweep::default);
        let doubt = shared.doubt.subscribe();
        let (parting, backoff) = (Parting::default(), Backoff::default());
        Self { shared: Arc::clone(shared), connected: None, parting, doubt, backoff, sweep }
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

    async fn step(&mut self) {
        match &mut self.connected {
            None => {
                self.shared.queue.has_work().await;
                self.connect().await;
            }
            Some(connected) => {
                let load = tokio::select! {
                    biased;
                    _ = self.doubt.changed() => None,
                    load = self.shared.queue.take() => Some(load),
                    _ = connected.wire.hear() => None,
                };
                match load {
                    Some(load) => self.serve(load).await,
                    None => self.connected = None,
                }
            }
        }
    }

    async fn connect(&mut self) {
        self.doubt.mark_unchanged();
        let hope = Hope::new(&self.shared);
        match self.shared.dial().await {
            Ok((wire, about)) => {
                let shared = Arc::clone(&self.shared);
                let statements = HashMap::new();
                self.connected = Some(Connected { shared, _hope: hope, wire, about, statements });
                self.backoff = Backoff::default();
            }
            Err(error) => {
                drop(hope);
                tell!(debug, %error, "no connection");
                self.fail_all(error);
                // New requests wait for the next attempt, or for the other worker.
                clock::sleep(self.backoff.next_exact(RECONNECT)).await;
            }
        }
    }

    /// Fails the queued requests, unless another worker is connected or connecting.
    fn fail_all(&self, error: PgError) {
        let error = Arc::new(error);
        while self.shared.hopes.load(Ordering::Relaxed) == 0
            && let Some(mut load) = self.shared.queue.take_now()
        {
            for job in std::mem::take(&mut load.jobs) {
                job.fail(PgError::Shared(Arc::clone(&error)));
            }
        }
    }

    async fn serve(&mut self, mut load: Load) {
        let Some(connected) = &mut self.connected else { return };
        let (mut asks, mut patience) = (Vec::new(), Duration::ZERO);
        let under_way = self.shared.under_way.token();
        let (asked, mut is_fine) = (Instant::now(), true);
        for job in std::mem::take(&mut load.jobs) {
            match job {
                Job::Ask(ask, promise) => asks.push((ask, promise)),
                Job::Patient(ask, promise) => {
                    asks.push((ask, promise));
                    patience = PATIENCE;
                }
                Job::Hello(promise) => promise.keep(Ok(())),
                Job::Query(query, promise) => {
                    is_fine = query_for(connected, &query, promise).await;
                }
            }
        }
        if !asks.is_empty() {
            is_fine = ask_for(connected, asks, patience).await;
        }
        drop(load);
        if let (true, Some(sweep)) = (is_fine, &mut self.sweep) {
            is_fine = sweep.go_on(&mut connected.wire, &self.shared.config).await;
        }
        if !is_fine && let Some(Connected { wire, .. }) = self.connected.take() {
            self.parting.with(wire, asked, under_way).await;
        }
    }
}

/// Answers whether the connection is of further use.
async fn query_for(connected: &mut Connected, query: &Query, promise: Promise<Vec<Row>>) -> bool {
    promise.note_sent();
    let parameters: Vec<Parameter<'_>> = query
        .parameters
        .iter()
        .map(|value| -> Parameter<'_> {
            match value {
                Value::Text(text) => (text, Type::TEXT),
                Value::Number(number) => (number, Type::INT8),
                Value::Bool(yes) => (yes, Type::BOOL),
            }
        })
        .collect();
    let rows = connected.wire.query(promise.until, &query.statement, &parameters).await;
    let is_fine = connected.shared.is_fine(&rows);
    promise.keep(rows);
    is_fine
}

async fn ask_for(
    connected: &mut Connected,
    asks: Vec<(Ask, Promise<Answer>)>,
    patience: Duration,
) -> bool {
    let (asks, promises): (Vec<_>, Vec<_>) = asks.into_iter().unzip();
    promises.iter().for_each(Promise::note_sent);
    // The earliest deadline applies to the batch, so that no request runs after its own.
    let until = promises.iter().map(|promise| promise.until).min();
    let until = until.unwrap_or_else(Instant::now);
    let About { table, clock, .. } = connected.about;
    let batch = Batch::of(&asks, &Terms { table, until_us: clock.at(until), patience });
    let names = &connected.shared.config.names;
    let statement = connected.statements.entry(batch.functions());
    let statement = statement.or_insert_with(|| Repeated::new(batch.statement(names)));
    let rows = connected.wire.repeat(until, statement, &batch.parameters()).await;
    if let Ok(rows) = &rows {
        connected.about.clock = Batch::clock(rows, Instant::now()).unwrap_or(clock);
    }
    let answers = match rows {
        Err(error) if error.is_impatience() => Ok(vec![Answer::Busy; asks.len()]),
        rows => rows.and_then(|rows| batch.answers(&rows)),
    };
    let is_fine = connected.shared.is_fine(&answers);
    answer_all(&connected.shared.queue, promises, answers);
    is_fine
}

fn answer_all(
    queue: &Queue,
    promises: Vec<Promise<Answer>>,
    answers: Result<Vec<Answer>, PgError>,
) {
    match answers {
        Ok(answers) => {
            let receipt = queue.unread.receipt(promises.len());
            for (promise, answer) in promises.into_iter().zip(answers) {
                promise.keep_among_others(Ok(answer), receipt.clone());
            }
        }
        Err(error) => {
            let error = Arc::new(error);
            for promise in promises {
                promise.keep(Err(PgError::Shared(Arc::clone(&error))));
            }
        }
    }
}
