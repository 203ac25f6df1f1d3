//! One request's turn: wait for it, let the service answer, and free it.
//!
//! Each turn has a random id. A request frees a turn by that id, so a late call cannot free the next request's turn.

use std::{
    collections::{HashMap, VecDeque},
    error::Error as StdError,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use http::{Response, StatusCode};
use tokio::sync::{Mutex as Queue, OwnedMutexGuard, oneshot};
use tokio_util::task::TaskTracker;

use super::{
    body::{Body, BoxError, Unread},
    problem::Problem,
    turns::{Entry, TurnId, Turns},
};
use crate::{
    Deadline, Error, ErrorKind, Instant, LockName, Result, clock,
    fence::{OtherLock, PresentedGrant},
    runtime::{
        backoff::{Backoff, Pauses},
        mutex::Mutex,
        process::Process,
    },
};

/// The time limit of each call to the state.
const CALL_LIMIT: Duration = Duration::from_secs(10);
/// The pauses between attempts to take a turn that another request has. They go on for the layer's `wait`, 10 s by default.
const LOOKS: Pauses = Pauses::millis(1, 100);
/// The pauses between attempts to free a turn. The attempts go on for [`LEAVE_LIMIT`].
const LEAVE_PAUSES: Pauses = Pauses::millis(50, 2_000);
const LEAVE_LIMIT: Duration = Duration::from_secs(60);
/// After this time in the service, a request gives up the front of its process's queue. The next request then polls the state,
/// and notices if an operator reopens the resource.
const FRONT_LIMIT: Duration = Duration::from_secs(1);

/// The error of an inner service that has certainly not begun the request, such as a client that could not connect.
///
/// The layer then frees the turn, and answers 503. After any other error the resource stays closed.
#[derive(Debug, thiserror::Error)]
#[error("the request was not sent")]
pub struct NotSent(#[source] pub BoxError);

/// The service's work on one request. It begins when it is first polled.
pub(super) type Work = BoxFuture<'static, Result<Response<Body>, BoxError>>;
type Answer = Result<Response<Body>, Problem>;

/// What all requests of one layer share.
#[derive(Debug)]
pub(super) struct Admission {
    turns: Box<dyn Turns>,
    queues: Queues,
    memory: Memory,
    tasks: TaskTracker,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) wait: Duration,
    pub(super) reopen_after: Option<Duration>,
    pub(super) body_bytes_max: usize,
}

/// A request that has been read.
pub(super) struct Visit {
    pub(super) admission: Arc<Admission>,
    pub(super) limits: Limits,
    pub(super) resource: String,
    pub(super) grant: PresentedGrant,
    pub(super) lock: Option<LockName>,
    pub(super) may_write: bool,
    pub(super) turn: TurnId,
}

/// How the service's work has ended.
enum End {
    Over(Answer),
    /// The service may still be at work.
    Unanswered(Problem),
}

impl Admission {
    pub(super) fn new(turns: Box<dyn Turns>) -> Self {
        let tasks = TaskTracker::new();
        // A closed tracker still accepts tasks, and only a closed one can be awaited.
        tasks.close();
        Self { turns, queues: Queues::default(), memory: Memory::default(), tasks }
    }

    pub(super) async fn idle(&self) {
        self.tasks.wait().await;
    }
}

impl Visit {
    /// From its first call to the state, the request goes on in a task of its own: a client that leaves must not end the turn.
    pub(super) async fn pass(self, work: Work) -> Answer {
        let deadline = Deadline::after(self.limits.wait);
        let front =
            clock::until(deadline.instant(), self.admission.queues.front(&self.resource)).await;
        let (client, answer) = oneshot::channel();
        // A request that timed out in the queue still asks the state once, to learn whether it is stale or busy.
        let tasks = self.admission.tasks.clone();
        let turn = Box::pin(self.take_turn(work, front.ok(), deadline, client));
        tasks.spawn(Process::this().confine(turn, || ()));
        let ended =
            || Problem::indeterminate(StatusCode::INTERNAL_SERVER_ERROR, "the fence failed");
        answer.await.unwrap_or_else(|_| Err(ended()))
    }

    async fn take_turn(
        self,
        work: Work,
        mut front: Option<Front>,
        deadline: Deadline,
        client: oneshot::Sender<Answer>,
    ) {
        let gives_up = || deadline.has_passed() || client.is_closed();
        let (answer, must_leave) = match self.enter(gives_up).await {
            // The client has left, and may have sent its next request. So this one must not reach the service.
            Ok(Ok(())) if client.is_closed() => return self.leave_patiently().await,
            Ok(Ok(())) => match self.serve(work, &mut front).await {
                End::Over(answer) => (answer, self.leave_once().await.is_err()),
                End::Unanswered(problem) => (Err(problem), false),
            },
            Ok(Err(refusal)) => (Err(refusal), false),
            Err(error) => {
                (Err(self.without_state(&error)), error.kind() == ErrorKind::Indeterminate)
            }
        };
        drop((front, client.send(answer)));
        if must_leave {
            self.leave_patiently().await;
        }
    }

    async fn enter(&self, gives_up: impl Fn() -> bool) -> Result<Result<(), Problem>> {
        let (turns, mut backoff) = (&self.admission.turns, Backoff::default());
        loop {
            let entry = match &self.lock {
                Some(lock) => turns.enter_named(&self.resource, self.grant, lock, &self.turn),
                None => turns.enter(&self.resource, self.grant, &self.turn),
            };
            let problem = match limited(entry).await? {
                Entry::Admitted(holder) if holder == self.turn => return Ok(Ok(())),
                Entry::Admitted(holder) if self.is_over(&holder) => {
                    limited(turns.leave(&self.resource, &holder)).await?;
                    continue;
                }
                Entry::Admitted(_) if gives_up() => Problem::busy(&self.resource),
                Entry::Admitted(_) => {
                    clock::sleep(backoff.next(LOOKS)).await;
                    continue;
                }
                Entry::Stale(stale) => stale.into(),
                Entry::OtherStore(expected) => Problem::other_store(expected, self.grant.store),
            };
            return Ok(Err(problem));
        }
    }

    /// Whether another request's turn may be freed.
    fn is_over(&self, turn: &TurnId) -> bool {
        let is_too_old = |limit| self.admission.memory.age(turn, Instant::now()) >= limit;
        if self.limits.reopen_after.is_some_and(is_too_old) {
            tell!(warn, resource = self.resource, "reopening after a request without an answer");
            return true;
        }
        self.admission.memory.has_ended(turn)
    }

    async fn serve(&self, work: Work, front: &mut Option<Front>) -> End {
        let begun = Instant::now();
        let limit = self.limits.reopen_after.unwrap_or(Duration::MAX);
        let mut work =
            pin!(clock::within(limit, AssertUnwindSafe(self.answer(work)).catch_unwind()));
        let ended = match clock::within(FRONT_LIMIT, work.as_mut()).await {
            Ok(ended) => ended,
            Err(_) => {
                *front = None;
                work.await
            }
        };
        let (status, cause) = match ended {
            Ok(Ok(Ok(answer))) => return End::Over(answer),
            Ok(Ok(Err(cause))) => (StatusCode::BAD_GATEWAY, cause),
            // A handler that has panicked works no more.
            Ok(Err(_)) => {
                let status = StatusCode::INTERNAL_SERVER_ERROR;
                return End::Over(Err(Problem::indeterminate(status, "the service failed")));
            }
            Err(elapsed) => (StatusCode::GATEWAY_TIMEOUT, elapsed.into()),
        };
        self.unanswered(status, &*cause, begun)
    }

    /// The whole answer, since a service may go on working after it has sent the headers.
    async fn answer(&self, work: Work) -> Result<Answer, BoxError> {
        let (head, mut body) = match work.await {
            Ok(response) => response.into_parts(),
            Err(error) if error.is::<NotSent>() => return Ok(Err(not_sent(&*error))),
            Err(error) => return Err(error),
        };
        let bytes_max = self.limits.body_bytes_max;
        match body.read(bytes_max, Duration::MAX).await {
            Ok(whole) => return Ok(Ok(Response::from_parts(head, whole))),
            Err(Unread::Broken(error)) => return Err(error),
            Err(Unread::TooLarge) => body.discard().await?,
        }
        let why = format!("the answer with status {} has more than {bytes_max} bytes", head.status);
        Ok(Err(Problem::indeterminate(StatusCode::BAD_GATEWAY, &why)))
    }

    /// A read that ends late harms nobody, because nobody gets its answer.
    fn unanswered(
        &self,
        status: StatusCode,
        cause: &(dyn StdError + 'static),
        begun: Instant,
    ) -> End {
        let problem = Problem::indeterminate(status, "the service did not answer");
        let (resource, cause) = (&self.resource, causes(cause));
        if !self.may_write {
            tell!(warn, resource, cause, "a read got no answer");
            return End::Over(Err(problem));
        }
        tell!(
            error,
            resource,
            cause,
            "a request got no answer, so its resource is closed until it is reopened"
        );
        self.admission.memory.age(&self.turn, begun);
        End::Unanswered(problem)
    }

    fn without_state(&self, error: &Error) -> Problem {
        if let Some(refusal) = error.source().and_then(|cause| cause.downcast_ref::<OtherLock>()) {
            return Problem::other_lock(refusal);
        }
        tell!(error, resource = self.resource, cause = causes(error), "a request is refused");
        match error.kind() {
            ErrorKind::Corrupt => Problem::corrupt(),
            ErrorKind::Invalid if self.lock.is_some() => Problem::malformed(error.to_string()),
            _ => Problem::unavailable("the fence's state"),
        }
    }

    async fn leave_once(&self) -> Result<()> {
        self.admission.memory.end(self.turn.clone());
        limited(self.admission.turns.leave(&self.resource, &self.turn)).await
    }

    async fn leave_patiently(&self) {
        let (deadline, mut backoff) = (Deadline::after(LEAVE_LIMIT), Backoff::default());
        self.admission.memory.end(self.turn.clone());
        while let Err(error) = limited(self.admission.turns.leave(&self.resource, &self.turn)).await
        {
            if deadline.has_passed() {
                let (resource, cause) = (&self.resource, causes(&error));
                return tell!(
                    error,
                    resource,
                    cause,
                    "cannot free a turn: the resource may be closed"
                );
            }
            clock::sleep(backoff.next(LEAVE_PAUSES)).await;
        }
    }
}

pub(super) fn not_sent(error: &(dyn StdError + 'static)) -> Problem {
    tell!(warn, cause = causes(error), "the service cannot be reached");
    Problem::unavailable("the service")
}

async fn limited<T>(call: BoxFuture<'_, Result<T>>) -> Result<T> {
    let silent =
        || Error::new(ErrorKind::Indeterminate, "the fence's state did not answer in time");
    clock::within(CALL_LIMIT, call).await.unwrap_or_else(|_| Err(silent()))
}

pub(super) fn causes(error: &(dyn StdError + 'static)) -> String {
    let all = std::iter::successors(Some(error), |error| (*error).source());
    all.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// Queues one process's requests for each resource, so that only the first polls the state. Safety does not depend on this.
///
/// Empty queues are removed when the map is full.
#[derive(Debug, Default)]
struct Queues(Mutex<HashMap<String, Weak<Queue<()>>>>);

/// The front of a queue, until it is dropped.
type Front = OwnedMutexGuard<()>;

impl Queues {
    /// Waits behind all who came earlier. Cancel safe.
    async fn front(&self, resource: &str) -> Front {
        self.queue(resource).lock_owned().await
    }

    fn queue(&self, resource: &str) -> Arc<Queue<()>> {
        let mut queues = self.0.lock();
        if let Some(queue) = queues.get(resource).and_then(Weak::upgrade) {
            return queue;
        }
        if queues.len() == queues.capacity() {
            queues.retain(|_, queue| queue.strong_count() > 0);
        }
        let queue = Arc::default();
        queues.insert(resource.to_owned(), Arc::downgrade(&queue));
        queue
    }
}

/// How many turns of each kind are remembered.
const TURNS_MAX: usize = 1024;

/// What one process remembers of turns. Forgetting a turn only keeps its resource closed for longer.
#[derive(Debug, Default)]
struct Memory {
    /// Our own turns whose request is certainly not in the service. A late or lost call may still show them as taken.
    ended: Mutex<VecDeque<TurnId>>,
    /// Turns that stood in the way, each with an instant by which it had begun.
    met: Mutex<VecDeque<(TurnId, Instant)>>,
}

impl Memory {
    fn end(&self, turn: TurnId) {
        remember(&mut self.ended.lock(), turn);
    }

    fn has_ended(&self, turn: &TurnId) -> bool {
        self.ended.lock().contains(turn)
    }

    /// How old a turn is at least, given that it had begun by `begun`. It counts on our own clock, from the first call.
    fn age(&self, turn: &TurnId, begun: Instant) -> Duration {
        let mut met = self.met.lock();
        let first = met.iter().find(|(known, _)| known == turn).map(|(_, first)| *first);
        if first.is_none() {
            remember(&mut met, (turn.clone(), begun));
        }
        Instant::now().since(first.unwrap_or(begun))
    }
}

fn remember<T>(list: &mut VecDeque<T>, newest: T) {
    list.truncate(TURNS_MAX - 1);
    list.push_front(newest);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn empty_queues_are_forgotten_and_others_kept() {
        let queues = Queues::default();
        let _front = queues.front("kept").await;
        for number in 0..10_000 {
            drop(queues.front(&number.to_string()).await);
        }
        assert!(queues.0.lock().len() < 100);
        assert!(queues.queue("kept").try_lock().is_err());
    }
}
