//! Batches concurrent calls: one script for many names.
//!
//! A single call is sent at once. While several are in flight, new calls go on a list, which is sent once the ready
//! tasks have run. The sending task belongs to the connection, so a cancelled caller does not affect the others.

use std::{
    future::poll_fn,
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::Poll,
    time::Duration,
    vec,
};

use redis::{Arg, Cmd, ErrorKind, RedisResult, ServerErrorKind, ToRedisArgs, Value};
use tokio::{runtime::Handle, sync::oneshot};

use super::{
    error::was_refused,
    script::Script,
    server::Server,
    timing::{PROVISIONAL, millis},
};
use crate::{
    clock,
    runtime::{
        mutex::Mutex,
        unread::{Receipt, Unread},
    },
};

/// How many names one script serves at most. The server does nothing else meanwhile, for about 3 µs each.
const NAMES_MAX: usize = 128;
/// Up to so many concurrent calls are not batched: it would be no faster. A single task has as many in flight on the
/// slowest Redlock node.
const ALONE_MAX: usize = 3;
/// How many names are worth a script of their own while more are still coming.
const EARLY_MIN: usize = 8;
/// How long a batch of renewals waits at most for the previous one, so that other calls get in between.
const PACE: Duration = Duration::from_millis(1);

/// The operation on one name, in the script's order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Operation {
    Acquire,
    Release,
    Renew,
}

/// One name's part of a batch. `lua/batch.lua` explains the arguments.
#[derive(Debug)]
pub(crate) struct BatchCall {
    operation: Operation,
    /// LOCK QUEUE OWNER MARK MORE.
    words: Cmd,
    /// By the server's clock. Only an acquisition needs one.
    pub(super) deadline_ms: u64,
}

/// The calls that are under way on one connection, and those that are to be sent.
#[derive(Debug)]
pub(super) struct Batcher {
    /// The runtime of the connection.
    runtime: Handle,
    limit: Duration,
    /// Whether the server is a node of a cluster that has all slots: no script may name keys of two.
    has_slots: AtomicBool,
    in_flight: AtomicUsize,
    unread: Unread,
    queued: Mutex<Vec<Queued>>,
}

#[derive(Debug)]
struct Queued {
    batch_call: BatchCall,
    reply: oneshot::Sender<(RedisResult<u64>, Receipt)>,
}

/// Counts a call as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct InFlight(Arc<Batcher>);

/// The duty to send the list. If it is dropped, as when the runtime ends, all calls on the list fail.
struct ToSend(Option<Arc<Batcher>>);

impl BatchCall {
    pub(crate) fn new(operation: Operation, [lock, queue]: [&str; 2], head: &[u8]) -> Self {
        let mut words = Cmd::with_capacity(5, lock.len() + queue.len() + head.len() + 128);
        words.arg(lock).arg(queue).arg(head);
        Self { operation, words, deadline_ms: u64::MAX }
    }

    pub(crate) fn with(mut self, mark: impl ToRedisArgs, more: impl ToRedisArgs) -> Self {
        self.words.arg(mark).arg(more);
        self
    }

    fn words(&self) -> impl Iterator<Item = &[u8]> {
        self.words.args_iter().filter_map(|word| match word {
            Arg::Simple(word) => Some(word),
            _ => None,
        })
    }
}

impl Batcher {
    pub(super) fn new(limit: Duration) -> Arc<Self> {
        let (in_flight, queued) = (AtomicUsize::new(0), Mutex::default());
        let (runtime, has_slots) = (Handle::current(), AtomicBool::new(false));
        // The callers have shorter limits of their own.
        Arc::new(Self {
            runtime,
            limit: limit * 2,
            has_slots,
            in_flight,
            unread: Unread::default(),
            queued,
        })
    }

    pub(super) fn begin_call(self: &Arc<Self>) -> InFlight {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        InFlight(Arc::clone(self))
    }

    /// The script's answer for this call. With 0 the caller must ask alone.
    pub(super) fn ask(
        self: &Arc<Self>,
        server: &Server,
        script: &'static Script,
        batch_call: BatchCall,
    ) -> impl Future<Output = RedisResult<u64>> + use<> {
        let (reply, answer) = oneshot::channel();
        self.add(server, script, Queued { batch_call, reply });
        let ended = |_| std::io::Error::from(std::io::ErrorKind::BrokenPipe);
        async move { answer.await.map_err(ended)?.0 }
    }

    /// Queues a call. Half of the calls in flight are sent early, so that the server works on one batch while the client prepares
    /// the other. Renewals do not start an early batch.
    fn add(self: &Arc<Self>, server: &Server, script: &'static Script, call: Queued) {
        let half = (self.in_flight.load(Ordering::Relaxed) / 2).clamp(EARLY_MIN, NAMES_MAX);
        let is_urgent = call.batch_call.operation != Operation::Renew;
        let mut queued = self.queued.lock();
        queued.push(call);
        if queued.len() == 1 {
            drop(queued);
            self.runtime.spawn(ToSend(Some(Arc::clone(self))).send(server.clone(), script));
        } else if is_urgent && (half..=NAMES_MAX).contains(&queued.len()) {
            let mut early = mem::replace(&mut *queued, Vec::with_capacity(half));
            drop(queued);
            early.sort_by_key(|it| it.batch_call.operation);
            self.runtime.spawn(send(Arc::clone(self), server.clone(), script, early));
        }
    }
}

impl InFlight {
    pub(crate) fn is_worth_batching(&self) -> bool {
        self.0.in_flight.load(Ordering::Relaxed) > ALONE_MAX
            && !self.0.has_slots.load(Ordering::Relaxed)
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ToSend {
    async fn send(mut self, server: Server, script: &'static Script) {
        yield_to_ready_tasks().await;
        if let Some(batcher) = &self.0 {
            batcher.unread.wait().await;
        }
        let Some(batcher) = self.0.take() else { return };
        let mut queued = mem::take(&mut *batcher.queued.lock());
        queued.sort_by_key(|it| it.batch_call.operation);
        while queued.len() > NAMES_MAX {
            let rest = queued.split_off(NAMES_MAX);
            let is_paced =
                queued.first().is_some_and(|it| it.batch_call.operation == Operation::Renew);
            let sent =
                batcher.runtime.spawn(send(Arc::clone(&batcher), server.clone(), script, queued));
            if is_paced {
                drop(clock::within(PACE, sent).await);
            }
            queued = rest;
        }
        send(batcher, server, script, queued).await;
    }
}

/// Unlike Tokio's own way to yield, any worker may go on with the task: the one that runs here may be busy for long.
async fn yield_to_ready_tasks() {
    let mut is_first = true;
    poll_fn(|context| {
        if !mem::take(&mut is_first) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl Drop for ToSend {
    fn drop(&mut self) {
        if let Some(batcher) = &self.0 {
            batcher.queued.lock().clear();
        }
    }
}

/// Sends one script for the calls that are still wanted.
async fn send(
    batcher: Arc<Batcher>,
    server: Server,
    script: &'static Script,
    mut queued: Vec<Queued>,
) {
    let asked = clock::within(batcher.limit, ask(&server, script, &mut queued)).await;
    let Ok(Some(mut answers)) = asked else { return };
    if let Err(error) = &answers
        && error.code() == Some("CROSSSLOT")
    {
        batcher.has_slots.store(true, Ordering::Relaxed);
    }
    let receipt = batcher.unread.receipt(queued.len());
    for Queued { batch_call, reply } in queued {
        let answer = match &mut answers {
            Ok(answers) => number(answers.next().as_ref()),
            // Each call retries alone, to find the one at fault. But a release that may have been done would find
            // nothing then.
            Err(error) if batch_call.operation != Operation::Release && error.code().is_some() => {
                Ok(0)
            }
            Err(error) if was_refused(error) => Ok(0),
            Err(error) => Err(error.clone()),
        };
        // The caller may have gone.
        drop(reply.send((answer, receipt.clone())));
    }
}

/// One answer for each call. `None`: all callers have gone. A server that does not know the script gets its text.
async fn ask(
    server: &Server,
    script: &Script,
    queued: &mut Vec<Queued>,
) -> Option<RedisResult<vec::IntoIter<Value>>> {
    let mut by_hash = true;
    loop {
        queued.retain(|it| !it.reply.is_closed());
        if queued.is_empty() {
            return None;
        }
        let call = call(script, queued);
        let answer = match by_hash {
            true => server.ask(&call).await,
            false => server.ask(&script.with_text(&call)).await,
        };
        return Some(match answer {
            Ok(Value::Array(answers)) if answers.len() == queued.len() => Ok(answers.into_iter()),
            Ok(_) => Err((ErrorKind::UnexpectedReturnType, "wrong number of results").into()),
            Err(error) if by_hash && error.kind() == ServerErrorKind::NoScript.into() => {
                by_hash = false;
                continue;
            }
            Err(error) => Err(error),
        });
    }
}

fn number(answer: Option<&Value>) -> RedisResult<u64> {
    match answer {
        Some(Value::Int(number @ 0..)) => Ok(number.unsigned_abs()),
        _ => Err((ErrorKind::UnexpectedReturnType, "the script has failed for this lock").into()),
    }
}

/// The call for a batch, as `lua/batch_steps.lua` reads it.
fn call(script: &Script, queued: &[Queued]) -> Cmd {
    let bytes: usize = queued.iter().flat_map(|it| it.batch_call.words()).map(<[u8]>::len).sum();
    let mut call = script.call_for(2 * queued.len(), (5 * queued.len() + 7, bytes + 80));
    for at in 0..2 {
        for word in queued.iter().filter_map(|it| it.batch_call.words().nth(at)) {
            call.arg(word);
        }
    }
    for operation in [Operation::Acquire, Operation::Release] {
        call.arg(queued.iter().filter(|it| it.batch_call.operation == operation).count());
    }
    call.arg(millis(PROVISIONAL));
    for word in queued.iter().flat_map(|it| it.batch_call.words().skip(2)) {
        call.arg(word);
    }
    let acquisitions = queued.iter().filter(|it| it.batch_call.operation == Operation::Acquire);
    call.arg(acquisitions.map(|it| it.batch_call.deadline_ms).min().unwrap_or_default());
    call
}
