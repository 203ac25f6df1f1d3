//! Stops lost requests from taking effect late, by the version of a key.
//!
//! Every request compares the version. After a lost request the key is rewritten, before the next request or by it. A
//! request with an older version then does nothing.

use tokio::sync::{Mutex, MutexGuard, watch};

use super::error::EtcdError;

/// The versions of one key, by their revisions.
#[derive(Debug, Default)]
pub(super) struct Versions {
    known: watch::Sender<Known>,
    /// Held while the key is rewritten.
    anew: Mutex<()>,
}

/// 0: the key is not there yet.
#[derive(Clone, Copy, Debug, Default)]
struct Known {
    newest: i64,
    /// The newest version that a lost request names.
    lost: i64,
}

impl Known {
    fn is_doubtful(self) -> bool {
        self.lost >= self.newest
    }
}

impl Versions {
    pub(super) fn of(newest: i64) -> Self {
        let known = watch::Sender::new(Known { newest, lost: 0 });
        Self { known, anew: Mutex::default() }
    }

    pub(super) fn newest(&self) -> i64 {
        self.known.borrow().newest
    }

    /// Whether a lost request may yet do something.
    pub(super) fn is_doubtful(&self) -> bool {
        self.known.borrow().is_doubtful()
    }

    pub(super) fn learn(&self, version: i64) {
        self.known.send_modify(|known| known.newest = known.newest.max(version));
    }

    /// Ready when the key is there.
    pub(super) async fn first(&self) {
        drop(self.known.subscribe().wait_for(|known| known.newest != 0).await);
    }

    /// The newest version. If a lost request names it, also the right to rewrite the key.
    pub(super) async fn latest(&self) -> (i64, Option<MutexGuard<'_, ()>>) {
        if !self.is_doubtful() {
            return (self.newest(), None);
        }
        let anew = self.anew.lock().await;
        (self.newest(), self.is_doubtful().then_some(anew))
    }

    /// Tracks a request that names this version.
    pub(super) fn pending(&self, version: i64) -> Pending<'_> {
        Pending { versions: self, version, is_known: false }
    }
}

/// A request that counts as lost unless it is answered.
pub(super) struct Pending<'a> {
    versions: &'a Versions,
    version: i64,
    is_known: bool,
}

impl Pending<'_> {
    pub(super) fn answered<T>(mut self, answer: &Result<T, EtcdError>) {
        self.is_known = !answer.as_ref().is_err_and(EtcdError::may_come_late);
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if !self.is_known {
            self.versions.known.send_modify(|known| known.lost = known.lost.max(self.version));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn after_a_lost_request_the_key_is_written_anew_once() {
        let versions = Versions::of(5);
        assert!(versions.latest().await.1.is_none());
        versions.pending(5).answered(&Ok(()));
        assert!(!versions.is_doubtful());
        versions.pending(5).answered::<()>(&Err(EtcdError::Leaders));
        drop(versions.pending(5));
        let (version, anew) = versions.latest().await;
        assert!(version == 5 && anew.is_some());
        versions.learn(6);
        drop(anew);
        assert!(versions.latest().await.1.is_none());
        // Of one that was sent before.
        drop(versions.pending(5));
        assert!(!versions.is_doubtful());
    }
}
