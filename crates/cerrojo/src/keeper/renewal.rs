//! The keeper's work on a lease that is due: renew it, listen for its end, and declare its loss.

use std::{sync::Arc, time::Duration};

use super::{
    calls::{Cause, Renewal, attempt_limit, lost_error, pauses, renew},
    record::{EndRequest, Kept, LeaseRecord, Message, Others},
    release::{Cleanup, abandon, end_in_keeper, release_lost},
    schedule::{Ticket, Work},
};
use crate::{
    clock::{self, Instant},
    runtime::backoff::Backoff,
    spi::BoxLease,
};

/// How keeping ended.
enum End {
    Asked(EndRequest),
    Lost(Cause),
}

/// Renews the lease if it is time, and parks it again. If the store reports the end of a lease, this future keeps the lease and
/// listens.
pub(super) fn keep(
    record: Arc<LeaseRecord>,
    mut kept: Kept,
    ticket: Ticket,
    mut cleanup: Cleanup,
) -> Work<()> {
    let mut ticket = Some(ticket);
    // The future of an async function would store the lease twice.
    Box::pin(async move {
        let end = loop {
            if Instant::now() >= record.next_due(&kept) {
                // Boxed, so that a lease that only waits does not carry the memory of a renewal.
                if let Some(end) = Box::pin(record.renew(&mut kept)).await {
                    break end;
                }
            }
            drop(ticket.take());
            let next = record.next_due(&kept);
            if !kept.lease.may_end() {
                match record.park(kept, next) {
                    Ok(()) => return cleanup.disarm(),
                    Err(back) => {
                        let (lease, end_request) = *back;
                        kept = lease;
                        break End::Asked(end_request);
                    }
                }
            }
            record.wake_at(&mut kept, next);
            let message = tokio::select! {
                biased;
                message = record.message() => Some(message),
                () = kept.lease.ended() => None,
            };
            match message {
                Some(Message::Due(next)) => ticket = Some(next),
                Some(Message::EndRequest(end_request)) => break End::Asked(end_request),
                None => break record.lost(&kept.lease, Cause::SessionEnded),
            }
        };
        record.unschedule(&mut kept);
        match end {
            End::Asked(end_request) => {
                Box::pin(end_in_keeper(record, kept, end_request, cleanup)).await;
            }
            End::Lost(cause) => {
                cleanup.disarm();
                Box::pin(clean_up_after_loss(record, kept, cause)).await;
            }
        }
    })
}

/// Releases a lost lease, but not before the validity or the guard ends. The user's work may still be stopping, and a broken lock
/// is not yet free.
async fn clean_up_after_loss(record: Arc<LeaseRecord>, mut kept: Kept, cause: Cause) {
    record.count_hold(&kept, Instant::now());
    let until = record.shared.validity(&kept.lease).until;
    match clock::until(until, record.end_request()).await {
        Ok(end_request) => {
            if end_request.is_explicit() && !record.published.is_detached() {
                release_lost(&record, &mut kept, cause).await;
            } else {
                abandon(&record, &mut kept, cause).await;
            }
            end_request.answer(Err(lost_error(record.name())));
        }
        Err(clock::Elapsed) => {
            record.mark_ended();
            abandon(&record, &mut kept, cause).await;
        }
    }
}

async fn look_and_renew(kept: &mut Kept) -> Renewal {
    if kept.others == Others::Absent {
        let limit = attempt_limit(kept.lease.ttl()) / 2;
        let look = clock::within(limit, Box::pin(kept.lease.is_unchanged())).await;
        if !matches!(look, Ok(Ok(true))) {
            kept.others = Others::Seen;
        }
    }
    renew(&mut kept.lease).await
}

impl LeaseRecord {
    /// The next renewal, or the end of the validity.
    fn next_due(&self, kept: &Kept) -> Instant {
        kept.renew_at.min(self.published.read().valid_until)
    }

    /// Renews once, and sets the time of the next renewal or retry. `None`: the hold goes on.
    async fn renew(&self, kept: &mut Kept) -> Option<End> {
        let renewal = tokio::select! {
            biased;
            // A release that names the lease's state needs the answer of the renewal.
            end_request = self.end_request(), if kept.others != Others::Absent => {
                return Some(End::Asked(end_request));
            }
            // Races the renewal: a store that hangs cannot delay the end of validity.
            () = self.published.validity_ends() => Renewal::Lost(Cause::ValidityEnded),
            renewal = look_and_renew(kept) => renewal,
        };
        match renewal {
            Renewal::Renewed if self.publish_renewal(&kept.lease) => {
                kept.backoff = Backoff::default();
                kept.renew_at =
                    self.shared.validity(&kept.lease).renew_at(self.shared.settings.tick);
            }
            Renewal::Renewed => return Some(self.lost(&kept.lease, Cause::ValidityEnded)),
            Renewal::Failed(error) => {
                self.publish_risk(&kept.lease, &error);
                kept.renew_at = Instant::now() + self.pause(kept);
            }
            Renewal::Lost(cause) => return Some(self.lost(&kept.lease, cause)),
        }
        None
    }

    /// The pause before a retry. Pauses shrink towards the end of the validity, to find a store that is back by then.
    fn pause(&self, kept: &mut Kept) -> Duration {
        let until = self.shared.validity(&kept.lease).until;
        let ttl = kept.lease.ttl();
        kept.backoff.next(pauses(ttl)).min((until.remaining() / 3).max(pauses(ttl).first))
    }

    fn lost(&self, lease: &BoxLease, cause: Cause) -> End {
        self.declare_lost(lease, cause);
        End::Lost(cause)
    }
}
