//! The one connection that all locks of a store share: to one member at a time, and to another one when that fails.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicI64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::sync::watch;

use super::{
    config::Config,
    connection::{ANSWER_MAX, Connection, Dial},
    error::{CallError, EtcdError},
    handshake::{self, StoreState},
    keys::KeySpace,
    wire::{Call, RangeRequest},
};
use crate::{
    ErrorKind, StoreId,
    clock::{self, Instant},
    net::{error::StoreError, reconnect::FailedAttempt, url::Address},
    runtime::{backoff::Backoff, mutex::Mutex, rng},
    sessions::SessionRuntime,
};

/// One connection attempt and its result. Concurrent callers share it.
type Attempt = watch::Receiver<Option<Result<Arc<Connection>, Arc<FailedAttempt<EtcdError>>>>>;

pub(super) struct Link {
    /// Runs the connection and its tasks.
    pub(super) runtime: SessionRuntime,
    to: Arc<Cluster>,
    limit: Duration,
    attempt: Mutex<Attempt>,
}

/// The members to connect to, and the store to expect.
struct Cluster {
    dial: Dial,
    members: Vec<Address>,
    /// The next member to try, modulo their number.
    next: AtomicUsize,
    space: KeySpace,
    store: OnceLock<StoreId>,
    /// The highest revision that a member has reported.
    seen: AtomicI64,
    limit: Duration,
}

impl Link {
    /// Reads certificates, and starts a thread.
    pub(super) fn new(config: &Config) -> Result<Self, EtcdError> {
        let [first, ..] = rng::id();
        let to = Arc::new(Cluster {
            dial: Dial::new(config)?,
            members: config.members.clone(),
            // Clients spread over the members.
            next: AtomicUsize::new(first.into()),
            space: config.space.clone(),
            store: OnceLock::new(),
            seen: AtomicI64::new(0),
            limit: config.call_limit,
        });
        // A closed channel: no attempt is running.
        let (_, attempt) = watch::channel(None);
        Ok(Self {
            runtime: SessionRuntime::start().map_err(CallError::SessionRuntime)?,
            to,
            limit: config.call_limit * 2,
            attempt: Mutex::new(attempt),
        })
    }

    /// Reads the store's id, or creates it; in a race the first writer wins. Other stores are refused from then on.
    pub(super) async fn identify(&self) -> Result<StoreId, EtcdError> {
        let space = &self.to.space;
        self.connection().await?;
        // The handshake has read the id, if there is one.
        if let Some(store) = self.to.store.get() {
            return Ok(*store);
        }
        loop {
            let state = StoreState::ask(&*self.connection().await?, space).await?;
            if let Some(store) = state.store() {
                return Ok(*self.to.store.get_or_init(|| store));
            }
            let later = self.ask(RangeRequest::one(&space.store())).await?.revision();
            self.ask(state.new_id(space, later)).await?;
        }
    }

    /// Records a revision. A member that later reports a lower one has been restored.
    pub(super) fn see(&self, revision: i64) {
        self.to.seen.fetch_max(revision, Ordering::AcqRel);
    }

    /// Calls a member that has a leader. A call that certainly did nothing is retried on the next member: without a
    /// pause, once for each member, and within the call's time limit.
    pub(super) async fn ask<Q: Call>(&self, question: Q) -> Result<Q::Answer, EtcdError> {
        // Boxed, to keep the callers' futures small.
        Box::pin(self.ask_up_to(ANSWER_MAX, question)).await
    }

    /// As [`Self::ask`], with a limit on the size of the answer.
    pub(super) async fn ask_up_to<Q: Call>(
        &self,
        bytes: usize,
        question: Q,
    ) -> Result<Q::Answer, EtcdError> {
        let end = Instant::now() + self.limit;
        let mut tries = self.to.members.len();
        loop {
            let connection = clock::until(end, self.connection()).await;
            let connection =
                connection.unwrap_or(Err(CallError::DialTooSlow(self.limit).into()))?;
            let answer = clock::until(end, connection.ask_up_to(bytes, question.clone())).await;
            match answer.unwrap_or(Err(CallError::NoAnswer(self.limit).into())) {
                Err(error) if error.needs_another_member() => {
                    connection.retire();
                    tries = tries.checked_sub(1).ok_or(error)?;
                }
                answer => return answer,
            }
        }
    }

    /// Makes a call, without retries, on a stream that stays open until the answer comes. `longer` is added to the time
    /// limit.
    pub(super) async fn ask_streaming<Q: Call>(
        &self,
        question: Q,
        longer: Duration,
    ) -> Result<Q::Answer, EtcdError> {
        let limit = self.limit + longer;
        let work = async { self.connection().await?.ask_streaming(question).await };
        clock::within(limit, work).await.unwrap_or(Err(CallError::NoAnswer(limit).into()))
    }

    /// The current connection, or a new one. Cancel safe: the attempt continues for the next caller.
    pub(super) async fn connection(&self) -> Result<Arc<Connection>, EtcdError> {
        loop {
            let mut attempt = self.attempt();
            let made = attempt.wait_for(Option::is_some).await.ok().and_then(|made| made.clone());
            match made {
                Some(Ok(connection)) => return Ok(connection),
                Some(Err(failure)) => return Err(EtcdError::Shared(Arc::clone(&failure.error))),
                // The connecting task has panicked.
                None => {}
            }
        }
    }

    fn attempt(&self) -> Attempt {
        let mut attempt = self.attempt.lock();
        let before = attempt.borrow().clone();
        let is_usable = match &before {
            Some(Ok(connection)) => connection.is_usable(),
            Some(Err(failure)) => failure.is_pausing(),
            None => attempt.has_changed().is_ok(),
        };
        if !is_usable {
            let backoff = before.and_then(Result::err).map(|failure| failure.backoff);
            *attempt = start(&self.runtime, Arc::clone(&self.to), backoff);
        }
        attempt.clone()
    }
}

/// Connects in a task, because the first caller may be cancelled.
fn start(runtime: &SessionRuntime, to: Arc<Cluster>, backoff: Option<Backoff>) -> Attempt {
    let (reply, attempt) = watch::channel(None);
    runtime.spawn(async move {
        let made = to.any_member().await.map(Arc::new);
        let made = made.map_err(|error| Arc::new(FailedAttempt::new(error, backoff)));
        reply.send_replace(Some(made));
    });
    attempt
}

impl Cluster {
    /// Connects to the next member that accepts us. Fails with the last member's error.
    async fn any_member(&self) -> Result<Connection, EtcdError> {
        let mut failure = EtcdError::from(CallError::DialTooSlow(self.limit));
        for _ in &self.members {
            let next = self.next.fetch_add(1, Ordering::Relaxed) % self.members.len();
            let Some(member) = self.members.get(next) else { continue };
            let made = clock::within(self.limit, self.one_member(member)).await;
            match made.unwrap_or(Err(CallError::DialTooSlow(self.limit).into())) {
                Ok(connection) => return Ok(connection),
                Err(error) => failure = self.explain(member, error).await,
            }
        }
        Err(failure)
    }

    /// Explains a failed connection attempt. No request was sent yet, so no outcome is unknown.
    async fn explain(&self, member: &Address, error: EtcdError) -> EtcdError {
        let endpoint = member.to_string();
        if error.is_disconnect() && self.dial.uses_tls(member).await {
            return EtcdError::SpeaksTls(endpoint);
        }
        match error.is_disconnect() || error.kind() == ErrorKind::Indeterminate {
            true => EtcdError::Handshake { endpoint, error: Box::new(error) },
            false => error,
        }
    }

    /// Connects, and checks that the member has a leader and belongs to our store.
    async fn one_member(&self, member: &Address) -> Result<Connection, EtcdError> {
        let connection = self.dial.connect(member).await?;
        let seen = self.seen.load(Ordering::Acquire);
        let mut state = StoreState::ask(&connection, &self.space).await?;
        if state.revision() < seen {
            handshake::catch_up(&connection, &self.space).await?;
            state = StoreState::ask(&connection, &self.space).await?;
        }
        if let Some(store) = self.store.get()
            && (state.revision() < seen || state.store() != Some(*store))
        {
            let disowned = handshake::delete_id(&connection, &self.space, (&state, *store)).await;
            tell!(debug, ?disowned, "etcd: the address now leads to another store");
            return Err(EtcdError::AnotherStore);
        }
        if let Some(store) = state.store() {
            self.store.get_or_init(|| store);
        }
        self.seen.fetch_max(state.revision(), Ordering::AcqRel);
        Ok(connection)
    }
}
