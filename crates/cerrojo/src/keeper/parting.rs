//! The end of a hold: the lease is given back, or left standing.

use std::sync::Arc;

use super::{
    Backoff,
    attending::{Cause, renew_once},
    held::{Held, Kept},
    is_known,
    shutdown::Duty,
    validity,
};
use crate::{
    Error, ErrorKind, LeaseState, LockName, Result,
    clock::{self, Instant},
    keeper::rounds::Work,
    locks::guard::{Farewell, How, lost_error},
    runtime::scheduling::let_others_take_it,
    spi::{Backend, CALL_LIMIT, Lease},
};

/// What is left to do when the guard's side has its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Left {
    Nothing,
    /// It is unknown whether it was given back.
    Unknown,
    /// It is still to be given back.
    All,
}

/// For a guard whose own task sees to it.
pub(super) fn part_here<B: Backend>(
    held: Arc<Held<B>>,
    mut kept: Kept<B::Lease>,
    how: How,
    mut duty: Duty<B>,
) -> Work<Result<()>> {
    // An async function would have room for the lease twice.
    Box::pin(async move {
        let (result, left) = part(&held, &mut kept, how, &mut duty).await;
        if left == Left::Nothing {
            duty.is_done();
        } else {
            drop(tokio::spawn(ask_on(held, kept, left, duty)));
            let_others_take_it();
        }
        result
    })
}

/// For a guard that waits elsewhere, or has gone.
pub(super) async fn see_off<B: Backend>(
    held: Arc<Held<B>>,
    mut kept: Kept<B::Lease>,
    farewell: Farewell,
    mut duty: Duty<B>,
) {
    let (result, left) = part(&held, &mut kept, farewell.how(), &mut duty).await;
    farewell.answer(result);
    if left == Left::Nothing {
        duty.is_done();
    } else {
        // Boxed: thousands of guards may go at once.
        Box::pin(ask_on(held, kept, left, duty)).await;
    }
}

/// The first answer.
async fn part<B: Backend>(
    held: &Held<B>,
    kept: &mut Kept<B::Lease>,
    how: How,
    duty: &mut Duty<B>,
) -> (Result<()>, Left) {
    let is_lost = !held.published.change(|status| status.state = LeaseState::Released);
    if is_lost {
        held.declare_lost(&kept.lease, Cause::ValidityEnded);
    }
    held.count_hold(kept);
    let is_to_stand = how == How::Detach || held.published.stands();
    if is_lost || is_to_stand {
        // The end of the runtime would give back too much.
        duty.is_done();
    }
    if is_lost {
        Box::pin(abandon(held, kept, Cause::ValidityEnded)).await;
        return (Err(lost_error(held.name())), Left::Nothing);
    }
    if is_to_stand {
        return Box::pin(leave_standing(held, kept, how)).await;
    }
    let released = release(held, kept).await;
    let left = if is_known(&released) { Left::Nothing } else { Left::Unknown };
    tell!(debug, lock = %held.name(), released = released.is_ok(), "release");
    (released, left)
}

/// A lease that stands alone has its whole TTL, or is not left standing, unless it stood alone before.
///
/// A take-up that did not reach whoever asked for it changes nothing: somebody may work under this lease.
async fn leave_standing<B: Backend>(
    held: &Held<B>,
    kept: &mut Kept<B::Lease>,
    how: How,
) -> (Result<()>, Left) {
    let detached = stand_alone(held, kept).await;
    tell!(debug, lock = %held.name(), ?detached, "left standing");
    let is_to_go = detached.is_err() && how == How::Detach && !kept.stood_alone;
    (detached, if is_to_go { Left::All } else { Left::Nothing })
}

async fn stand_alone<B: Backend>(held: &Held<B>, kept: &mut Kept<B::Lease>) -> Result<()> {
    if kept.lease.is_provisional() {
        renew_once(&mut kept.lease, held.name()).await?;
    }
    clock::within(CALL_LIMIT, kept.lease.detach()).await.unwrap_or_else(|elapsed| {
        let message = format!("it is unknown whether `{}` was left standing", held.name());
        Err(Error::new(ErrorKind::Indeterminate, message).with_source(elapsed))
    })
}

/// Once, and only what nobody else keeps for the same owner: this process may have stood still while somebody renewed it.
pub(super) async fn abandon<B: Backend>(held: &Held<B>, kept: &mut Kept<B::Lease>, cause: Cause) {
    if cause != Cause::ValidityEnded || !kept.lease.ends_by_itself() {
        let abandoned = clock::within(CALL_LIMIT, kept.lease.abandon()).await;
        tell!(debug, lock = %held.name(), ?abandoned, "after the loss");
    }
}

/// Asks until it is known, or the TTL has ended for certain.
async fn ask_on<B: Backend>(
    held: Arc<Held<B>>,
    mut kept: Kept<B::Lease>,
    left: Left,
    mut duty: Duty<B>,
) {
    let mut is_settled = match left {
        Left::Nothing => true,
        Left::Unknown => false,
        Left::All => is_known(&release(&held, &mut kept).await),
    };
    let (mut backoff, drift) = (Backoff::default(), held.shared.options.drift);
    while !is_settled && !validity(&kept.lease, drift).has_ended(Instant::now()) {
        clock::sleep(backoff.next(kept.lease.ttl().get())).await;
        is_settled = validity(&kept.lease, drift).has_ended(Instant::now())
            || is_known(&release(&held, &mut kept).await);
    }
    duty.is_done();
}

/// Released, not held, or unknown.
async fn release<B: Backend>(held: &Held<B>, kept: &mut Kept<B::Lease>) -> Result<()> {
    match clock::within(CALL_LIMIT, kept.lease.release()).await {
        Ok(Err(error)) if error.kind() != ErrorKind::Lost => {
            Err(unknown_release(held.name()).with_source(error))
        }
        Ok(known) => known,
        Err(elapsed) => Err(unknown_release(held.name()).with_source(elapsed)),
    }
}

fn unknown_release(name: &LockName) -> Error {
    Error::new(
        ErrorKind::Indeterminate,
        format!(
            "it is unknown whether the release of `{name}` took effect; it is asked again until the TTL ends"
        ),
    )
}
