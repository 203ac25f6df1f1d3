//! Batches concurrent calls: one script for many names.
//!
//! A single call is sent at once. While several are in flight, new calls go on lists, which are sent once the ready
//! tasks have run. The sending task belongs to the connection, so a cancelled caller does not affect the others.
//!
//! Each argument costs the server time. So the calls of one script have the same operation and the same *terms*, such as the TTL,
//! which are sent once. The scripts that are due leave in one write.

use std::{
    future::poll_fn,
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::Poll,
    time::Duration,
};

use redis::{Arg, Cmd, ErrorKind, RedisResult, ServerErrorKind, ToRedisArgs, Value};
use tokio::{runtime::Handle, sync::oneshot};

use super::{
    error::was_refused,
    format::Keys,
    script::{Script, TAKE_MANY},
    timing::{PROVISIONAL, late_at, millis},
    wire::{self, Flight, Wire},
};
use crate::{
    clock,
    runtime::{
        mutex::Mutex,
        unread::{Receipt, Unread},
    },
};

/// How many names one script serves at most. The server does nothing else meanwhile, for a few µs each.
const NAMES_MAX: usize = 128;
/// Up to so many concurrent calls are not batched: it would be no faster. A single task has as many in flight on the
/// slowest Redlock node.
const ALONE_MAX: usize = 3;
/// How many names are worth a script of their own while more are still coming.
const EARLY_MIN: usize = 8;
/// How long a batch of renewals waits at most for the previous one, so that other calls get in between.
const PACE: Duration = Duration::from_millis(1);

/// The operation on one name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Operation {
    Acquire,
    Release,
    Renew,
}

/// One name's part of a batch.
pub(crate) struct BatchCall {
    operation: Operation,
    /// On one connection, each operation has one script.
    script: &'static Script,
    /// The terms, the keys, and the arguments for this name alone.
    words: Cmd,
    terms: usize,
    keys: usize,
    /// By the server's clock. Only an acquisition has one.
    deadline_ms: Option<u64>,
}

/// The calls that are under way on one connection, and those that are to be sent.
pub(super) struct Batcher {
    wire: Arc<Wire>,
    /// The runtime of the connection.
    runtime: Handle,
    /// Whether the server is a node of a cluster that has all slots: no script may name keys of two.
    has_slots: AtomicBool,
    in_flight: AtomicUsize,
    unread: Unread,
    lists: Mutex<Lists>,
}

/// The calls that are to be sent.
#[derive(Default)]
struct Lists {
    acquires: Vec<Queued>,
    releases: Vec<Queued>,
    renewals: Vec<Queued>,
    /// Whether a [`ToSend`] will take them.
    is_due: bool,
}

struct Queued {
    batch_call: BatchCall,
    reply: oneshot::Sender<(RedisResult<u64>, Receipt)>,
}

/// The calls of one script.
struct Batch {
    batcher: Arc<Batcher>,
    calls: Vec<Queued>,
    /// False after the server has not known the script's hash.
    is_by_hash: bool,
    /// Dropped with the answer.
    _pending: Option<Arc<oneshot::Sender<()>>>,
}

/// Counts a call as in flight until it is dropped.
pub(crate) struct InFlight(Arc<Batcher>);

/// The duty to send the lists. If it is dropped, as when the runtime ends, all calls on them fail.
struct ToSend(Option<Arc<Batcher>>);

impl BatchCall {
    /// Takes a free lock. `lua/take_many.lua` explains the arguments.
    pub(crate) fn take(keys: &[&str], terms: (u64, impl ToRedisArgs), owner: &[u8]) -> Self {
        Self::new(Operation::Acquire, &TAKE_MANY, keys, terms, owner)
    }

    /// `lua/release_steps.lua` explains the arguments.
    pub(crate) fn release(
        script: &'static Script,
        keys: &Keys,
        flags: &str,
        own: impl ToRedisArgs,
    ) -> Self {
        Self::new(Operation::Release, script, &keys.first_two(), (millis(PROVISIONAL), flags), own)
    }

    /// `lua/renew_steps.lua` explains the arguments.
    pub(crate) fn renew(
        script: &'static Script,
        keys: &[&str],
        ttl_ms: u64,
        own: impl ToRedisArgs,
    ) -> Self {
        Self::new(Operation::Renew, script, keys, ttl_ms, own)
    }

    fn new(
        operation: Operation,
        script: &'static Script,
        keys: &[&str],
        terms: impl ToRedisArgs,
        own: impl ToRedisArgs,
    ) -> Self {
        let key_bytes: usize = keys.iter().map(|key| key.len()).sum();
        let mut words = Cmd::with_capacity(7, key_bytes + 128);
        let terms = words.arg(terms).args_iter().len();
        words.arg(keys).arg(own);
        Self { operation, script, words, terms, keys: keys.len(), deadline_ms: None }
    }

    pub(super) fn set_deadline(&mut self, deadline_ms: impl FnOnce() -> u64) {
        self.deadline_ms = (self.operation == Operation::Acquire).then(deadline_ms);
    }

    fn words(&self) -> impl Iterator<Item = &[u8]> {
        self.words.args_iter().filter_map(|word| match word {
            Arg::Simple(word) => Some(word),
            _ => None,
        })
    }

    /// Equal for calls that can share a script.
    fn compare(&self, other: &Self) -> std::cmp::Ordering {
        let shape = |call: &Self| (call.operation, call.words.args_iter().len());
        let terms = || self.words().take(self.terms).cmp(other.words().take(other.terms));
        shape(self).cmp(&shape(other)).then_with(terms)
    }
}

impl Batcher {
    pub(super) fn new(wire: Arc<Wire>) -> Arc<Self> {
        Arc::new(Self {
            wire,
            runtime: Handle::current(),
            has_slots: AtomicBool::default(),
            in_flight: AtomicUsize::default(),
            unread: Unread::default(),
            lists: Mutex::default(),
        })
    }

    pub(super) fn begin_call(self: &Arc<Self>) -> InFlight {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        InFlight(Arc::clone(self))
    }

    /// The script's answer for this call. With 0 the caller must ask alone.
    pub(super) fn ask(
        self: &Arc<Self>,
        batch_call: BatchCall,
    ) -> impl Future<Output = RedisResult<u64>> + use<> {
        let (reply, answer) = oneshot::channel();
        self.add(Queued { batch_call, reply });
        async move { answer.await.map_err(|_| wire::closed())?.0 }
    }

    /// Queues a call. A list with half of the calls in flight is sent early, so that the server works on one batch while the client
    /// prepares the other. Renewals are not sent early.
    fn add(self: &Arc<Self>, call: Queued) {
        let half = (self.in_flight.load(Ordering::Relaxed) / 2).clamp(EARLY_MIN, NAMES_MAX);
        let mut lists = self.lists.lock();
        let was_due = mem::replace(&mut lists.is_due, true);
        let (list, is_urgent) = match call.batch_call.operation {
            Operation::Acquire => (&mut lists.acquires, true),
            Operation::Release => (&mut lists.releases, true),
            Operation::Renew => (&mut lists.renewals, false),
        };
        list.push(call);
        let early = if is_urgent && list.len() >= half { mem::take(list) } else { Vec::new() };
        drop(lists);
        self.send(early, None);
        if !was_due {
            self.runtime.spawn(ToSend(Some(Arc::clone(self))).send());
        }
    }

    /// Sends the calls in one write. `pending` is dropped when all have their answers.
    fn send(self: &Arc<Self>, mut calls: Vec<Queued>, pending: Option<oneshot::Sender<()>>) {
        if calls.is_empty() {
            return;
        }
        calls.sort_by(Queued::compare);
        let pending = pending.map(Arc::new);
        self.wire.send(|flight| {
            while let Some(first) = calls.first() {
                let count = calls.partition_point(|it| it.compare(first).is_eq());
                let rest = calls.split_off(count);
                let batcher = Arc::clone(self);
                Batch { batcher, calls, is_by_hash: true, _pending: pending.clone() }.join(flight);
                calls = rest;
            }
        });
    }
}

impl Queued {
    fn compare(&self, other: &Self) -> std::cmp::Ordering {
        self.batch_call.compare(&other.batch_call)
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
    async fn send(mut self) {
        yield_to_ready_tasks().await;
        if let Some(batcher) = &self.0 {
            batcher.unread.wait().await;
        }
        let Some(batcher) = self.0.take() else { return };
        let Lists { mut acquires, releases, mut renewals, .. } =
            mem::take(&mut *batcher.lists.lock());
        acquires.extend(releases);
        batcher.send(acquires, None);
        while renewals.len() > NAMES_MAX {
            let (rest, (pending, answered)) = (renewals.split_off(NAMES_MAX), oneshot::channel());
            batcher.send(renewals, Some(pending));
            drop(clock::within(PACE, answered).await);
            renewals = rest;
        }
        batcher.send(renewals, None);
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
            *batcher.lists.lock() = Lists::default();
        }
    }
}

impl Batch {
    /// Adds one script for the calls that are still wanted. A caller that leaves later can send its next command only behind it.
    fn join(mut self, flight: &mut Flight<'_>) {
        self.calls.retain(|it| !it.reply.is_closed());
        let Some(Queued { batch_call: first, .. }) = self.calls.first() else { return };
        let mut command = self.command(first);
        if !self.is_by_hash {
            command = first.script.with_text(&command);
        }
        flight.add(&command, |answer| self.receive(&answer));
    }

    /// The keys are sorted by their kind: all locks, then all queues. The arguments are the terms, each name's own, and the earliest
    /// deadline.
    fn command(&self, first: &BatchCall) -> Cmd {
        let calls = || self.calls.iter().map(|it| &it.batch_call);
        let (count, bytes): (_, usize) = (self.calls.len(), first.words().map(<[u8]>::len).sum());
        let capacity = (count * first.words.args_iter().len() + 4, count * bytes + 80);
        let mut command = first.script.call_for(count * first.keys, capacity);
        let keys = (0..first.keys)
            .flat_map(|kind| calls().filter_map(move |it| it.words().nth(it.terms + kind)));
        let own = calls().flat_map(|it| it.words().skip(it.terms + it.keys));
        keys.chain(first.words().take(first.terms)).chain(own).for_each(|word| {
            command.arg(word);
        });
        command.arg(calls().filter_map(|it| it.deadline_ms).min());
        command
    }

    /// Gives each caller its answer. A server that does not know the script gets its text.
    fn receive(mut self, answer: &RedisResult<Value>) {
        match answer {
            Err(error) if self.is_by_hash && error.kind() == ServerErrorKind::NoScript.into() => {
                self.is_by_hash = false;
                return Arc::clone(&self.batcher.wire).send(|flight| self.join(flight));
            }
            Err(error) if error.code() == Some("CROSSSLOT") => {
                self.batcher.has_slots.store(true, Ordering::Relaxed);
            }
            _ => {}
        }
        let count = self.calls.len();
        let receipt = self.batcher.unread.receipt(count);
        for (at, Queued { batch_call, reply }) in self.calls.into_iter().enumerate() {
            let own = part_of(answer, batch_call.operation, (at, count));
            // The caller may have gone.
            drop(reply.send((own, receipt.clone())));
        }
    }
}

/// The answer for the call at this place among so many. A script answers with one number for all, or with a list.
fn part_of(
    answer: &RedisResult<Value>,
    operation: Operation,
    (at, count): (usize, usize),
) -> RedisResult<u64> {
    match answer {
        Ok(late) if operation == Operation::Acquire && late_at(late).is_some() => Ok(0),
        Ok(Value::Array(each)) if each.len() == count => number(each.get(at)),
        Ok(for_all) => number(Some(for_all)),
        // Each call retries alone, to find the one at fault. But a release that may have been done would find nothing then.
        Err(error) if operation != Operation::Release && error.code().is_some() => Ok(0),
        Err(error) if was_refused(error) => Ok(0),
        Err(error) => Err(error.clone()),
    }
}

fn number(answer: Option<&Value>) -> RedisResult<u64> {
    match answer {
        Some(Value::Int(number @ 0..)) => Ok(number.unsigned_abs()),
        _ => Err((ErrorKind::UnexpectedReturnType, "the script has failed for this lock").into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_of_a_late_batch_is_not_taken_for_two_grants() {
        let of_two = |answer: [i64; 2]| {
            let answer = Ok(Value::Array(answer.map(Value::Int).into()));
            [0, 1].map(|at| part_of(&answer, Operation::Acquire, (at, 2)).unwrap())
        };
        assert_eq!(of_two([3, 1_800_000_000_000]), [0, 0]);
        assert_eq!(of_two([0, 1_800_000_000_000]), [0, 1_800_000_000_000]);
    }
}
