//! A held lease, between its guard and the keeper.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError},
    task::{Poll, Waker},
};

use tokio::runtime::{self, Handle};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{Backoff, Shared, TokenOf, attending::attend, parting, shutdown::Duty, validity};
use crate::{
    Guard, LeaseState, LockName, Result,
    clock::Instant,
    keeper::{
        errand::Errand,
        queue::Turn,
        rounds::{Attended, Due, Ticket, Work},
        status::{LostSignal, Published},
    },
    locks::guard::{Ending, Farewell, How, Keeps, lost_error},
    runtime::{events, scheduling::let_others_take_it},
    spi::{Backend, Lease},
};

/// What guard and keeper share of one lease. Whoever acts on the lease takes it out, so that there is one call for it at a time.
pub(super) struct Held<B: Backend> {
    pub(super) shared: Arc<Shared<B>>,
    pub(super) published: Arc<Published>,
    /// The one on which it is kept.
    pub(super) runtime: runtime::Id,
    place: Mutex<Place<B::Lease>>,
}

/// Where the lease is.
enum Place<L> {
    /// Here, until it is due or the guard ends.
    Rests(Kept<L>),
    /// The keeper has it, and hears what comes.
    Out { word: Option<Word>, listener: Option<Waker> },
    /// The keeper has ended with its runtime. The guard gives the lease back.
    Unkept,
    /// The guard has gone, or the lease.
    Left,
}

/// What the keeper hears while it has the lease.
pub(super) enum Word {
    /// It is time to look after it.
    Due(Ticket),
    Farewell(Farewell),
}

/// A lease, and what has to be remembered of it.
pub(super) struct Kept<L> {
    pub(super) lease: L,
    pub(super) granted_at: Instant,
    pub(super) renew_at: Instant,
    pub(super) backoff: Backoff,
    /// Somebody may act on it who relies on the TTL that it had before we took it up.
    pub(super) stood_alone: bool,
    due: Option<Due>,
    /// Held until the lease has been given back: who is next in this process then asks the store.
    _turn: Option<Turn>,
    /// As long as it lives, its locker is not closed.
    _open: TaskTrackerToken,
}

/// A lease that cannot be laid down, since its guard has ended.
pub(super) type Parted<L> = Box<(Kept<L>, Farewell)>;

/// Where a lease comes from.
pub(super) struct Origin {
    pub(super) name: LockName,
    pub(super) turn: Option<Turn>,
    pub(super) open: TaskTrackerToken,
    pub(super) stood_alone: bool,
}

/// Hands out the guard of a lease, which is kept from now on.
pub(super) fn hold<B: Backend>(
    shared: &Arc<Shared<B>>,
    runtime: runtime::Id,
    lease: B::Lease,
    origin: Origin,
) -> Guard<TokenOf<B>> {
    let Origin { name, turn, open, stood_alone } = origin;
    let (validity, grant) = (validity(&lease, shared.options.drift), lease.grant());
    let published = Published::new(name, lease.owner(), lease.ttl(), validity.until);
    let published = Arc::new(published.sleeping_along(lease.suspended().is_some()));
    if stood_alone {
        published.let_stand();
    }
    let held = Arc::new(Held {
        shared: Arc::clone(shared),
        published: Arc::clone(&published),
        runtime,
        place: Mutex::new(Place::Out { word: None, listener: None }),
    });
    tell!(debug, lock = %published.name, token = held.token_of(&lease), "acquired");
    let mut kept = Kept {
        granted_at: lease.counted_from(),
        renew_at: validity.renew_at(shared.options.tick),
        lease,
        backoff: Backoff::default(),
        stood_alone,
        due: None,
        _turn: turn,
        _open: open,
    };
    let first = kept.first_look();
    // Nobody else has it yet.
    drop(held.rest(kept, first));
    Guard::new(grant, LostSignal::new(published), held)
}

impl<L: Lease> Kept<L> {
    /// When the keeper is to look at it first. Most are given back before that.
    fn first_look(&mut self) -> Instant {
        if self.lease.is_provisional() {
            self.renew_at = Instant::now() + super::SETTLED_AFTER;
        } else if self.lease.may_end() {
            return self.renew_at.min(Instant::now() + super::WATCHED_AFTER);
        }
        self.renew_at
    }
}

impl<B: Backend> Held<B> {
    pub(super) fn name(&self) -> &LockName {
        &self.published.name
    }

    fn span(&self) -> Option<tracing::Span> {
        events::span(|| tracing::debug_span!("lease", lock = %self.name()))
    }

    fn place(&self) -> MutexGuard<'_, Place<B::Lease>> {
        self.place.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lays the lease down until `at`. Not if the guard has ended meanwhile: then it is to be given back.
    pub(super) fn rest(
        self: &Arc<Self>,
        mut kept: Kept<B::Lease>,
        at: Instant,
    ) -> Result<(), Parted<B::Lease>> {
        let mut place = self.place();
        match std::mem::replace(&mut *place, Place::Left) {
            Place::Out { word: Some(Word::Farewell(farewell)), .. } => {
                Err(Box::new((kept, farewell)))
            }
            _ => {
                kept.due = self.shared.rounds.add(self.runtime, at, Arc::clone(self) as _);
                *place = Place::Rests(kept);
                Ok(())
            }
        }
    }

    /// Has the keeper told at `at`, who keeps the lease in hand meanwhile.
    pub(super) fn remind(self: &Arc<Self>, kept: &mut Kept<B::Lease>, at: Instant) {
        kept.due = self.shared.rounds.add(self.runtime, at, Arc::clone(self) as _);
    }

    /// Nobody has to look after it any more.
    pub(super) fn forget(&self, kept: &mut Kept<B::Lease>) {
        if let Some(due) = kept.due.take() {
            self.shared.rounds.remove(self.runtime, due);
        }
    }

    /// What comes next: that it is due, or how the guard ends.
    pub(super) async fn word(&self) -> Word {
        self.hear(|_| true).await
    }

    /// How the guard ends.
    pub(super) async fn farewell(&self) -> Farewell {
        match self.hear(|word| matches!(word, Word::Farewell(_))).await {
            Word::Farewell(farewell) => farewell,
            Word::Due(_) => Farewell::DROPPED,
        }
    }

    async fn hear(&self, is_meant: impl Fn(&Word) -> bool + Send) -> Word {
        std::future::poll_fn(|context| {
            let mut place = self.place();
            let Place::Out { word, listener } = &mut *place else { return Poll::Pending };
            match word.take() {
                Some(said) if is_meant(&said) => {
                    if matches!(said, Word::Farewell(_)) {
                        *place = Place::Left;
                    }
                    Poll::Ready(said)
                }
                _ => {
                    *listener = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }

    /// The lease has gone: nothing is left for the guard to end.
    pub(super) fn has_gone(&self) {
        *self.place() = Place::Left;
    }

    /// The keeper ends with its runtime. False: the guard lives, and sees to the lease.
    pub(super) fn is_left_to_keeper(&self) -> bool {
        let mut place = self.place();
        let is_left = match &*place {
            Place::Out { word, .. } => matches!(word, Some(Word::Farewell(_))),
            _ => true,
        };
        if !is_left {
            *place = Place::Unkept;
        }
        is_left
    }

    pub(super) fn is_lost(&self) -> bool {
        self.published.read().state == LeaseState::Lost
    }

    pub(super) fn token_of(&self, lease: &B::Lease) -> Option<u64> {
        <TokenOf<B> as crate::Token>::number(&lease.grant())
    }

    /// Takes the lease out, for the guard's own task.
    fn take(&self) -> Option<Kept<B::Lease>> {
        let mut place = self.place();
        match std::mem::replace(&mut *place, Place::Left) {
            Place::Rests(kept) => Some(kept),
            other => {
                *place = other;
                None
            }
        }
    }

    /// Leaves the end of the hold to the keeper.
    fn leave(self: Arc<Self>, farewell: Farewell) {
        let mut place = self.place();
        match std::mem::replace(&mut *place, Place::Left) {
            Place::Rests(kept) => {
                drop(place);
                let (runtime, due) = (self.runtime, kept.due);
                let shared = Arc::clone(&self.shared);
                let (duty, span) = (Duty::of(&self), self.span());
                let work = Box::pin(parting::see_off(self, kept, farewell, duty));
                let work = events::within(span, work);
                // Where the runtime has ended, the work is dropped, and its duty done by others.
                drop(shared.rounds.hand(runtime, due, work));
            }
            Place::Out { listener, .. } => {
                *place = Place::Out { word: Some(Word::Farewell(farewell)), listener: None };
                drop(place);
                if let Some(listener) = listener {
                    listener.wake();
                    let_others_take_it();
                }
            }
            Place::Unkept => {
                drop(place);
                drop(Duty::of(&self));
            }
            Place::Left => {
                drop(place);
                farewell.answer(Err(lost_error(self.name())));
            }
        }
    }
}

impl<B: Backend> Keeps for Held<B> {
    fn end(self: Arc<Self>, how: How) -> Ending {
        // Elsewhere there may be no timers, or nobody to go on.
        let here = Handle::try_current().ok().filter(|runtime| runtime.id() == self.runtime);
        if let Some(runtime) = here
            && let Some(mut kept) = self.take()
        {
            self.forget(&mut kept);
            let (duty, span) = (Duty::of(&self), self.span());
            let rounds = Arc::clone(&self.shared.rounds);
            let work = events::within(span, parting::part_here(self, kept, how, duty));
            return Ending::Here(Errand::new(runtime, rounds, work));
        }
        let (farewell, answer) = Farewell::answered(how);
        self.leave(farewell);
        Ending::There(answer)
    }

    fn guard_goes(self: Arc<Self>) {
        self.leave(Farewell::DROPPED);
    }
}

impl<B: Backend> Attended for Held<B> {
    fn is_due(self: Arc<Self>, ticket: Ticket) -> Option<Work<()>> {
        let mut place = self.place();
        match std::mem::replace(&mut *place, Place::Left) {
            Place::Rests(kept) => {
                *place = Place::Out { word: None, listener: None };
                drop(place);
                let (duty, span) = (Duty::of(&self), self.span());
                Some(events::within(span, attend(self, kept, ticket, duty)))
            }
            Place::Out { word, listener } => {
                let word = word.or(Some(Word::Due(ticket)));
                *place = Place::Out { word, listener: None };
                drop(place);
                if let Some(listener) = listener {
                    listener.wake();
                }
                None
            }
            other => {
                *place = other;
                None
            }
        }
    }

    /// The guard sees to it from now on. Who waits for the turn in this process need not wait for that.
    fn is_left(self: Arc<Self>) {
        // Where it is just being laid down, on a runtime that is ending, the guard finds out by itself.
        let mut place = match self.place.try_lock() {
            Err(TryLockError::WouldBlock) => return,
            Err(TryLockError::Poisoned(place)) => place.into_inner(),
            Ok(place) => place,
        };
        let before = std::mem::replace(&mut *place, Place::Unkept);
        if !matches!(before, Place::Rests(_)) {
            *place = before;
            return;
        }
        drop(place);
        drop(before);
    }
}
