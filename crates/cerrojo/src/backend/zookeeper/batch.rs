//! Batches concurrent requests of one kind, as when thousands of locks are renewed.

use std::{fmt, future::Future, sync::Arc};

use tokio::sync::oneshot;

use crate::{runtime::mutex::Mutex, sessions::SessionRuntime};

/// The largest batch.
const BATCH_MAX: usize = 1_000;

/// The pending requests, each with the channel for its answer.
type PendingRequests<Q, A> = Arc<Mutex<Vec<(Q, oneshot::Sender<A>)>>>;

/// Collects the requests of a session. A cancelled caller does not affect the others.
pub(super) struct Batcher<Q, A> {
    runtime: SessionRuntime,
    waiting: PendingRequests<Q, A>,
}

impl<Q, A> fmt::Debug for Batcher<Q, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The questions have owners in them.
        f.debug_struct("Batcher").finish_non_exhaustive()
    }
}

impl<Q: Send + 'static, A: Send + 'static> Batcher<Q, A> {
    pub(super) fn new(runtime: SessionRuntime) -> Self {
        Self { runtime, waiting: Arc::default() }
    }

    /// The first caller starts `work`, which answers the collected requests in order. `None`: it has panicked.
    pub(super) async fn ask<F>(
        &self,
        question: Q,
        work: impl Fn(Vec<Q>) -> F + Send + 'static,
    ) -> Option<A>
    where
        F: Future<Output = Vec<A>> + Send + 'static,
    {
        let (reply, answer) = oneshot::channel();
        if add(&self.waiting, (question, reply)) {
            let waiting = Arc::clone(&self.waiting);
            self.runtime.spawn(async move {
                let mut all = std::mem::take(&mut *waiting.lock());
                loop {
                    // A cancelled request must not run after its caller's next request.
                    all.retain(|(_, reply)| !reply.is_closed());
                    if all.is_empty() {
                        return;
                    }
                    let later = all.split_off(all.len().min(BATCH_MAX));
                    let (questions, reply): (Vec<_>, Vec<_>) = all.into_iter().unzip();
                    for (reply, answer) in reply.into_iter().zip(work(questions).await) {
                        // The caller may have gone.
                        drop(reply.send(answer));
                    }
                    all = later;
                }
            });
        }
        answer.await.ok()
    }
}

/// Adds a request, and returns whether it is the first of its batch.
fn add<T>(waiting: &Mutex<Vec<T>>, one: T) -> bool {
    let mut waiting = waiting.lock();
    waiting.push(one);
    waiting.len() == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_has_its_own_answer_also_when_the_first_has_gone() {
        let together = Arc::new(Batcher::new(SessionRuntime::start().unwrap()));
        let double = |all: Vec<u32>| async move { all.into_iter().map(|one| one * 2).collect() };
        let first = Arc::clone(&together);
        let goes = tokio::spawn(async move { first.ask(0, double).await });
        tokio::task::yield_now().await;
        goes.abort();
        let answers = (1..2_000).map(|one| {
            let together = Arc::clone(&together);
            tokio::spawn(async move { (one, together.ask(one, double).await) })
        });
        for answer in answers.collect::<Vec<_>>() {
            let (one, answer) = answer.await.unwrap();
            assert_eq!(answer, Some(one * 2));
        }
    }
}
