//! A series: the holds that share one grant of the store, because the tasks of a locker pass its lease to each other.
//!
//! Each hold has its own record, status and token. When it ends, the first of these ways applies. `release.rs` has the side of the
//! hold that ends, and `inbox.rs` that of the next task. Decision 20 has the reasons.
//!
//! | Way | When | Calls to the store |
//! |---|---|---|
//! | pass | the next task waited already when the grant was asked for, the series is young, and a token is left | none |
//! | swap | the next task asks on the same terms | one, which releases and may also ask for that task |
//! | release | otherwise | as for any hold |

use std::time::Duration;

use tokio::{runtime, sync::oneshot};

use crate::{
    clock::Instant,
    spi::{BoxLease, Request},
};

/// How long after its first hold has begun a lease may be passed. Other processes wait that much longer, and a break is noticed that much later.
const LENGTH_MAX: Duration = Duration::from_millis(2);

/// Tells the next task that a swap has its answer, with the lease if that was granted. Dropping it says that the outcome is unknown.
pub(super) type SwapAnswer = oneshot::Sender<Option<BoxLease>>;

/// What the holds of one grant share.
pub(crate) struct Series {
    /// The first hold's request, for its terms.
    request: Request,
    /// The runtime that renews the lease.
    runtime: runtime::Id,
    /// The number in the locker's queue of the last task that may get the lease. `None`: no task waited.
    pub(super) last: Option<u64>,
    /// When the first hold began.
    begun: Option<Instant>,
    /// Leads to the next task, once a swap has made the lease that task's.
    pub(super) swapped: Option<SwapAnswer>,
}

impl Series {
    pub(super) fn new(request: Request, runtime: runtime::Id) -> Box<Self> {
        Box::new(Self { request, runtime, last: None, begun: None, swapped: None })
    }

    /// Notes that a hold begins, and returns the time if the lease was passed to it.
    pub(super) fn next_hold(&mut self) -> Option<Instant> {
        let (now, was_passed) = (Instant::now(), self.begun.is_some());
        self.begun.get_or_insert(now);
        was_passed.then_some(now)
    }

    /// Whether the store would grant the same lease to a task with this request, and the same runtime would renew it.
    pub(super) fn fits(&self, (request, runtime): (&Request, runtime::Id)) -> bool {
        self.runtime == runtime
            && self.request.ttl() == request.ttl()
            && self.request.identity() == request.identity()
            && self.request.bound_to() == request.bound_to()
    }

    /// The last task that may get the lease now.
    pub(super) fn last_at(&self, now: Instant) -> Option<u64> {
        self.last.filter(|_| self.begun.is_some_and(|begun| now.since(begun) < LENGTH_MAX))
    }
}
