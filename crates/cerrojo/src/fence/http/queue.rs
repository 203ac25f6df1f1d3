//! Lines up one process's requests for a resource, so that they need not poll the state. Safety does not rest on it.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use tokio::sync::{Mutex as Queue, OwnedMutexGuard};

use crate::runtime::mutex::Mutex;

/// Queues one process's requests for each resource, so that only the first polls the state. Safety does not depend on this.
///
/// Empty queues are removed when the map is full.
#[derive(Debug, Default)]
pub(super) struct Queues(Mutex<HashMap<String, Weak<Queue<()>>>>);

/// The front of a queue, until it is dropped.
pub(super) type Front = OwnedMutexGuard<()>;

impl Queues {
    /// Waits behind all who came earlier. Cancel safe.
    pub(super) async fn front(&self, resource: &str) -> Front {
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
