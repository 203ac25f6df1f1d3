//! The end of a hold: the lease is released or detached, or it goes to the next hold of its [series](super::series).
//!
//! | The call is made by | When | Starts in |
//! |---|---|---|
//! | the caller's task | `release` or `detach` is awaited on the lease's runtime, and the lease is parked | [`end_in_caller`] |
//! | the keeper's task | the guard is dropped, the keeper is using the lease, or the caller is on another runtime | [`end_in_keeper`] |
//! | a task of its own | the caller's attempt is slow or dropped, or its outcome is unknown | `InlineTask`, [`retry`] |
//! | the shutdown thread | the runtime has ended first | [`Cleanup`] |

use std::sync::Arc;

use tokio::runtime::Handle;

use super::{
    calls::{Cause, is_known, lost_error, wait_for_retry},
    queue::PassedLease,
    record::{EndRequest, Kept, LeaseRecord, Others},
    schedule::Work,
    shared::{Releasing, Shared},
    shutdown::{Candidate, Leftover, Step},
};
use crate::{
    Error, ErrorKind, LeaseState, LockName, OwnerId, Result,
    clock::{self, Instant},
    runtime::{backoff::Backoff, process::spawn_confined, scheduling::evict_lifo_slot},
    spi::{CALL_LIMIT, Request, not_held},
};

/// Ends the hold by giving its lease to the next task, without a call. False: the hold has to end in another way.
pub(super) fn pass(record: &LeaseRecord) -> bool {
    let chosen = record.take_to_end_if(|Kept { series, slot, lease, .. }| {
        let (series, slot, now) = (series.as_ref()?, slot.as_ref()?, Instant::now());
        let last = series.last_at(now)?;
        let is_passed = Handle::try_current().is_ok_and(|here| here.id() == record.runtime)
            && record.published.read().state == LeaseState::Held
            && record.shared.validity(lease).is_fresh(now)
            && slot.has_successor(series, last)
            // This guard's signals say "released" before the lease has the next token.
            && record.publish_release().0
            && lease.pass();
        Some((is_passed.then(|| slot.take_successor(series, last))??, now))
    });
    let Some((mut kept, (next, now))) = chosen else { return false };
    record.unschedule(&mut kept);
    record.count_hold(&kept, now);
    next.pass(PassedLease { lease: kept.lease, series: kept.series, open: kept.open });
    true
}

/// Ends the hold in the task that awaits the guard's release.
pub(super) fn end_in_caller(
    record: Arc<LeaseRecord>,
    mut kept: Kept,
    listed: Releasing,
    mut cleanup: Cleanup,
) -> Work<Result<()>> {
    // The future of an async function would store the lease twice.
    Box::pin(async move {
        let result = end_hold(&record, &mut kept, &mut cleanup).await;
        if is_known(&result) {
            cleanup.disarm();
            // The queue slot passes before a request that waits for this release goes on.
            finish(kept);
        } else {
            drop(spawn_confined(retry(record, kept, cleanup)));
            evict_lifo_slot();
        }
        drop(listed);
        result
    })
}

/// Ends the hold of a guard that was dropped, or that could not take the lease out of the record.
pub(super) async fn end_in_keeper(
    record: Arc<LeaseRecord>,
    mut kept: Kept,
    end_request: EndRequest,
    mut cleanup: Cleanup,
) {
    let result = end_hold(&record, &mut kept, &mut cleanup).await;
    if is_known(&result) {
        cleanup.disarm();
        // The queue slot passes before a request that waits for this release goes on.
        finish(kept);
        end_request.answer(result);
    } else {
        end_request.answer(result);
        // Boxed: thousands of guards may go at once.
        Box::pin(retry(record, kept, cleanup)).await;
    }
}

/// The first attempt, whose result the guard gets.
async fn end_hold(record: &LeaseRecord, kept: &mut Kept, cleanup: &mut Cleanup) -> Result<()> {
    let (was_valid, now) = record.publish_release();
    if !was_valid {
        record.declare_lost(&kept.lease, Cause::ValidityEnded);
    }
    record.count_hold(kept, now);
    if !was_valid {
        // The end of the runtime must not release such a lease.
        cleanup.disarm();
        Box::pin(abandon(record, kept, Cause::ValidityEnded)).await;
        return Err(lost_error(record.name()));
    }
    attempt(record, kept).await
}

/// Makes one call to release or detach. A lease that is to be detached is never released: another process may work under it.
async fn attempt(record: &LeaseRecord, kept: &mut Kept) -> Result<()> {
    let name = record.name();
    let (step, answer) = if record.published.is_detached() || kept.others == Others::Seen {
        let answer = clock::within(CALL_LIMIT, Box::pin(kept.lease.detach())).await;
        tell!(debug, lock = name.as_str(), ?answer, "detach");
        ("detach", answer)
    } else if kept.others == Others::Absent {
        let answer = clock::within(CALL_LIMIT, Box::pin(kept.lease.abandon())).await;
        tell!(debug, lock = name.as_str(), ?answer, "release");
        ("release", answer)
    } else {
        let answer = match (record.published.is_given_out(), &kept.series) {
            (true, _) => clock::within(CALL_LIMIT, kept.lease.release()).await,
            (false, None) => clock::within(CALL_LIMIT, kept.lease.release_private()).await,
            (false, Some(_)) => Box::pin(swap(&record.shared, kept)).await,
        };
        tell!(debug, lock = name.as_str(), released = matches!(answer, Ok(Ok(()))), "release");
        ("release", answer)
    };
    match answer {
        // As for a renewal: another store answers, and may have granted the name again.
        Ok(Err(error)) if error.kind() == ErrorKind::Corrupt => {
            Err(lost_error(name).with_source(error))
        }
        Ok(Err(error)) if error.kind() != ErrorKind::Lost => {
            Err(unknown(step, name).with_source(error))
        }
        Ok(Ok(())) if kept.others == Others::Seen => Err(not_held(name)),
        Ok(known) => known,
        Err(elapsed) => Err(unknown(step, name).with_source(elapsed)),
    }
}

/// Releases the lease of a series. If a successor waits, the same call asks for it.
async fn swap(
    shared: &Arc<Shared>,
    Kept { series, slot, lease, .. }: &mut Kept,
) -> Result<Result<()>, clock::Elapsed> {
    let next = series.as_mut().zip(slot.as_ref()).and_then(|(series, slot)| {
        Some((slot.take_successor(series, u64::MAX)?.begin_swap(), series))
    });
    let Some(((request, successor), series)) = next else {
        return clock::within(CALL_LIMIT, lease.release_private()).await;
    };
    // If the runtime ends, the successor may clean up before the store has made the swap. So that is done again after the swap.
    let mut cleanup = Cleanup::of_request(shared, &request, Step::GiveBack);
    let swapped = clock::within(CALL_LIMIT, lease.swap(&request)).await;
    if !successor.is_closed() {
        cleanup.disarm();
    }
    match swapped {
        Ok(Ok(true)) => series.swapped = Some(successor),
        Ok(Ok(false)) => drop(successor.send(None)),
        _ => drop(successor),
    }
    swapped.map(|answer| answer.map(drop))
}

/// Drops a lease that has ended, and passes its queue slot on. After a swap, the lease value may be the successor's.
fn finish(kept: Kept) {
    let Some(series) = kept.series else { return };
    if let Some(successor) = series.swapped {
        // Only an acquisition whose runtime has ended takes nothing, and its clean-up releases the lease.
        drop(successor.send(Some(kept.lease)));
    }
    evict_lifo_slot();
}

/// Whether the lease may be broken, and another process may rely on it. That process may have renewed it for longer, and the
/// keeper's own renewals have seen that end since. So an unchanged lease proves nothing.
fn may_be_relied_on(record: &LeaseRecord, cause: Cause) -> bool {
    cause == Cause::Refused && record.published.is_given_out()
}

/// The user releases a lost lease within its validity. After a refused renewal, that ends it for all who know the owner id, as
/// any release does. After the end of its session, a lock that another process has renewed stays.
pub(super) async fn release_lost(record: &LeaseRecord, kept: &mut Kept, cause: Cause) {
    if may_be_relied_on(record, cause) {
        drop(attempt(record, kept).await);
    } else {
        abandon(record, kept, cause).await;
    }
}

/// Releases a lost lease, once, unless it ends by itself or another process may rely on it. This process may also have been paused
/// while another one renewed for the same owner, so the store checks that the lease is unchanged.
pub(super) async fn abandon(record: &LeaseRecord, kept: &mut Kept, cause: Cause) {
    let is_left_alone = match cause {
        // The store that granted the lease has not ended it.
        Cause::ValidityEnded | Cause::AnotherStore => {
            kept.lease.ends_by_itself() || kept.lease.is_promised()
        }
        Cause::Refused | Cause::SessionEnded => may_be_relied_on(record, cause),
    };
    if !is_left_alone {
        let abandoned = clock::within(CALL_LIMIT, kept.lease.abandon()).await;
        tell!(debug, lock = record.name().as_str(), ?abandoned, "clean-up of a lost lease");
    }
}

/// Retries the release or detach, until its outcome is known or the validity has ended. [`wait_for_retry`] has the pauses.
async fn retry(record: Arc<LeaseRecord>, mut kept: Kept, mut cleanup: Cleanup) {
    let (mut backoff, ttl) = (Backoff::default(), kept.lease.ttl());
    while wait_for_retry(&mut backoff, ttl, record.shared.validity(&kept.lease).until).await
        && !is_known(&attempt(&record, &mut kept).await)
    {}
    cleanup.disarm();
    finish(kept);
}

fn unknown(step: &str, name: &LockName) -> Error {
    Error::new(
        ErrorKind::Indeterminate,
        format!(
            "it is unknown whether the {step} of `{name}` took effect; the {step} is retried until the TTL ends"
        ),
    )
}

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

    /// The request was granted to this owner. After several attempts, that may not be the request's own.
    pub(super) fn granted_to(&mut self, owner: OwnerId) {
        if let Some(Subject::Requested(_, leftover, _)) = &mut self.0 {
            leftover.owner = owner;
        }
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
                if is_ours && record.publish_release().0 {
                    let (name, owner) = (record.name().clone(), record.published.owner);
                    // A release by the owner id cannot tell whether another process has renewed.
                    let stays = record.published.is_detached() || record.others != Others::Ignored;
                    let step = match stays {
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
