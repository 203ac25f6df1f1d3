//! The names of the metrics, which go to the `metrics` facade.
//!
//! Labels have low cardinality. The lock name is a label only if [`Options::label_lock_name`] says so.
//!
//! [`Options::label_lock_name`]: crate::Options::label_lock_name

mod facade;

use std::time::Duration;

use self::facade::{Gauge, Key};
use crate::{LockName, Result, clock::Instant};

/// Counter: acquisitions by `outcome` (`granted`, `failed`, `cancelled`) and `reason` (`none`, or the error's kind).
pub const ACQUISITIONS: &str = "cerrojo_acquisitions_total";
/// Histogram: seconds from the call of acquire to its answer.
pub const WAIT: &str = "cerrojo_wait_seconds";
/// Histogram: seconds from the grant to the release or loss.
pub const HOLD: &str = "cerrojo_hold_seconds";
/// Gauge: pending acquisitions.
pub const WAITERS: &str = "cerrojo_waiters";
/// Counter: renewals that failed without saying that the lease is gone.
pub const RENEWALS_FAILED: &str = "cerrojo_renewals_failed_total";
/// Counter: leases that came to be at risk, by a failed renewal after a good one.
pub const AT_RISK: &str = "cerrojo_at_risk_total";
/// Counter: leases lost, by `reason` (`refused`, `another_store`, `session_ended`, `validity_ended`).
pub const LOST: &str = "cerrojo_lost_total";

/// The metrics of one locker. The keys that each acquisition needs are made once.
#[derive(Debug)]
pub(crate) struct Meters {
    backend: &'static str,
    /// Whether the lock name is a label.
    names_locks: bool,
    pending: Key,
    granted: Key,
    waited: Key,
    held: Key,
}

impl Meters {
    pub(crate) fn new(backend: &'static str, names_locks: bool) -> Self {
        let granted = ("outcome", "granted");
        Self {
            backend,
            names_locks,
            pending: key(WAITERS, backend, &[]),
            granted: key(ACQUISITIONS, backend, &[granted, ("reason", "none")]),
            waited: key(WAIT, backend, &[granted]),
            held: key(HOLD, backend, &[]),
        }
    }

    /// Calls `work` with the key for this lock.
    fn with<T>(&self, key: &Key, lock: &LockName, work: impl FnOnce(&Key) -> T) -> T {
        match self.names_locks {
            false => work(key),
            true => work(&key.with_label("lock", lock.as_str())),
        }
    }

    fn count(&self, key: &Key, lock: &LockName) {
        self.with(key, lock, Key::count);
    }

    fn record(&self, key: &Key, lock: &LockName, length: Duration) {
        self.with(key, lock, |key| key.record(length));
    }

    /// Counts an acquisition as pending, until it has ended or is dropped.
    pub(crate) fn acquisition<'a>(&'a self, lock: &'a LockName) -> AcquisitionTimer<'a> {
        let pending = self.with(&self.pending, lock, Key::gauge);
        pending.increment();
        let (start, end) = (Instant::now(), ("cancelled", "none"));
        AcquisitionTimer { meters: self, lock, pending, start, end }
    }

    pub(crate) fn hold(&self, lock: &LockName, held: Duration) {
        self.record(&self.held, lock, held);
    }

    pub(crate) fn renewal_failed(&self, lock: &LockName) {
        self.count(&key(RENEWALS_FAILED, self.backend, &[]), lock);
    }

    pub(crate) fn at_risk(&self, lock: &LockName) {
        self.count(&key(AT_RISK, self.backend, &[]), lock);
    }

    pub(crate) fn lost(&self, lock: &LockName, reason: &'static str) {
        self.count(&key(LOST, self.backend, &[("reason", reason)]), lock);
    }
}

fn key(name: &'static str, backend: &'static str, more: &[(&'static str, &'static str)]) -> Key {
    Key::new(name, &[&[("backend", backend)], more].concat())
}

/// One acquisition, from its call to its answer. Dropped without an answer, it was cancelled.
pub(crate) struct AcquisitionTimer<'a> {
    meters: &'a Meters,
    lock: &'a LockName,
    pending: Gauge,
    start: Instant,
    end: (&'static str, &'static str),
}

impl AcquisitionTimer<'_> {
    pub(crate) fn answered<T>(mut self, result: Result<T>) -> Result<T> {
        self.end = match &result {
            Ok(_) => ("granted", "none"),
            Err(error) => ("failed", error.kind().as_str()),
        };
        result
    }
}

impl Drop for AcquisitionTimer<'_> {
    fn drop(&mut self) {
        let Self { meters, lock, end: (outcome, reason), .. } = *self;
        self.pending.decrement();
        let waited = Instant::now().since(self.start);
        if outcome == "granted" {
            meters.count(&meters.granted, lock);
            meters.record(&meters.waited, lock, waited);
            return;
        }
        let outcome = ("outcome", outcome);
        meters.count(&key(ACQUISITIONS, meters.backend, &[outcome, ("reason", reason)]), lock);
        meters.record(&key(WAIT, meters.backend, &[outcome]), lock, waited);
    }
}
