//! A flag that is set once, and can be awaited. Unlike a cancellation token it is read without a lock.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(crate) struct Flag {
    is_set: AtomicBool,
    listeners: Notify,
}

impl Flag {
    pub(crate) fn set(&self) {
        self.is_set.store(true, Ordering::SeqCst);
        self.listeners.notify_waiters();
    }

    pub(crate) fn is_set(&self) -> bool {
        self.is_set.load(Ordering::SeqCst)
    }

    /// Ready once it is set. May be dropped at any time.
    pub(crate) async fn wait(&self) {
        // Registers for the wake-up before it reads the flag, so that a `set` in between is not missed.
        let set = self.listeners.notified();
        if !self.is_set() {
            set.await;
        }
    }
}
