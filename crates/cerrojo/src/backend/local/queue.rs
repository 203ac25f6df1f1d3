//! The requests that wait for the thread of an open store.
//!
//! Renewals come in thousands. So batches of calls and of renewals alternate, and a call waits for one batch of
//! renewals at most. Waiters come in thousands too, so a holder's call joins the renewals if it would have to queue.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc::{self, Receiver, RecvTimeoutError, Sender},
    },
    time::Duration,
};

use super::{error::LocalError, tables::Tables};

/// How many requests may wait; one more is refused.
const REQUESTS_MAX: usize = 65_536;
/// How many calls make one transaction at most.
const CALLS_MAX: usize = 64;
/// How many renewals make one transaction at most. A call may have to wait for that many.
const RENEWALS_MAX: usize = 256;

/// A job and its priority.
pub(super) enum QueuedJob {
    Call(Job),
    /// A call that keeps or ends a lease.
    OfHolder(Job),
    Renewal(Job),
}

/// The sending side of the queue.
#[derive(Debug)]
pub(super) struct QueueSender {
    requests: Sender<QueuedJob>,
    /// Counted here, because a bounded channel initialises all its slots, which makes opening a store slow.
    waiting: Arc<AtomicUsize>,
}

/// The requests that are not served yet.
pub(super) struct Queue {
    requests: Receiver<QueuedJob>,
    waiting: Arc<AtomicUsize>,
    calls: VecDeque<Job>,
    renewals: VecDeque<Job>,
    /// Whether the last batch was one of calls.
    calls_were_served: bool,
}

pub(super) fn queue() -> (QueueSender, Queue) {
    let (sender, receiver) = mpsc::channel();
    let waiting = Arc::new(AtomicUsize::new(0));
    let queue = Queue {
        requests: receiver,
        waiting: Arc::clone(&waiting),
        calls: VecDeque::new(),
        renewals: VecDeque::new(),
        calls_were_served: false,
    };
    (QueueSender { requests: sender, waiting }, queue)
}

impl QueueSender {
    pub(super) fn enter(&self, request: QueuedJob) -> Result<(), LocalError> {
        if self.waiting.fetch_add(1, Ordering::Relaxed) >= REQUESTS_MAX {
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            return Err(LocalError::Overloaded);
        }
        self.requests.send(request).map_err(|_| LocalError::WorkerEnded)
    }
}

impl Queue {
    /// Collects new requests. Returns whether there is work.
    pub(super) fn poll(&mut self) -> bool {
        while let Ok(request) = self.requests.try_recv() {
            self.take(request);
        }
        !(self.calls.is_empty() && self.renewals.is_empty())
    }

    /// Whether the last batch was one of calls: then the next call may follow at once.
    pub(super) fn has_served_calls(&self) -> bool {
        self.calls_were_served
    }

    /// Waits for something to serve.
    pub(super) fn wait(&mut self, limit: Duration) -> Result<(), RecvTimeoutError> {
        let request = self.requests.recv_timeout(limit)?;
        self.take(request);
        Ok(())
    }

    fn take(&mut self, request: QueuedJob) {
        match request {
            QueuedJob::OfHolder(job) if self.calls.len() >= CALLS_MAX => {
                self.renewals.push_back(job);
            }
            QueuedJob::Call(job) | QueuedJob::OfHolder(job) => self.calls.push_back(job),
            QueuedJob::Renewal(job) => self.renewals.push_back(job),
        }
    }

    /// The jobs of the next transaction.
    pub(super) fn batch(&mut self) -> Vec<Job> {
        let renewals_are_next = self.calls_were_served && !self.renewals.is_empty();
        self.calls_were_served = !(self.calls.is_empty() || renewals_are_next);
        let (jobs, most) = match self.calls_were_served {
            true => (&mut self.calls, CALLS_MAX),
            false => (&mut self.renewals, RENEWALS_MAX),
        };
        let batch: Vec<_> = jobs.drain(..jobs.len().min(most)).collect();
        self.waiting.fetch_sub(batch.len(), Ordering::Relaxed);
        batch
    }
}

/// The result of a whole batch.
pub(super) type BatchOutcome<T> = Result<T, Arc<LocalError>>;

/// Says how a request ended, once the commit is known.
pub(super) type Completion = Box<dyn FnOnce(BatchOutcome<()>) + Send>;

/// A request: its step on the tables, or the reason why there will be none. Nothing to complete if it was abandoned.
pub(super) type Job = Box<dyn FnOnce(BatchOutcome<&mut Tables>) -> Option<Completion> + Send>;

#[cfg(test)]
mod tests {
    use super::*;

    fn job() -> Job {
        Box::new(|_| None)
    }

    fn enter(queue_sender: &QueueSender, calls: usize, renewals: usize) {
        (0..renewals).for_each(|_| queue_sender.enter(QueuedJob::Renewal(job())).unwrap());
        (0..calls).for_each(|_| queue_sender.enter(QueuedJob::Call(job())).unwrap());
    }

    #[test]
    fn calls_go_first_and_alternate_with_batches_of_renewals() {
        let (queue_sender, mut queue) = queue();
        enter(&queue_sender, 2 * CALLS_MAX + 3, 2 * RENEWALS_MAX + 5);
        let mut sizes = vec![];
        while queue.poll() {
            sizes.push(queue.batch().len());
        }
        assert_eq!(sizes, [CALLS_MAX, RENEWALS_MAX, CALLS_MAX, RENEWALS_MAX, 3, 5]);
        enter(&queue_sender, 1, 0);
        queue.poll();
        assert_eq!(queue.batch().len(), 1, "nothing else was waiting");
    }

    #[test]
    fn one_more_than_may_wait_is_refused_until_some_are_served() {
        let (queue_sender, mut queue) = queue();
        enter(&queue_sender, REQUESTS_MAX, 0);
        assert!(matches!(queue_sender.enter(QueuedJob::Call(job())), Err(LocalError::Overloaded)));
        queue.poll();
        enter(&queue_sender, queue.batch().len(), 0);
        assert!(matches!(queue_sender.enter(QueuedJob::Call(job())), Err(LocalError::Overloaded)));
    }

    #[test]
    fn requests_from_before_the_close_are_served() {
        let (queue_sender, mut queue) = queue();
        enter(&queue_sender, 1, 1);
        drop(queue_sender);
        assert!(queue.poll());
        assert_eq!((queue.batch().len(), queue.batch().len()), (1, 1));
        assert!(!queue.poll());
        assert_eq!(queue.wait(Duration::ZERO), Err(RecvTimeoutError::Disconnected));
    }
}
