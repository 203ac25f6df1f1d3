//! The connection that all locks of a store share. It is replaced when it breaks, and every call has a time limit.
//!
//! The connection manager of the crate `redis` is not used. It delays calls for seconds during an outage, keeps half-open connections, and does
//! not report a disconnect to the waiters.

use std::{
    sync::{
        Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use redis::{Cmd, PushInfo, PushKind, RedisResult, ServerErrorKind, Value};
use tokio::sync::watch;

use super::{
    batch::{BatchCall, InFlight},
    dial::{Connection, Dial},
    error::{CallError, RedisError},
    handshake::Handshake,
    script::{self, Script},
    timing::{Deadlines, SENDS_MAX},
};
use crate::{
    clock::{self, Instant},
    net::{
        reconnect::{FailedAttempt, RECONNECT},
        url::Address,
    },
    runtime::{on_drop::OnDrop, process::spawn_confined},
};

/// A server that has not answered so many calls in a row is given another connection: the old one may be half open.
const TIMEOUTS_MAX: u32 = 2;

/// Several calls on one connection within one time limit.
pub(crate) struct Exchange<'a> {
    link: &'a Link,
    on: Numbered,
    limit: (Duration, Instant),
    in_flight: Option<InFlight>,
}

/// A connection and its generation.
pub(crate) type Numbered = (Connection, u64);

pub(crate) struct Link {
    dial: Dial,
    handshake: Handshake,
    deadlines: Deadlines,
    limit: Duration,
    state: RwLock<State>,
    /// How many calls in a row had no answer.
    timeouts: AtomicU32,
    /// Counts the finished connection attempts.
    dialed: watch::Sender<u64>,
}

#[derive(Default)]
struct State {
    connection: Option<Connection>,
    /// Tells the present connection from those before it.
    generation: u64,
    is_dialing: bool,
    failure: Option<FailedAttempt<RedisError>>,
    /// When a call or an attempt to connect last failed. A call that fails at once for that reason counts too.
    failed_at: Option<Instant>,
}

impl State {
    /// An older failure says nothing about the server. It may be an hour old, and must not fail the next caller.
    fn has_just_failed(&self) -> bool {
        self.failed_at.is_some_and(|at| Instant::now() < at + RECONNECT.max)
    }
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Link").field("limit", &self.limit).finish_non_exhaustive()
    }
}

/// A server that does not know the script is sent its text.
async fn run(connection: &Connection, script: &Script, call: &Cmd) -> RedisResult<Value> {
    match connection.ask(call).await {
        Err(error) if error.kind() == ServerErrorKind::NoScript.into() => {
            Box::pin(run_text(connection, script, call)).await
        }
        Err(error) if error.kind() == ServerErrorKind::TryAgain.into() => {
            Box::pin(run_text(connection, script, &script::with_lock_alone(call))).await
        }
        answer => answer,
    }
}

/// Runs a script by its text, without trying its hash first.
async fn run_text(connection: &Connection, script: &Script, call: &Cmd) -> RedisResult<Value> {
    match connection.ask(&script.with_text(call)).await {
        // A slot of a cluster moves: its keys may be on two nodes.
        Err(error) if error.kind() == ServerErrorKind::TryAgain.into() => {
            connection.ask(&script.with_text(&script::with_lock_alone(call))).await
        }
        answer => answer,
    }
}

impl Exchange<'_> {
    /// Sends the call in a batch. After an answer of 0 nothing was done, and the time limit restarts for a single call.
    /// `None`: too few calls are in flight for a batch.
    pub(crate) async fn ask_in_batch(
        &mut self,
        batch_call: impl FnOnce() -> BatchCall,
    ) -> Result<Option<u64>, RedisError> {
        if !self.in_flight.as_ref().is_some_and(InFlight::is_worth_batching) {
            return Ok(None);
        }
        let mut batch_call = batch_call();
        batch_call.set_deadline(|| self.link.deadlines.at(self.limit.1));
        let Some(answer) = self.on.0.ask_in_batch(batch_call) else { return Ok(None) };
        let work = async move |_: &Connection| answer.await;
        let answer = self.link.bounded_on(&self.on, self.limit, work).await?;
        if answer == 0 {
            self.restart_limit();
        }
        Ok(Some(answer))
    }

    /// The end of the time limit. An acquisition that arrives later does nothing.
    pub(super) fn deadline(&self) -> Instant {
        self.limit.1
    }

    /// Restarts the time limit.
    pub(crate) fn restart_limit(&mut self) {
        self.limit.1 = Instant::now() + self.limit.0;
    }

    pub(crate) async fn run(&self, script: &Script, call: &Cmd) -> Result<Value, RedisError> {
        let work = async |connection: &Connection| run(connection, script, call).await;
        // Boxed, to keep the future small for batched calls.
        Box::pin(self.link.bounded_on(&self.on, self.limit, work)).await
    }

    /// Runs a script that acquires, with the end of the time limit as its deadline. If the server takes the request for late, it
    /// is sent again at once with a corrected deadline, 3 times in all.
    pub(crate) async fn run_in_time(
        &self,
        script: &Script,
        call: impl Fn() -> Cmd,
    ) -> Result<Value, RedisError> {
        for _ in 0..SENDS_MAX {
            let mut call = call();
            call.arg(self.link.deadlines.at(self.limit.1));
            let answer = self.run(script, &call).await?;
            if !self.link.deadlines.is_late(&answer) {
                return Ok(answer);
            }
        }
        Err(CallError::NoAnswer(self.limit.0).into())
    }
}

impl Link {
    /// `limit` is for connecting, and for calls that set none of their own.
    pub(crate) fn new(dial: Dial, handshake: Handshake, limit: Duration) -> Arc<Self> {
        let (state, timeouts) = (RwLock::default(), AtomicU32::default());
        let dialed = watch::Sender::new(0);
        Arc::new(Self {
            dial,
            handshake,
            deadlines: Deadlines::default(),
            limit,
            state,
            timeouts,
            dialed,
        })
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.dial.is_cluster()
    }

    /// The default time limit of a call.
    pub(super) fn limit(&self) -> Duration {
        self.limit
    }

    /// Runs a script. After an error it may still run, but before any later call on this connection.
    pub(crate) async fn run(
        self: &Arc<Self>,
        script: &Script,
        call: &Cmd,
    ) -> Result<Value, RedisError> {
        self.run_within(self.limit, script, call).await
    }

    pub(crate) async fn run_within(
        self: &Arc<Self>,
        limit: Duration,
        script: &Script,
        call: &Cmd,
    ) -> Result<Value, RedisError> {
        self.bounded(limit, async |connection| run(connection, script, call).await).await
    }

    /// Runs a script by its text, because a stalled server cannot report that it does not know the hash.
    pub(super) async fn run_at_once(
        self: &Arc<Self>,
        script: &Script,
        call: &Cmd,
    ) -> Result<Value, RedisError> {
        self.bounded(self.limit, async |connection| run_text(connection, script, call).await).await
    }

    /// For several calls within one limit.
    pub(crate) async fn exchange(
        self: &Arc<Self>,
        limit: Duration,
    ) -> Result<Exchange<'_>, RedisError> {
        let end = Instant::now() + limit;
        let on = self.connection_within(limit).await?;
        Ok(self.exchange_on(on, (limit, end)))
    }

    /// Begins an exchange on the given connection, without reconnecting.
    pub(crate) fn exchange_on(&self, on: Numbered, limit: (Duration, Instant)) -> Exchange<'_> {
        let in_flight = on.0.begin_call();
        Exchange { link: self, on, limit, in_flight }
    }

    pub(crate) async fn ask(self: &Arc<Self>, command: &Cmd) -> Result<Value, RedisError> {
        self.ask_within(self.limit, command).await
    }

    pub(crate) async fn ask_within(
        self: &Arc<Self>,
        limit: Duration,
        command: &Cmd,
    ) -> Result<Value, RedisError> {
        self.bounded(limit, async |connection| connection.ask(command).await).await
    }

    /// Sends a command on the given connection, without reconnecting.
    pub(crate) async fn ask_on(
        &self,
        on: &Numbered,
        limit: Duration,
        command: &Cmd,
    ) -> Result<Value, RedisError> {
        let work = async |connection: &Connection| connection.ask(command).await;
        self.bounded_on(on, (limit, Instant::now() + limit), work).await
    }

    /// A connection of its own to one node of a cluster.
    pub(super) async fn connection_to(&self, node: &Address) -> Result<Numbered, RedisError> {
        let dialed = clock::within(self.limit, Box::pin(self.dial.dial_node(node))).await;
        let dialed = dialed.map_err(|_| CallError::DialTooSlow(self.limit))?;
        Ok((dialed?, self.read().generation))
    }

    async fn bounded(
        self: &Arc<Self>,
        limit: Duration,
        work: impl AsyncFnOnce(&Connection) -> RedisResult<Value>,
    ) -> Result<Value, RedisError> {
        let end = Instant::now() + limit;
        let on = self.connection_within(limit).await?;
        self.bounded_on(&on, (limit, end), work).await
    }

    async fn bounded_on<T>(
        &self,
        (connection, generation): &Numbered,
        (limit, end): (Duration, Instant),
        work: impl AsyncFnOnce(&Connection) -> RedisResult<T>,
    ) -> Result<T, RedisError> {
        let answer = match clock::until(end, work(connection)).await {
            Ok(answer) => answer.map_err(RedisError::Call),
            Err(clock::Elapsed) => Err(CallError::NoAnswer(limit).into()),
        };
        self.note(*generation, &answer);
        answer
    }

    /// Whether the server has just left a call without an answer, or could not be connected.
    pub(crate) fn is_silent(&self) -> bool {
        let state = self.read();
        (self.timeouts.load(Ordering::Relaxed) > 0 || state.failure.is_some())
            && state.has_just_failed()
    }

    /// The current connection. Without one, starts an attempt and fails at once.
    pub(crate) fn connected_now(self: &Arc<Self>) -> Result<Numbered, RedisError> {
        if let Some(present) = self.present() {
            return Ok(present);
        }
        let failure = self.read().failure.as_ref().map(|failure| Arc::clone(&failure.error));
        self.start_dialing()?;
        Err(failure.map_or(RedisError::Silent, RedisError::BackingOff))
    }

    pub(crate) async fn connection_within(
        self: &Arc<Self>,
        limit: Duration,
    ) -> Result<Numbered, RedisError> {
        if let Some(present) = self.present() {
            return Ok(present);
        }
        let connected = Box::pin(clock::within(limit, self.connection())).await;
        connected.unwrap_or(Err(CallError::DialTooSlow(limit).into()))
    }

    /// The current connection, or a new one. Cancel safe: the attempt continues for the next caller.
    pub(crate) async fn connection(self: &Arc<Self>) -> Result<Numbered, RedisError> {
        let mut dialed = self.dialed.subscribe();
        if let Some(present) = self.present() {
            return Ok(present);
        }
        self.start_dialing()?;
        // Cannot fail: `self` has the sender.
        drop(dialed.changed().await);
        match (self.present(), &self.read().failure) {
            (Some(present), _) => Ok(present),
            (None, Some(failure)) => Err(RedisError::BackingOff(Arc::clone(&failure.error))),
            (None, None) => Err(CallError::DialTooSlow(self.limit).into()),
        }
    }

    fn present(&self) -> Option<Numbered> {
        let state = self.read();
        let connection = state.connection.clone().filter(|connection| !connection.has_ended())?;
        Some((connection, state.generation))
    }

    /// Starts one attempt for all callers, unless the pause after a failure is still running.
    fn start_dialing(self: &Arc<Self>) -> Result<(), RedisError> {
        let mut state = self.write();
        match state.has_just_failed() {
            true => state.failed_at = Some(Instant::now()),
            false => state.failure = None,
        }
        let failure = state.failure.as_ref();
        // After a failure, other callers do not wait for the retry.
        if let Some(failure) = failure.filter(|f| state.is_dialing || f.is_pausing()) {
            return Err(RedisError::BackingOff(Arc::clone(&failure.error)));
        }
        if state.is_dialing {
            return Ok(());
        }
        state.is_dialing = true;
        drop(state);
        let (link, ended) = (Arc::clone(self), Arc::clone(self));
        // Also runs if the task ends with its runtime, so that another attempt can start.
        let dialing = OnDrop::new(move || {
            ended.write().is_dialing = false;
            ended.dialed.send_modify(|dialed| *dialed += 1);
        });
        spawn_confined(async move {
            let _dialing = dialing;
            let made =
                clock::within(link.limit, link.handshake.connect(&link.dial, &link.deadlines))
                    .await;
            link.found(made.unwrap_or(Err(CallError::DialTooSlow(link.limit).into())));
        });
        Ok(())
    }

    /// Repeats the checks of the handshake, and drops the connection if the server now fails them.
    pub(crate) async fn recheck(&self) {
        let Some((connection, generation)) = self.present() else {
            return;
        };
        let check = self.handshake.check(&self.dial, &connection, &self.deadlines);
        if let Ok(Err(error)) = clock::within(self.limit, check).await {
            tell!(debug, %error, "the server failed a repeated check; closing the connection");
            self.give_up(generation);
        }
    }

    fn found(&self, made: Result<Connection, RedisError>) {
        let mut state = self.write();
        match made {
            Ok(connection) => {
                let generation = state.generation + 1;
                self.timeouts.store(0, Ordering::Relaxed);
                *state = State { generation, connection: Some(connection), ..State::default() };
            }
            Err(error) => {
                let before = state.failure.take().map(|before| before.backoff);
                state.failure = Some(FailedAttempt::new(error, before));
                state.failed_at = Some(Instant::now());
            }
        }
    }

    /// Runs beside a call that goes on. Each `limit` counts as a timeout, until there are enough to replace a silent connection.
    pub(super) async fn time_out_each(&self, limit: Duration) {
        let generation = self.read().generation;
        for _ in 0..TIMEOUTS_MAX {
            clock::sleep(limit).await;
            self.note::<()>(generation, &Err(CallError::NoAnswer(limit).into()));
        }
    }

    /// Drops the connection if it is no longer usable. A cluster's driver reconnects by itself.
    fn note<T>(&self, generation: u64, answer: &Result<T, RedisError>) {
        let is_useless = match answer {
            Err(RedisError::Common(CallError::NoAnswer(_))) => {
                self.write().failed_at = Some(Instant::now());
                self.timeouts.fetch_add(1, Ordering::Relaxed) + 1 >= TIMEOUTS_MAX
            }
            Err(error) => error.ends_connection(),
            Ok(_) => {
                // Read first, to avoid contention on the counter.
                if self.timeouts.load(Ordering::Relaxed) > 0 {
                    self.timeouts.store(0, Ordering::Relaxed);
                }
                false
            }
        };
        if is_useless && !self.is_cluster() {
            self.give_up(generation);
        }
    }

    /// Calls under way go on. Later ones get a new connection.
    fn give_up(&self, generation: u64) {
        let mut state = self.write();
        let is_dropped = state.generation == generation && state.connection.take().is_some();
        drop(state);
        // A connection reports its end only if it has found that out itself.
        if let Some((listener, _)) = self.handshake.subscription.as_ref().filter(|_| is_dropped) {
            listener(PushInfo { kind: PushKind::Disconnection, data: Vec::new() });
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}
