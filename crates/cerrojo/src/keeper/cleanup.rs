//! Releases or detaches a lease when the work that should have done so is dropped with its runtime.

use std::sync::Arc;

use tokio::runtime::Handle;

use super::{
    record::LeaseRecord,
    shared::Shared,
    shutdown::{Candidate, Leftover, Step},
};
use crate::spi::Request;

/// Hands a lease to the shutdown thread when it is dropped, unless it was disarmed.
pub(super) struct Cleanup(Option<Subject>);

enum Subject {
    /// A request that the store may have granted or resumed.
    Requested(Arc<Shared>, Leftover, Candidate),
    /// A lease that was granted.
    Granted(Arc<LeaseRecord>),
}

impl Cleanup {
    /// For work that acquires or resumes a lease.
    pub(super) fn of_request(shared: &Arc<Shared>, request: &Request, step: Step) -> Self {
        let (name, owner) = (request.name().clone(), request.owner());
        Self(Some(Subject::Requested(
            Arc::clone(shared),
            Leftover { name, owner, step },
            shared.rescue.candidate(),
        )))
    }

    /// For work on a held lease.
    pub(super) fn of(record: &Arc<LeaseRecord>) -> Self {
        Self(Some(Subject::Granted(Arc::clone(record))))
    }

    /// The work has ended, and nothing is left to do.
    pub(super) fn disarm(&mut self) {
        self.0 = None;
    }
}

/// Work is only dropped before its end when its runtime ends.
impl Drop for Cleanup {
    fn drop(&mut self) {
        match self.0.take() {
            None => {}
            Some(Subject::Requested(shared, leftover, candidate)) => {
                // A runtime that ends drops its tasks within its own context.
                let runtime = Handle::try_current().ok().map(|runtime| runtime.id());
                shared.rescue.finish(&shared.backend, runtime, leftover, Some(candidate));
            }
            // A lease stays if its guard still lives, or if it is lost.
            Some(Subject::Granted(record)) => {
                let is_ours = record.on_keeper_exit();
                // Signals outlive the guard, and must not say "held" while another owner gets the lock.
                if is_ours && let (false, _) = record.publish_release() {
                    let (name, owner) = (record.name().clone(), record.published.owner);
                    let step = match record.published.is_detached() {
                        true => Step::Detach(record.ttl),
                        false => Step::Release,
                    };
                    let leftover = Leftover { name, owner, step };
                    let Shared { rescue, backend, .. } = &*record.shared;
                    rescue.finish(backend, Some(record.runtime), leftover, record.take_candidate());
                }
            }
        }
    }
}
