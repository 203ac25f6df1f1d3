//! The renewals of one lease go to the store one at a time. A client sends many copies of a renewal that is late, and closes them
//! after the first answer. So most never reach a slow store.
//!
//! Each that does gets a call of its own: a renewal changes the lease's version, on which its client may rely.

use std::{collections::HashMap, sync::Arc};

use cerrojo::{LockName, OwnerId};
use tokio::sync::OwnedMutexGuard;

use crate::mutex::Mutex;

type Key = (LockName, OwnerId);

/// Has an entry while a renewal of that lease waits or runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Renewals(Arc<Mutex<HashMap<Key, Queue>>>);

#[derive(Debug, Default)]
struct Queue {
    length: usize,
    head: Arc<tokio::sync::Mutex<()>>,
}

/// A place in the queue of a lease.
#[derive(Debug)]
pub(crate) struct Place {
    renewals: Renewals,
    key: Key,
    head: Option<OwnedMutexGuard<()>>,
}

impl Renewals {
    /// Waits until all earlier places of this lease are dropped. May be dropped at any time.
    pub(crate) async fn first(&self, name: &LockName, owner: OwnerId) -> Place {
        let key = (name.clone(), owner);
        let head = {
            let mut all = self.0.lock();
            let queue = all.entry(key.clone()).or_default();
            queue.length += 1;
            Arc::clone(&queue.head)
        };
        let mut place = Place { renewals: self.clone(), key, head: None };
        place.head = Some(head.lock_owned().await);
        place
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut all = self.renewals.0.lock();
        let Some(queue) = all.get_mut(&self.key) else { return };
        queue.length -= 1;
        if queue.length == 0 {
            all.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_renewals_of_one_lease_wait_for_each_other_and_leave_nothing() {
        let (renewals, name, owner) =
            (Renewals::default(), "x".parse().unwrap(), OwnerId::random());
        let first = renewals.first(&name, owner).await;
        assert!(renewals.first(&name, owner).now_or_never().is_none());
        assert!(renewals.first(&name, OwnerId::random()).now_or_never().is_some());
        drop(first);
        assert!(renewals.first(&name, owner).now_or_never().is_some());
        assert!(renewals.0.lock().is_empty());
    }
}
