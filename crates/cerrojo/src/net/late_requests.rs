//! Two ways to keep a delayed request from taking effect after its caller has given up and released the lock.
//!
//! * **A deadline** ([`ServerClock`]; PostgreSQL and Redis). The request carries a time on the server's clock, after which
//!   the server refuses it. If that clock jumps, timely requests are refused, or late ones pass.
//! * **A version** ([`Versions`]; etcd and ZooKeeper). Every request compares the version of a key. A request is *lost* if
//!   its outcome is unknown. The key is then rewritten, before the next request or by it, so the lost request does nothing
//!   if it still arrives.

use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard, watch};

use crate::{clock::Instant, runtime::on_drop::OnDrop};

/// The rates of two clocks may differ by one part in this many.
const DRIFT: u32 = 1_000;

/// A lower bound on the server's clock: at our instant `read_at`, it showed at least `micros`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServerClock {
    pub(crate) read_at: Instant,
    /// Since the epoch.
    pub(crate) micros: i64,
}

impl ServerClock {
    /// The server's time at our instant `until`, or earlier, never later. After a long idle time the estimate lags, so
    /// the server may refuse a timely request. The refusal brings a new reading, and the request is retried.
    pub(crate) fn at(self, until: Instant) -> i64 {
        let ahead = until.since(self.read_at);
        self.micros.saturating_add(micros(ahead - ahead / DRIFT))
    }
}

fn micros(length: Duration) -> i64 {
    i64::try_from(length.as_micros()).unwrap_or(i64::MAX)
}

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

    /// Whether a lost request may still take effect.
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

    /// Waits until the key is known to exist.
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

    /// Tracks a request that names this version. Dropping the guard records the request as lost.
    pub(crate) fn pending(&self, version: V) -> OnDrop<impl FnOnce()> {
        OnDrop::new(move || self.known.send_modify(|known| known.lost = known.lost.max(version)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_may_run_until_its_caller_gives_up() {
        let clock = ServerClock { read_at: Instant::now(), micros: 5_000_000 };
        let until = |after| Instant::now() + Duration::from_secs(after);
        assert_eq!(clock.at(until(2)), 6_998_000);
        crate::clock::sleep(Duration::from_secs(30_000)).await;
        let shown = ServerClock { read_at: Instant::now(), micros: 30_005_000_000 };
        assert!(clock.at(until(2)) < shown.micros, "a request after a night is late at first");
        assert!(shown.at(until(2)) > shown.micros, "and is done by the new reading");
        assert_eq!(ServerClock { micros: i64::MAX, ..clock }.at(until(2)), i64::MAX);
    }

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
        // Losing a request with an older version needs no further rewrite.
        drop(versions.pending(5));
        assert!(!versions.has_lost_request());
    }
}
