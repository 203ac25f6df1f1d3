//! The end of a hold: the lease is released or detached.

use std::sync::Arc;

use super::{
    calls::{Cause, is_known, lost_error, renew_once, wait_for_retry},
    cleanup::Cleanup,
    record::{EndMode, EndRequest, Kept, LeaseRecord},
    schedule::Work,
};
use crate::{
    Error, ErrorKind, LeaseState, LockName, Result, clock,
    runtime::{backoff::Backoff, scheduling::let_others_take_it},
    spi::{Backend, CALL_LIMIT, Lease},
};

/// The work that remains after the guard has its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FollowUp {
    Nothing,
    /// The outcome of the release is unknown.
    Retry,
    /// The lease could not be detached, and must be released.
    Release,
}

/// Ends the hold in the task that awaits the guard's release.
pub(super) fn end_in_caller<B: Backend>(
    record: Arc<LeaseRecord<B>>,
    mut kept: Kept<B::Lease>,
    mode: EndMode,
    mut cleanup: Cleanup<B>,
) -> Work<Result<()>> {
    // The future of an async function would store the lease twice.
    Box::pin(async move {
        let (result, follow_up) = end_hold(&record, &mut kept, mode, &mut cleanup).await;
        if follow_up == FollowUp::Nothing {
            cleanup.disarm();
        } else {
            drop(tokio::spawn(retry_release(record, kept, follow_up, cleanup)));
            let_others_take_it();
        }
        result
    })
}

/// Ends the hold of a guard that was dropped, or that could not take the lease out of the record.
pub(super) async fn end_in_keeper<B: Backend>(
    record: Arc<LeaseRecord<B>>,
    mut kept: Kept<B::Lease>,
    end_request: EndRequest,
    mut cleanup: Cleanup<B>,
) {
    let (result, follow_up) = end_hold(&record, &mut kept, end_request.mode(), &mut cleanup).await;
    end_request.answer(result);
    if follow_up == FollowUp::Nothing {
        cleanup.disarm();
    } else {
        // Boxed: thousands of guards may go at once.
        Box::pin(retry_release(record, kept, follow_up, cleanup)).await;
    }
}

/// The first attempt, whose result the guard gets.
async fn end_hold<B: Backend>(
    record: &LeaseRecord<B>,
    kept: &mut Kept<B::Lease>,
    mode: EndMode,
    cleanup: &mut Cleanup<B>,
) -> (Result<()>, FollowUp) {
    let (is_lost, now) = record.published.change_at(|status| status.state = LeaseState::Released);
    if is_lost {
        record.declare_lost(&kept.lease, Cause::ValidityEnded);
    }
    record.count_hold(kept, now);
    let is_detached = mode == EndMode::Detach || record.published.is_detached();
    if is_lost {
        // The end of the runtime must not release such a lease.
        cleanup.disarm();
        Box::pin(abandon(record, kept, Cause::ValidityEnded)).await;
        return (Err(lost_error(record.name())), FollowUp::Nothing);
    }
    if is_detached {
        return Box::pin(detach(record, kept, mode)).await;
    }
    let released = release(record, kept).await;
    let follow_up = if is_known(&released) { FollowUp::Nothing } else { FollowUp::Retry };
    tell!(debug, lock = %record.name(), released = released.is_ok(), "release");
    (released, follow_up)
}

/// A detached lease has its whole TTL. If that fails, the lease is released.
///
/// A resumed lease is never released here: another process may work under it.
async fn detach<B: Backend>(
    record: &LeaseRecord<B>,
    kept: &mut Kept<B::Lease>,
    mode: EndMode,
) -> (Result<()>, FollowUp) {
    let detached = renew_and_detach(record, kept).await;
    tell!(debug, lock = %record.name(), ?detached, "detached the lease");
    let must_release = detached.is_err() && mode == EndMode::Detach && !kept.is_resumed;
    (detached, if must_release { FollowUp::Release } else { FollowUp::Nothing })
}

async fn renew_and_detach<B: Backend>(
    record: &LeaseRecord<B>,
    kept: &mut Kept<B::Lease>,
) -> Result<()> {
    if kept.lease.is_provisional() {
        renew_once(&mut kept.lease, record.name()).await?;
    }
    clock::within(CALL_LIMIT, kept.lease.detach()).await.unwrap_or_else(|elapsed| {
        let message = format!("it is unknown whether `{}` was detached", record.name());
        Err(Error::new(ErrorKind::Indeterminate, message).with_source(elapsed))
    })
}

/// Releases a lost lease, once, unless it was renewed since. This process may have been paused while another one renewed for the
/// same owner.
pub(super) async fn abandon<B: Backend>(
    record: &LeaseRecord<B>,
    kept: &mut Kept<B::Lease>,
    cause: Cause,
) {
    if cause != Cause::ValidityEnded || !kept.lease.ends_by_itself() {
        let abandoned = clock::within(CALL_LIMIT, kept.lease.abandon()).await;
        tell!(debug, lock = %record.name(), ?abandoned, "clean-up of a lost lease");
    }
}

/// Retries the release until its outcome is known or the validity has ended.
async fn retry_release<B: Backend>(
    record: Arc<LeaseRecord<B>>,
    mut kept: Kept<B::Lease>,
    follow_up: FollowUp,
    mut cleanup: Cleanup<B>,
) {
    let mut is_settled = match follow_up {
        FollowUp::Nothing => true,
        FollowUp::Retry => false,
        FollowUp::Release => is_known(&release(&record, &mut kept).await),
    };
    let (mut backoff, ttl) = (Backoff::default(), kept.lease.ttl());
    while !is_settled
        && wait_for_retry(&mut backoff, ttl, record.shared.validity(&kept.lease).until).await
    {
        is_settled = is_known(&release(&record, &mut kept).await);
    }
    cleanup.disarm();
}

/// Released, not held, or unknown.
async fn release<B: Backend>(record: &LeaseRecord<B>, kept: &mut Kept<B::Lease>) -> Result<()> {
    match clock::within(CALL_LIMIT, kept.lease.release()).await {
        Ok(Err(error)) if error.kind() != ErrorKind::Lost => {
            Err(unknown_release(record.name()).with_source(error))
        }
        Ok(known) => known,
        Err(elapsed) => Err(unknown_release(record.name()).with_source(elapsed)),
    }
}

fn unknown_release(name: &LockName) -> Error {
    Error::new(
        ErrorKind::Indeterminate,
        format!(
            "it is unknown whether the release of `{name}` took effect; the release is retried until the TTL ends"
        ),
    )
}
