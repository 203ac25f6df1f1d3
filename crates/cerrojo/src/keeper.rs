//! Obtains leases, renews them, declares their loss and gives them back.
//!
//! The only code that renews, and the only code that decides that a lease is lost. States: held, at risk (a
//! renewal has failed, validity still runs), lost, released. An error is unknown and is tried again with
//! backoff; lost is what the store says explicitly, the end of its session, another store at its address, or the end of validity.
//!
//! Whoever acquires or releases asks the store in its own task. All leases that are held on are kept by one task, which looks at each when it is due.

mod attending;
pub(crate) mod errand;
mod held;
mod obtaining;
mod parting;
pub(crate) mod queue;
pub(crate) mod rounds;
mod shutdown;
pub(crate) mod status;
pub mod watched;

use std::{sync::Arc, time::Duration};

use tokio_util::task::TaskTracker;

pub(crate) use self::obtaining::{Acquisition, Start};
use self::shutdown::Rescue;
use crate::{
    Drift, ErrorKind, Options, Result, clock,
    keeper::{rounds::Rounds, watched::Meters},
    runtime::rng,
    spi::{Backend, CALL_LIMIT, Lease},
    values::validity::Validity,
};

pub(crate) type TokenOf<B> = <<B as Backend>::Lease as Lease>::Token;

/// When a provisional lease is renewed to its whole TTL: what is given back sooner never needed it.
const SETTLED_AFTER: Duration = Duration::from_millis(20);

/// When the keeper begins to listen for the end of a lease, where the store may tell it.
const WATCHED_AFTER: Duration = Duration::from_millis(2);

/// What all leases of a locker share.
#[derive(Debug)]
pub(crate) struct Shared<B> {
    pub(crate) backend: B,
    pub(crate) options: Options,
    pub(crate) meters: Meters,
    /// Counts acquisitions and leases, until they have ended.
    pub(crate) open: TaskTracker,
    pub(crate) rounds: Arc<Rounds>,
    rescue: Rescue,
}

impl<B: Backend> Shared<B> {
    pub(crate) fn new(backend: B, options: Options) -> Self {
        let meters = Meters::new(backend.kind(), options.label_lock_name);
        let (open, rounds, rescue) = (TaskTracker::new(), Arc::default(), Rescue::default());
        Self { backend, options, meters, open, rounds, rescue }
    }
}

pub(crate) fn validity<L: Lease>(lease: &L, drift: Drift) -> Validity {
    // Where a suspend puts off the end, it is as if the TTL had been counted from later.
    let suspended = lease.suspended().map(clock::suspended_since).unwrap_or_default();
    Validity::new(lease.counted_from() + suspended, lease.certain_for(), drift)
}

/// A renewal that takes longer is given up, so that there is time for another.
fn attempt_limit<L: Lease>(lease: &L) -> Duration {
    (lease.ttl().get() / 3).max(Duration::from_millis(100)).min(CALL_LIMIT)
}

fn is_known(result: &Result<()>) -> bool {
    match result {
        Ok(()) => true,
        Err(error) => error.kind() == ErrorKind::Lost,
    }
}

/// The longest pause between failed tries, so that a long lease is not left alone for hours.
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// Pauses between failed tries: from a thirtieth of the TTL, doubling to a sixth, with jitter, and never longer than
/// [`BACKOFF_MAX`].
#[derive(Debug, Default)]
struct Backoff {
    failures: u32,
}

impl Backoff {
    fn next(&mut self, ttl: Duration) -> Duration {
        let pause =
            (ttl / 30 * 2_u32.saturating_pow(self.failures.min(8))).min(ttl / 6).min(BACKOFF_MAX);
        self.failures = self.failures.saturating_add(1);
        rng::jitter(pause)
    }
}

#[cfg(test)]
mod tests;
