//! The answers to a batch that their callers have not read yet.
//!
//! These callers are ready to run, and may ask again at once. If the next batch left with the first of them, most
//! batches would have one request. So the batch waits until they have run. It never waits for the store, and a single
//! caller is never delayed.

use std::time::Duration;

use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::mutex::Mutex;
use crate::clock;

/// How long a batch waits at most: a caller may be busy with something else.
const WAIT_MAX: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct Unread(Mutex<TaskTracker>);

/// Sent with an answer, and dropped when the answer is read.
pub(crate) type Receipt = Option<TaskTrackerToken>;

impl Default for Unread {
    fn default() -> Self {
        Self(Mutex::new(none()))
    }
}

/// A tracker without answers. It is closed, so that waiting for it ends whenever it is empty.
fn none() -> TaskTracker {
    let answers = TaskTracker::new();
    answers.close();
    answers
}

impl Unread {
    /// The receipt for a batch of this many requests. Each answer takes a clone.
    pub(crate) fn receipt(&self, requests: usize) -> Receipt {
        (requests > 1).then(|| self.0.lock().token())
    }

    /// Waits until the next batch should be sent. Cancel safe.
    pub(crate) async fn wait(&self) {
        let answers = self.0.lock().clone();
        if !answers.is_empty() && clock::within(WAIT_MAX, answers.wait()).await.is_err() {
            // Later batches do not wait for these answers.
            *self.0.lock() = none();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_batch_waits_until_the_answers_are_read() {
        let unread = Unread::default();
        let (_alone, of_two) = (unread.receipt(1), unread.receipt(2));
        let mut waiting = pin!(unread.wait());
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(of_two);
        assert!(waiting.now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_is_never_read_delays_one_batch_only() {
        let unread = Unread::default();
        let _never_read = unread.receipt(2);
        assert!(clock::within(WAIT_MAX * 3, unread.wait()).await.is_ok());
        assert!(unread.wait().now_or_never().is_some());
    }
}
