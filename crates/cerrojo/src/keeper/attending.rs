//! What the keeper does with a lease that is due: it renews it, listens for its end, and declares its loss.

use std::{sync::Arc, time::Duration};

use super::{
    attempt_limit,
    held::{Held, Kept, Word},
    parting::{abandon, see_off},
    shutdown::Duty,
    validity,
};
use crate::{
    Error, ErrorKind, LeaseState, LockName, Result,
    clock::{self, Instant},
    keeper::rounds::{Ticket, Work},
    locks::guard::{Farewell, lost_error},
    spi::{Backend, Lease},
};

/// What a renewal comes to.
#[derive(Debug)]
enum Event {
    Renewed,
    /// Whether the lease is still ours is unknown.
    Failed(Error),
    Lost(Cause),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Refused,
    /// What is at the store's address now did not grant this lease, and knows nothing of it.
    AnotherStore,
    SessionEnded,
    ValidityEnded,
}

impl Cause {
    fn as_str(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::AnotherStore => "another_store",
            Self::SessionEnded => "session_ended",
            Self::ValidityEnded => "validity_ended",
        }
    }
}

/// How keeping ended.
enum End {
    Asked(Farewell),
    Lost(Cause),
}

/// Renews if it is time, and lays the lease down again. One whose end the store may tell is kept in hand, to listen.
pub(super) fn attend<B: Backend>(
    held: Arc<Held<B>>,
    mut kept: Kept<B::Lease>,
    ticket: Ticket,
    mut duty: Duty<B>,
) -> Work<()> {
    let mut ticket = Some(ticket);
    // An async function would have room for the lease twice.
    Box::pin(async move {
        let end = loop {
            if Instant::now() >= held.next_look(&kept) {
                // Boxed: it is rare, and a lease that only waits does not carry its memory.
                if let Some(end) = Box::pin(held.renew(&mut kept)).await {
                    break end;
                }
            }
            drop(ticket.take());
            let next = held.next_look(&kept);
            if !kept.lease.may_end() {
                match held.rest(kept, next) {
                    Ok(()) => return duty.is_done(),
                    Err(back) => {
                        let (lease, farewell) = *back;
                        kept = lease;
                        break End::Asked(farewell);
                    }
                }
            }
            held.remind(&mut kept, next);
            let word = tokio::select! {
                biased;
                word = held.word() => Some(word),
                () = kept.lease.ended() => None,
            };
            match word {
                Some(Word::Due(next)) => ticket = Some(next),
                Some(Word::Farewell(farewell)) => break End::Asked(farewell),
                None => break held.lost(&kept.lease, Cause::SessionEnded),
            }
        };
        held.forget(&mut kept);
        match end {
            End::Asked(farewell) => Box::pin(see_off(held, kept, farewell, duty)).await,
            End::Lost(cause) => {
                duty.is_done();
                Box::pin(clear_up(held, kept, cause)).await;
            }
        }
    })
}

/// Gives back after a loss. Not before the validity ends or the guard goes: the work may still be stopping, and a broken lock is not yet free.
async fn clear_up<B: Backend>(held: Arc<Held<B>>, mut kept: Kept<B::Lease>, cause: Cause) {
    held.count_hold(&kept);
    let until = validity(&kept.lease, held.shared.options.drift).until;
    match clock::until(until, held.farewell()).await {
        Ok(farewell) => {
            abandon(&held, &mut kept, cause).await;
            farewell.answer(Err(lost_error(held.name())));
        }
        Err(clock::Elapsed) => {
            held.has_gone();
            abandon(&held, &mut kept, cause).await;
        }
    }
}

impl<B: Backend> Held<B> {
    /// When something has to be done, unless the guard ends before.
    fn next_look(&self, kept: &Kept<B::Lease>) -> Instant {
        kept.renew_at.min(self.published.read().valid_until)
    }

    /// One try. None: the lease is held on.
    async fn renew(&self, kept: &mut Kept<B::Lease>) -> Option<End> {
        let event = tokio::select! {
            biased;
            farewell = self.farewell() => return Some(End::Asked(farewell)),
            // Races the renewal: a store that hangs cannot delay the end of validity.
            () = self.published.validity_ends() => Event::Lost(Cause::ValidityEnded),
            event = renew(&mut kept.lease) => event,
        };
        match event {
            Event::Renewed if self.publish_renewal(&kept.lease) => {
                kept.backoff = super::Backoff::default();
                let options = &self.shared.options;
                kept.renew_at = validity(&kept.lease, options.drift).renew_at(options.tick);
            }
            Event::Renewed => return Some(self.lost(&kept.lease, Cause::ValidityEnded)),
            Event::Failed(error) => {
                self.at_risk(&kept.lease, &error);
                kept.renew_at = Instant::now() + self.pause(kept);
            }
            Event::Lost(cause) => return Some(self.lost(&kept.lease, cause)),
        }
        None
    }

    /// Before the next try. Towards the end of the validity tries come closer again: a store that is back by then is to be found.
    fn pause(&self, kept: &mut Kept<B::Lease>) -> Duration {
        let until = validity(&kept.lease, self.shared.options.drift).until;
        let ttl = kept.lease.ttl().get();
        kept.backoff.next(ttl).min((until.remaining() / 3).max(ttl / 30))
    }

    /// False when the old validity is over by now: somebody may have read lost already, and lost is final.
    fn publish_renewal(&self, lease: &B::Lease) -> bool {
        let (until, ttl) = (validity(lease, self.shared.options.drift).until, lease.ttl());
        self.published.change(|status| {
            status.state = LeaseState::Held;
            status.valid_until = until;
            status.ttl = ttl;
            status.renewals += 1;
        })
    }

    fn at_risk(&self, lease: &B::Lease, error: &Error) {
        self.tell_risk(lease, error);
        self.shared.meters.renewal_failed(self.name());
        let mut before = LeaseState::AtRisk;
        self.published.change(|status| {
            before = std::mem::replace(&mut status.state, LeaseState::AtRisk);
        });
        if before == LeaseState::Held {
            self.shared.meters.at_risk(self.name());
        }
    }

    /// One renewal that fails is no news, or a restart of the store would be a mail from each of cron's jobs. It is once most of the validity has gone.
    fn tell_risk(&self, lease: &B::Lease, error: &Error) {
        let (lock, token) = (self.name(), self.token_of(lease));
        let until = validity(lease, self.shared.options.drift).until;
        if until.remaining() > lease.certain_for() / 3 {
            tell!(info, %lock, token, %error, "a renewal failed; trying again");
        } else {
            tell!(warn, %lock, token, %error, "renewals fail; trying again until the validity ends");
        }
    }

    pub(super) fn declare_lost(&self, lease: &B::Lease, cause: Cause) {
        // Lost already if the validity is over.
        let _ = self.published.change(|status| status.state = LeaseState::Lost);
        let token = self.token_of(lease);
        tell!(warn, lock = %self.name(), token, cause = cause.as_str(), "lost");
        self.shared.meters.lost(self.name(), cause.as_str());
    }

    fn lost(&self, lease: &B::Lease, cause: Cause) -> End {
        self.declare_lost(lease, cause);
        End::Lost(cause)
    }

    pub(super) fn count_hold(&self, kept: &Kept<B::Lease>) {
        self.shared.meters.hold(self.name(), Instant::now().since(kept.granted_at));
    }
}

/// For a lease that is not kept on.
pub(super) async fn renew_once<L: Lease>(lease: &mut L, name: &LockName) -> Result<()> {
    match renew(lease).await {
        Event::Failed(error) => Err(error),
        Event::Lost(_) => Err(lost_error(name)),
        Event::Renewed => Ok(()),
    }
}

async fn renew<L: Lease>(lease: &mut L) -> Event {
    match clock::within(attempt_limit(lease), lease.renew()).await {
        Ok(Ok(())) => Event::Renewed,
        Ok(Err(error)) if error.kind() == ErrorKind::Lost => Event::Lost(Cause::Refused),
        Ok(Err(error)) if error.kind() == ErrorKind::Corrupt => Event::Lost(Cause::AnotherStore),
        Ok(Err(error)) => Event::Failed(error),
        Err(elapsed) => Event::Failed(
            Error::new(ErrorKind::Indeterminate, "a renewal had no answer in time")
                .with_source(elapsed),
        ),
    }
}
