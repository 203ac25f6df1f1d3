//! Lines up one process's requests for a resource, so that they need not poll the state. Safety does not rest on it.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use tokio::sync::{Mutex as Line, OwnedMutexGuard};

use crate::runtime::mutex::Mutex;

/// The lines that somebody stands in. Ended ones are removed when the map is full.
#[derive(Debug, Default)]
pub(super) struct Queues(Mutex<HashMap<String, Weak<Line<()>>>>);

/// The front of a line, until it is dropped.
pub(super) type Front = OwnedMutexGuard<()>;

impl Queues {
    /// Waits behind all who came earlier. Cancel safe.
    pub(super) async fn front(&self, resource: &str) -> Front {
        self.line(resource).lock_owned().await
    }

    fn line(&self, resource: &str) -> Arc<Line<()>> {
        let mut lines = self.0.lock();
        if let Some(line) = lines.get(resource).and_then(Weak::upgrade) {
            return line;
        }
        if lines.len() == lines.capacity() {
            lines.retain(|_, line| line.strong_count() > 0);
        }
        let line = Arc::default();
        lines.insert(resource.to_owned(), Arc::downgrade(&line));
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ended_lines_are_forgotten_and_others_kept() {
        let queues = Queues::default();
        let _front = queues.front("kept").await;
        for number in 0..10_000 {
            drop(queues.front(&number.to_string()).await);
        }
        assert!(queues.0.lock().len() < 100);
        assert!(queues.line("kept").try_lock().is_err());
    }
}
