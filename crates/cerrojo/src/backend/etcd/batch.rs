//! Sends concurrent transactions as one. Each keeps its own conditions.
//!
//! etcd checks all conditions of a batch first, and gives all its keys one revision. So a batch has no two writes of
//! one key, and no two new entries of one queue, which would get the same token. If etcd refuses a batch, its halves
//! are sent apart.
//!
//! Transactions that keep or end a lock go first. A crowd of newcomers then waits in the client, and not in etcd, where
//! a release could not pass it.

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use tokio::sync::oneshot;

use super::{
    error::{CallError, EtcdError},
    link::Link,
    wire::{
        DeleteRangeRequest, KeyValue, Keys, RangeRequest, Removal, RequestOp, TxnRequest,
        TxnResponse,
    },
};
use crate::{
    clock,
    runtime::{
        mutex::Mutex,
        unread::{Receipt, Unread},
    },
};

/// How many batches are in flight. With one, client and cluster wait for each other; with more than two, batches are
/// small.
const SENDERS_MAX: usize = 2;
/// How many batches are in flight while many requests join one queue, since a batch takes only one of them.
const SENDERS_MAX_OF_CROWDS: usize = 8;
/// The most transactions in a batch. By default a server takes 128.
const BATCH_MAX: usize = 64;

/// Which transactions a batch takes first.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lane {
    /// Those that keep or end a lock.
    Keeping,
    /// Those of newcomers and waiters, and all others that can wait.
    Asking,
}

/// Transactions on their way to the cluster.
#[derive(Clone)]
pub(super) struct Batches {
    link: Arc<Link>,
    queue: Arc<Queue>,
    limit: Duration,
}

#[derive(Default)]
struct Queue {
    waiting: Mutex<Backlog>,
    unread: Unread,
}

#[derive(Default)]
struct Backlog {
    keeping: VecDeque<Item>,
    asking: VecDeque<Item>,
    senders: usize,
    /// Whether the last batch had to leave out requests for its queues or keys.
    is_crowded: bool,
}

struct Item {
    txn: TxnRequest,
    /// The queue that it joins. Two entries from one batch would have the same revision.
    queue_keys: Option<Keys>,
    reply: oneshot::Sender<(Result<TxnResponse, EtcdError>, Receipt)>,
}

impl Batches {
    /// A transaction takes no longer than `limit`, with the time that it waits for others.
    pub(super) fn new(link: Arc<Link>, limit: Duration) -> Self {
        Self { link, queue: Arc::default(), limit }
    }

    pub(super) async fn ask(&self, lane: Lane, txn: TxnRequest) -> Result<TxnResponse, EtcdError> {
        self.send(lane, txn, None).await
    }

    /// Only for a read of few keys: the answers of a batch share one limit.
    pub(super) async fn read(
        &self,
        lane: Lane,
        read: RangeRequest,
    ) -> Result<Vec<KeyValue>, EtcdError> {
        self.ask(lane, TxnRequest::read(read)).await?.found().next_all()
    }

    /// Sends a transaction that joins this queue.
    pub(super) async fn enter(
        &self,
        lane: Lane,
        txn: TxnRequest,
        queue_keys: &Keys,
    ) -> Result<TxnResponse, EtcdError> {
        self.send(lane, txn, Some(queue_keys.clone())).await
    }

    async fn send(
        &self,
        lane: Lane,
        txn: TxnRequest,
        queue_keys: Option<Keys>,
    ) -> Result<TxnResponse, EtcdError> {
        let (reply, answer) = oneshot::channel();
        if self.queue.add(lane, Item { txn, queue_keys, reply }) {
            let (link, sender) = (Arc::clone(&self.link), Sender(Some(Arc::clone(&self.queue))));
            self.link.runtime.spawn(sender.work(link));
        }
        // A transaction that is not sent by then is never sent.
        let answer = clock::within(self.limit, answer).await;
        answer.map_err(|_| CallError::NoAnswer(self.limit))?.map_err(|_| CallError::Abandoned)?.0
    }
}

impl Queue {
    /// Queues a transaction. Returns whether the caller must start another sender.
    fn add(&self, lane: Lane, item: Item) -> bool {
        let mut waiting = self.waiting.lock();
        match lane {
            Lane::Keeping => waiting.keeping.push_back(item),
            Lane::Asking => waiting.asking.push_back(item),
        }
        let most = if waiting.is_crowded { SENDERS_MAX_OF_CROWDS } else { SENDERS_MAX };
        let is_wanted = waiting.senders < most;
        waiting.senders += usize::from(is_wanted);
        is_wanted
    }
}

impl Backlog {
    /// The oldest requests that are still wanted, lane by lane.
    ///
    /// No two of them write one key. etcd checks all conditions first, so a deletion would undo the move before it.
    fn next(&mut self) -> Vec<Item> {
        let (mut batch, mut queues, mut written) = (Vec::new(), HashSet::new(), HashSet::new());
        self.is_crowded = false;
        for items in [&mut self.keeping, &mut self.asking] {
            let mut later = VecDeque::new();
            while batch.len() < BATCH_MAX {
                let Some(item) = items.pop_front() else { break };
                match &item.queue_keys {
                    _ if item.reply.is_closed() => {}
                    _ if item.txn.written().any(|key| written.contains(key)) => {
                        later.push_back(item);
                    }
                    Some(queue_keys) if !queues.insert(queue_keys.clone()) => later.push_back(item),
                    _ => {
                        written.extend(item.txn.written().cloned());
                        batch.push(item);
                    }
                }
            }
            self.is_crowded |= !later.is_empty();
            later.append(items);
            *items = later;
        }
        batch
    }
}

/// A task that sends until nothing is left. `None`: it is no longer counted.
struct Sender(Option<Arc<Queue>>);

impl Drop for Sender {
    fn drop(&mut self) {
        if let Some(queue) = self.0.take() {
            queue.waiting.lock().senders -= 1;
        }
    }
}

impl Sender {
    async fn work(mut self, link: Arc<Link>) {
        let Some(queue) = self.0.clone() else { return };
        loop {
            queue.unread.wait().await;
            let Some(batch) = self.next() else { return };
            send(&link, &queue.unread, batch).await;
        }
    }

    /// Without a batch the sender ends, under the same lock, so that the next request starts a new sender.
    fn next(&mut self) -> Option<Vec<Item>> {
        let mut waiting = self.0.as_ref()?.waiting.lock();
        let batch = waiting.next();
        if batch.is_empty() {
            waiting.senders -= 1;
            drop(waiting);
            self.0 = None;
            return None;
        }
        Some(batch)
    }
}

async fn send(link: &Link, unread: &Unread, mut batch: Vec<Item>) {
    let mut unknown = None;
    batch.retain(|item| !item.reply.is_closed());
    if batch.len() > 1 {
        let parts = batch.iter().map(|item| RequestOp::from(item.txn.clone()));
        match ask(link, TxnRequest::default().then(parts)).await {
            // The cause is one of the transactions, or their number.
            Err(error) if error.is_refusal() => {
                let second = batch.split_off(batch.len() / 2);
                Box::pin(send(link, unread, batch)).await;
                return Box::pin(send(link, unread, second)).await;
            }
            // A full database may take some of the transactions alone. But it may also have executed the batch.
            Err(error) if error.is_database_full() => unknown = Some(Arc::new(error)),
            answer => return deliver(unread, batch, answer),
        }
    }
    for Item { txn, reply, .. } in batch.into_iter().filter(|item| !item.reply.is_closed()) {
        let may_be_done = unknown.clone().filter(|_| txn.written().next().is_some());
        let answer = ask(link, txn).await;
        let answer = match (answer, may_be_done) {
            // The condition may have failed because the batch was executed.
            (Ok(answer), Some(error)) if !answer.succeeded => Err(EtcdError::Shared(error)),
            (answer, _) => answer,
        };
        // The caller may have gone.
        drop(reply.send((answer, None)));
    }
}

async fn ask(link: &Link, txn: TxnRequest) -> Result<TxnResponse, EtcdError> {
    let answer = ask_plainly(link, txn).await?;
    link.see(answer.revision());
    Ok(answer)
}

fn deliver(unread: &Unread, batch: Vec<Item>, answer: Result<TxnResponse, EtcdError>) {
    let mut answers = answer.map(TxnResponse::parts).map_err(Arc::new);
    let receipt = unread.receipt(batch.len());
    for Item { reply, .. } in batch {
        let answer = match &mut answers {
            Ok(answers) => {
                answers.next().ok_or(CallError::Answer("fewer results than requests".into()).into())
            }
            Err(error) => Err(EtcdError::Shared(Arc::clone(error))),
        };
        drop(reply.send((answer, receipt.clone())));
    }
}

/// Sends the transaction, or plain requests in its place where old servers need that.
///
/// Before 3.4.20 and 3.5.7 a full server refuses every transaction, even one that only reads or deletes. And 3.5 before
/// 3.5.7 may crash when a read-only transaction is cancelled.
async fn ask_plainly(link: &Link, txn: TxnRequest) -> Result<TxnResponse, EtcdError> {
    if let Some(read) = txn.only_read() {
        return link.ask(read.clone()).await.map(TxnResponse::of_read);
    }
    let removal = txn.removal();
    match (link.ask(txn).await, removal) {
        (Err(error), Some(removal)) if error.is_database_full() => {
            remove_plainly(link, removal).await
        }
        (answer, _) => answer,
    }
}

/// Reads the key and then deletes it. The key cannot change in between while the database stays full.
async fn remove_plainly(link: &Link, removal: Removal) -> Result<TxnResponse, EtcdError> {
    let Removal { key, changed } = removal;
    let found = link.ask(RangeRequest::one(&key)).await?;
    let is_as_seen = found.kvs.first().is_some_and(|it| it.mod_revision == changed);
    let succeeded =
        is_as_seen && link.ask(DeleteRangeRequest { key }).await.map(|done| done.deleted > 0)?;
    Ok(TxnResponse { succeeded, ..TxnResponse::of_read(found) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_passes_a_crowd_that_came_before_it() {
        let (queue, mut answers) = (Queue::default(), Vec::new());
        let mut add = |lane, key: String| {
            let (reply, answer) = oneshot::channel();
            let txn = TxnRequest::remove(key.as_bytes(), 1);
            queue.add(lane, Item { txn, queue_keys: None, reply });
            answers.push(answer);
        };
        let waiters = Vec::from_iter((0..BATCH_MAX * 2).map(|number| format!("waiter {number}")));
        for waiter in &waiters {
            add(Lane::Asking, waiter.clone());
        }
        add(Lane::Keeping, "holder".to_owned());
        let batches = [(); 4].map(|()| queue.waiting.lock().next());
        assert_eq!(batches.each_ref().map(Vec::len), [BATCH_MAX, BATCH_MAX, 1, 0]);
        let keys = batches.iter().flatten().flat_map(|item| item.txn.written());
        let keys = Vec::from_iter(keys.map(|key| String::from_utf8_lossy(key)));
        assert_eq!(keys[0], "holder");
        assert_eq!(keys[1..], waiters);
    }
}
