//! The open requests of each owner id. A store takes one at a time, so a retry replaces the request before it.

use std::{collections::HashMap, sync::Arc};

use cerrojo::{LockName, OwnerId};
use tokio_util::sync::CancellationToken;

use crate::mutex::Mutex;

type Key = (LockName, OwnerId);

#[derive(Clone, Debug, Default)]
pub(crate) struct Owners(Arc<Mutex<HashMap<Key, Arc<Signals>>>>);

/// Each is cancelled once.
#[derive(Debug, Default)]
struct Signals {
    /// To the request: stop waiting.
    cancelled: CancellationToken,
    /// To the request: end, and leave the lease to a newer one.
    replaced: CancellationToken,
    /// From the request: it has a grant or a refusal.
    answered: CancellationToken,
    /// From the request: it has ended, also as a hold.
    ended: CancellationToken,
}

/// An open request's right to act for its owner.
#[derive(Debug)]
pub(crate) struct Turn {
    owners: Owners,
    key: Key,
    signals: Arc<Signals>,
}

impl Owners {
    /// Ends the owner's earlier request, and waits for that.
    pub(crate) async fn turn(&self, name: &LockName, owner: OwnerId) -> Turn {
        let (key, signals) = ((name.clone(), owner), Arc::<Signals>::default());
        let earlier = self.0.lock().insert(key.clone(), Arc::clone(&signals));
        let turn = Turn { owners: self.clone(), key, signals };
        if let Some(earlier) = earlier {
            earlier.replaced.cancel();
            earlier.ended.cancelled().await;
        }
        turn
    }

    /// Ends the owner's wait, and waits for its answer. False: it was not waiting here.
    pub(crate) async fn cancel(&self, name: &LockName, owner: OwnerId) -> bool {
        let open = self.0.lock().get(&(name.clone(), owner)).cloned();
        let Some(open) = open.filter(|open| !open.answered.is_cancelled()) else { return false };
        open.cancelled.cancel();
        open.answered.cancelled().await;
        true
    }
}

impl Turn {
    pub(crate) fn owner(&self) -> OwnerId {
        self.key.1
    }

    pub(crate) async fn cancelled(&self) {
        self.signals.cancelled.cancelled().await;
    }

    pub(crate) async fn replaced(&self) {
        self.signals.replaced.cancelled().await;
    }

    pub(crate) fn mark_answered(&self) {
        self.signals.answered.cancel();
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut open = self.owners.0.lock();
        if open.get(&self.key).is_some_and(|signals| Arc::ptr_eq(signals, &self.signals)) {
            open.remove(&self.key);
        }
        drop(open);
        self.mark_answered();
        self.signals.ended.cancel();
    }
}
