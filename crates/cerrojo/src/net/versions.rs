//! Stops lost requests from taking effect late, by the version of a key.
//!
//! Every request compares the version. After a lost request the key is rewritten, before the next request or by it. A
//! request with an older version then does nothing.

use tokio::sync::{Mutex, MutexGuard, watch};

use crate::runtime::on_drop::OnDrop;

/// The versions of one etcd key or ZooKeeper node.
#[derive(Debug, Default)]
pub(crate) struct Versions<V> {
    known: watch::Sender<Known<V>>,
    /// Held while the key is rewritten.
    rewrite: Mutex<()>,
}

/// The default is for a key that does not exist yet.
#[derive(Clone, Copy, Debug, Default)]
struct Known<V> {
    newest: V,
    /// The newest version that a lost request names.
    lost: V,
}

impl<V: Copy + Default + Ord> Versions<V> {
    pub(crate) fn new(newest: V, lost: V) -> Self {
        let known = watch::Sender::new(Known { newest, lost });
        Self { known, rewrite: Mutex::default() }
    }

    pub(crate) fn newest(&self) -> V {
        self.known.borrow().newest
    }

    /// Whether a lost request may yet do something.
    pub(crate) fn has_lost_request(&self) -> bool {
        let Known { newest, lost } = *self.known.borrow();
        lost >= newest
    }

    /// Whether no lost request names this version or a later one.
    pub(crate) fn is_safe(&self, version: V) -> bool {
        version > self.known.borrow().lost
    }

    pub(crate) fn learn(&self, version: V) {
        self.known.send_modify(|known| known.newest = known.newest.max(version));
    }

    /// Ready when the key is there.
    pub(crate) async fn first(&self) {
        drop(self.known.subscribe().wait_for(|known| known.newest != V::default()).await);
    }

    /// The newest version. If a lost request names it, also the right to rewrite the key.
    pub(crate) async fn latest(&self) -> (V, Option<MutexGuard<'_, ()>>) {
        if !self.has_lost_request() {
            return (self.newest(), None);
        }
        let rewrite = self.rewrite.lock().await;
        (self.newest(), self.has_lost_request().then_some(rewrite))
    }

    /// Tracks a request that names this version. The guard records the request as lost when it runs.
    pub(crate) fn pending(&self, version: V) -> OnDrop<impl FnOnce()> {
        OnDrop::new(move || self.known.send_modify(|known| known.lost = known.lost.max(version)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_without_a_certain_answer_spoils_its_version() {
        let versions = Versions::new(5, 0);
        versions.pending(5).run_if(false);
        assert!(versions.is_safe(5) && !versions.has_lost_request());
        versions.pending(5).run_if(true);
        assert!(!versions.is_safe(5) && versions.has_lost_request());
        versions.learn(6);
        assert!(versions.is_safe(6) && !versions.has_lost_request());
        drop(versions.pending(6));
        drop(versions.pending(5));
        assert!(!versions.is_safe(6) && versions.has_lost_request());
    }

    #[tokio::test]
    async fn after_a_lost_request_the_key_is_rewritten_once() {
        let versions = Versions::new(5, 0);
        assert!(versions.latest().await.1.is_none());
        versions.pending(5).run_if(false);
        assert!(!versions.has_lost_request());
        drop(versions.pending(5));
        let (version, rewrite) = versions.latest().await;
        assert!(version == 5 && rewrite.is_some());
        versions.learn(6);
        drop(rewrite);
        assert!(versions.latest().await.1.is_none());
        // Of one that was sent before.
        drop(versions.pending(5));
        assert!(!versions.has_lost_request());
    }
}
