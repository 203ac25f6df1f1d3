//! A timer for a caller whose runtime may have no timers, or who has no runtime.
#![allow(clippy::disallowed_methods, reason = "it has a thread of its own, and limits no lease")]

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use tokio::sync::oneshot;

/// Sleeps of one length. A thread runs while there are any.
#[derive(Debug)]
pub(crate) struct Timer {
    length: Duration,
    /// In the order of their ends.
    sleeps: Mutex<VecDeque<Sleep>>,
}

type Sleep = (Instant, oneshot::Sender<()>);

impl Timer {
    pub(crate) fn new(length: Duration) -> Arc<Self> {
        Arc::new(Self { length, sleeps: Mutex::default() })
    }

    /// Never ready if no thread can be started. May be dropped at any time.
    pub(crate) async fn sleep(self: Arc<Self>) {
        if self.begin().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    fn begin(self: &Arc<Self>) -> oneshot::Receiver<()> {
        let ((wake, woken), mut sleeps) = (oneshot::channel(), self.sleeps());
        let start_thread = || {
            let timer = Arc::clone(self);
            thread::Builder::new().name("cerrojo-timer".to_owned()).spawn(move || timer.run())
        };
        if !sleeps.is_empty() || start_thread().is_ok() {
            sleeps.push_back((Instant::now() + self.length, wake));
        }
        woken
    }

    fn run(&self) {
        let mut next = self.sleeps().front().map(|(end, _)| *end);
        while let Some(end) = next {
            thread::sleep(end.saturating_duration_since(Instant::now()));
            let mut sleeps = self.sleeps();
            let ended = sleeps.pop_front();
            next = sleeps.front().map(|(end, _)| *end);
            drop(sleeps);
            // The sleeper may have gone.
            let _ = ended.map(|(_, wake)| wake.send(()));
        }
    }

    fn sleeps(&self) -> MutexGuard<'_, VecDeque<Sleep>> {
        self.sleeps.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
