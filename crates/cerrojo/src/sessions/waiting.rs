//! Waiting in the queue. A waiter uses a short session, whatever the lock's TTL. So a waiter that dies delays the
//! others for a few seconds at most.
//!
//! A waiter that may enter moves its entry to a session with the lock's own TTL, and then holds the lock. Where the store can
//! check in that move that the entry is first, the move takes the place of the read after a notification.

use std::{
    convert::Infallible,
    future::Future,
    mem,
    pin::Pin,
    sync::{Arc, Weak},
    time::Duration,
};

use super::{
    Dismissal, Position, Session, SessionStore,
    cleanup::{OwnerKey, Target},
    client::{Client, SlotOf, TRIES_MAX, all_of},
    lease::SessionLease,
    live::LiveSession,
    pool::Sharing,
    store::EntryOf,
};
use crate::{Error, ErrorKind, Result, Ttl, clock, runtime::rng, spi::Request};

/// How often a waiter checks its position, in case a notification was lost.
const RECHECK: Duration = Duration::from_secs(20);
/// The TTL of a waiter's session, if the store grants it. A short pause of a process or store costs no position.
pub(crate) const WAITER_TTL: Duration = Duration::from_secs(6);
/// After this time a waiter also watches its own entry, which an operator may mark to remove it.
const DISMISSAL_AFTER: Duration = Duration::from_secs(1);
/// After this time a waiter prepares the session for its grant. A shorter wait finds that of its try.
const PREPARE_AFTER: Duration = Duration::from_millis(200);
/// The pause before a failed check of a waiter's position is retried. Retries end with the deadline or the session.
const PAUSE: Duration = Duration::from_millis(300);

/// The result of one attempt.
pub(super) enum Outcome<S: SessionStore> {
    Granted(SessionLease<S>),
    Refused,
    /// The name has this number of permits, and the request names another.
    OtherTotal(u32),
    /// An operator has removed the waiter.
    Removed,
    /// The entry has disappeared, alone or with its session. The request starts again.
    Gone,
}

/// The result of one step of waiting.
enum Step<S: SessionStore> {
    First(EntryOf<S>),
    /// The entry may be first. It has not been read.
    Perhaps(EntryOf<S>),
    /// The entry still waits, perhaps further ahead.
    Behind(EntryOf<S>),
    Never(Outcome<S>),
}

/// When a waiter's entry moves.
#[derive(Clone, Copy)]
enum Move {
    Anyway,
    IfFirst,
}

/// The result of moving an entry to another session.
enum MovedWaiter<S: SessionStore> {
    To(SlotOf<S>),
    /// The entry stays where it was, for example because the store is full.
    Not,
    /// The entry has gone, or its session is unknown.
    Gone,
}

impl<S: SessionStore> MovedWaiter<S> {
    /// The entry's slot after the move.
    fn from(self, before: SlotOf<S>) -> Option<SlotOf<S>> {
        match self {
            Self::To(slot) => Some(slot),
            Self::Not => Some(before),
            Self::Gone => None,
        }
    }
}

impl<S: SessionStore> Client<S> {
    pub(super) async fn granted(
        self: &Arc<Self>,
        live: &SlotOf<S>,
        request: &Request,
        entry: EntryOf<S>,
    ) -> Result<Outcome<S>> {
        let counted_from = live.recent_heartbeat(Duration::ZERO).await?;
        if live.has_ended() {
            return Ok(Outcome::Gone);
        }
        let lease =
            self.lease(&live.session(), (request.name(), request.owner()), entry, counted_from);
        Ok(Outcome::Granted(lease))
    }

    /// Waits until the entry, which has this position, may enter or has gone, or the request ends.
    pub(super) async fn wait(
        self: &Arc<Self>,
        live: SlotOf<S>,
        request: &Request,
        (entry, position): (EntryOf<S>, Position),
    ) -> Result<Outcome<S>> {
        let made_in = Arc::downgrade(&live.session());
        let outcome = match position {
            Position::First => Box::pin(self.complete_grant(live, request, entry)).await,
            _ => self.wait_on(live, request, entry).await,
        };
        self.mark_moved(request, &made_in);
        outcome
    }

    /// Waits in a short session, as soon as there is one.
    async fn wait_on(
        self: &Arc<Self>,
        mut at: SlotOf<S>,
        request: &Request,
        mut entry: EntryOf<S>,
    ) -> Result<Outcome<S>> {
        let (mut dismissal, mut is_unread) = (None, false);
        loop {
            let moving = Box::pin(self.move_to_short_session(&at, request, &mut entry));
            let moved = keep_alive_during(&at, request, moving).await?;
            let same_entry = dismissal.take().filter(|_| matches!(moved, MovedWaiter::Not));
            let Some(slot) = moved.from(at) else { return Ok(Outcome::Gone) };
            at = slot;
            let dismissal =
                dismissal.insert(same_entry.unwrap_or_else(|| dismissal_of(&*at.session, &entry)));
            let reads_now = mem::take(&mut is_unread);
            let step = Box::pin(self.wait_step(&at, request, (entry, dismissal), reads_now));
            match self.in_session(&at, request, step).await? {
                Some(Step::First(first)) => {
                    return Box::pin(self.complete_grant(at, request, first)).await;
                }
                Some(Step::Perhaps(next)) => {
                    entry = next;
                    let moving = Box::pin(self.move_if_first(&at, request, &mut entry));
                    match keep_alive_during(&at, request, moving).await? {
                        MovedWaiter::To(own) => {
                            return Box::pin(self.grant_in(own, request, entry)).await;
                        }
                        MovedWaiter::Not => is_unread = true,
                        MovedWaiter::Gone => return Ok(Outcome::Gone),
                    }
                }
                Some(Step::Behind(behind)) => entry = behind,
                Some(Step::Never(outcome)) => return Ok(outcome),
                None => return Ok(Outcome::Gone),
            }
        }
    }

    /// Gives an entry that may enter its TTL.
    async fn complete_grant(
        self: &Arc<Self>,
        at: SlotOf<S>,
        request: &Request,
        mut entry: EntryOf<S>,
    ) -> Result<Outcome<S>> {
        let moving = Box::pin(self.move_to_own_ttl(&at, request, &mut entry));
        let moved = keep_alive_during(&at, request, moving).await?;
        let Some(own) = moved.from(at) else { return Ok(Outcome::Gone) };
        self.grant_in(own, request, entry).await
    }

    async fn grant_in(
        self: &Arc<Self>,
        own: SlotOf<S>,
        request: &Request,
        entry: EntryOf<S>,
    ) -> Result<Outcome<S>> {
        let granted = Box::pin(self.granted(&own, request, entry));
        Ok(self.in_session(&own, request, granted).await?.unwrap_or(Outcome::Gone))
    }

    /// One attempt to give an entry its TTL without a read. If the entry stays, a read finds out why.
    async fn move_if_first(
        &self,
        short: &SlotOf<S>,
        request: &Request,
        entry: &mut EntryOf<S>,
    ) -> Result<MovedWaiter<S>> {
        let _permit = self.moving.acquire().await;
        match self.session_asked(request, request.ttl()).await {
            Ok(own) if own.session.ttl() > short.session.ttl() && !short.has_ended() => {
                let sessions = (short, self.slot(&own, request));
                self.move_entry(sessions, request, entry, Move::IfFirst).await
            }
            _ => Ok(MovedWaiter::Not),
        }
    }

    /// Keeps a session with the request's TTL alive, by a heartbeat after each third of that. It does not use the session in between, so
    /// a full pool can give its row to a lock.
    async fn prepare_grant(&self, request: &Request) -> Infallible {
        let (ttl, mut pause) = (request.ttl(), PREPARE_AFTER);
        loop {
            clock::sleep(mem::replace(&mut pause, ttl.get() / 3)).await;
            if !self.pool.lacks(ttl) {
                let beat = async {
                    let own = self.pool.session(ttl).await?;
                    // A holder keeps its session alive itself. A waiter must not do that for one that has gone silent.
                    match own.has_entries() {
                        true => Ok(None),
                        false => own.unless_ended(own.heartbeat_within(ttl.get() / 6).await),
                    }
                };
                // After a failure, the grant opens the session.
                drop(Box::pin(beat).await);
            }
        }
    }

    /// Moves the entry to a short session, unless there is none or the request ends.
    async fn move_to_short_session(
        &self,
        own: &SlotOf<S>,
        request: &Request,
        entry: &mut EntryOf<S>,
    ) -> Result<MovedWaiter<S>> {
        let Some(ttl) = Ttl::try_from(WAITER_TTL).ok().filter(|ttl| *ttl < own.session.ttl())
        else {
            return Ok(MovedWaiter::Not);
        };
        let short = request.while_waiting(async {
            // The permit comes first: the session gets no heartbeats until an entry is in it.
            let permit = self.moving.acquire().await;
            self.session_asked(request, ttl).await.map(|short| (permit, short))
        });
        match short.await {
            Some(Ok((_permit, short))) if short.session.ttl() < own.session.ttl() => {
                let sessions = (own, self.slot(&short, request));
                let moved = self.move_entry(sessions, request, entry, Move::Anyway).await;
                if self.store.has_few_sessions() {
                    self.pool.close_when_idle(own.session.ttl());
                }
                moved
            }
            _ => Ok(MovedWaiter::Not),
        }
    }

    /// Moves a waiter's entry to another session, without changing its position.
    async fn move_entry(
        &self,
        (from, to): (&SlotOf<S>, SlotOf<S>),
        request: &Request,
        entry: &mut EntryOf<S>,
        when: Move,
    ) -> Result<MovedWaiter<S>> {
        let there = to.removal_guard(all_of(request));
        let taking = async {
            make_way(&to, request, entry).await?;
            // Nobody relies on a waiter's entry, so the session only has to be alive.
            match when {
                Move::Anyway => {
                    to.recent_heartbeat(Duration::ZERO).await?;
                    to.session.take(entry).await
                }
                Move::IfFirst => {
                    to.heartbeat_within(to.session.ttl().get() * 2 / 3).await?;
                    // If the heartbeat fails, the grant sends another.
                    let taking = to.session.take_first(entry, request);
                    Ok(to.with_heartbeat(taking, |is_taken| *is_taken).await?.0)
                }
            }
        };
        let taken = taking.await;
        let has_moved = match (&taken, when) {
            (Ok(taken), _) => *taken,
            // Perhaps only the answer got lost.
            (Err(_), Move::Anyway) => is_in(&to, entry).await,
            // Another request of a shared owner may have moved the entry here while it waits.
            (Err(_), Move::IfFirst) => matches!(to.session.look(entry).await, Ok(Position::First)),
        };
        let is_here = match taken {
            Ok(_) => matches!(when, Move::IfFirst),
            Err(_) => !has_moved && has_no_entry(&to, request).await && is_in(from, entry).await,
        };
        there.disarm();
        if has_moved {
            return Ok(MovedWaiter::To(to));
        }
        if taken.as_ref().is_err_and(|error| error.kind() == ErrorKind::Lost) {
            to.end();
        }
        if is_here {
            return Ok(MovedWaiter::Not);
        }
        self.mark_uncertain(from.session(), request);
        self.mark_uncertain(to.session(), request);
        match taken {
            Err(error) if !to.has_ended() => Err(error),
            _ => Ok(MovedWaiter::Gone),
        }
    }

    /// `is_unread`: the entry's position is read at once, because a notification has come.
    async fn wait_step(
        &self,
        live: &SlotOf<S>,
        request: &Request,
        (mut entry, dismissal): (EntryOf<S>, &mut Dismissal),
        is_unread: bool,
    ) -> Result<Step<S>> {
        let is_short = live.session.ttl() < request.ttl();
        let next = request.while_queued(self.next_position(live, request, &mut entry, is_unread));
        let position = tokio::select! {
            biased;
            () = dismissal => None,
            position = next => Some(position),
        };
        let Some(position) = position.filter(|_| !live.session.is_dismissed(&entry)) else {
            return leave(live, request, entry).await.map(|()| Step::Never(Outcome::Removed));
        };
        match position {
            Some(Ok(None)) => Ok(Step::Perhaps(entry)),
            Some(Ok(Some(Position::First))) => Ok(Step::First(entry)),
            Some(Ok(Some(Position::Behind))) => Ok(Step::Behind(entry)),
            Some(Ok(Some(Position::Gone))) => {
                leave(live, request, entry).await.map(|()| Step::Never(Outcome::Gone))
            }
            // The entry keeps its position while the short session lives.
            Some(Err(error)) if is_short && error.kind().may_pass() && !live.has_ended() => {
                request.while_waiting(clock::sleep(rng::jitter(PAUSE))).await;
                Ok(Step::Behind(entry))
            }
            Some(Err(error)) => Err(error),
            None if request.keeps_place() => {
                Self::keep_place(live, request, entry);
                Ok(Step::Never(Outcome::Refused))
            }
            None => leave(live, request, entry).await.map(|()| Step::Never(Outcome::Refused)),
        }
    }

    /// The entry's position after the next notification or periodic check, or `None` as from [`Session::turn`]. Sends heartbeats meanwhile.
    async fn next_position(
        &self,
        live: &LiveSession<S::Session>,
        request: &Request,
        entry: &mut EntryOf<S>,
        is_unread: bool,
    ) -> Result<Option<Position>> {
        let will_move = live.session.ttl() < request.ttl();
        let prepares =
            will_move && self.sharing == Sharing::PerTtl && live.session.prepares_grant(entry);
        let next = async {
            if !is_unread {
                let news = async {
                    match will_move && request.share().is_exclusive() {
                        true => live.session.turn(entry).await,
                        false => live.session.news(entry).await.map(Some),
                    }
                };
                if let Ok(news) = clock::within(RECHECK + rng::jitter(RECHECK / 4), news).await {
                    return news;
                }
            }
            live.session.look(entry).await.map(Some)
        };
        tokio::select! {
            position = next => position,
            () = live.keep_alive() => Ok(Some(Position::Gone)),
            never = self.prepare_grant(request), if prepares => match never {},
        }
    }

    /// Moves the entry to a session with the lock's TTL. After an error, the next attempt or the clean-up removes it.
    async fn move_to_own_ttl(
        &self,
        short: &SlotOf<S>,
        request: &Request,
        entry: &mut EntryOf<S>,
    ) -> Result<MovedWaiter<S>> {
        if short.session.ttl() >= request.ttl() {
            return self.stay(short, request, entry).await;
        }
        let mut why = None;
        for _ in 0..TRIES_MAX {
            let _permit = self.moving.acquire().await;
            if short.has_ended() {
                return Ok(MovedWaiter::Not);
            }
            // The entry stays first in the queue while the short session lives.
            let may_pass = |error: &Error| {
                error.kind().may_pass() && !short.has_ended() && !request.is_cancelled()
            };
            let open = || self.session_asked(request, request.ttl());
            let own = match self.insist(open, may_pass).await {
                Ok(own) if own.session.ttl() > short.session.ttl() => own,
                // A fresh grant would get no longer session.
                Ok(_) => return self.stay(short, request, entry).await,
                Err(error) => {
                    why = Some(error);
                    break;
                }
            };
            let sessions = (short, self.slot(&own, request));
            match self.move_entry(sessions, request, entry, Move::Anyway).await? {
                MovedWaiter::Not => {}
                moved => return Ok(moved),
            }
        }
        self.mark_uncertain(short.session(), request);
        // Otherwise each attempt would go on with this entry, and block the queue.
        self.mark_moved(request, &Weak::new());
        Err(why.unwrap_or_else(|| {
            let message = format!("`{}` is free, but could not be given its TTL", request.name());
            Error::new(ErrorKind::Unavailable, message)
        }))
    }

    /// Leaves an entry that may enter in its session. If another process may take it, it is moved there once more: that voids
    /// a move that is under way, and fails after one that is done.
    async fn stay(
        &self,
        live: &SlotOf<S>,
        request: &Request,
        entry: &mut EntryOf<S>,
    ) -> Result<MovedWaiter<S>> {
        if !request.is_owner_shared() {
            return Ok(MovedWaiter::Not);
        }
        match self.in_session(live, request, Box::pin(live.session.take(entry))).await? {
            Some(true) => Ok(MovedWaiter::Not),
            _ => Ok(MovedWaiter::Gone),
        }
    }
}

/// Keeps this session alive while an entry moves out of it. If this future is dropped, the entry is removed.
async fn keep_alive_during<S: Session, T>(
    live: &LiveSession<S>,
    request: &Request,
    mut moving: Pin<Box<impl Future<Output = T>>>,
) -> T {
    let guard = live.removal_guard(all_of(request));
    let moved = tokio::select! {
        biased;
        moved = &mut moving => moved,
        () = live.keep_alive() => moving.await,
    };
    guard.disarm();
    moved
}

/// Before the owner's entry moves into this session: cancels the removals of its earlier requests, which would take it. An entry that
/// one of them may have made here is removed now, and so is one that a removal under way may still hit. The caller needs a guard.
pub(super) async fn make_way<S: Session>(
    live: &LiveSession<S>,
    request: &Request,
    entry: &mut S::Entry,
) -> Result<()> {
    if !request.is_owner_shared() {
        return Ok(());
    }
    let cancelled = live.cancel_removals(OwnerKey::of(request)).await;
    let may_have_another = cancelled.iter().any(|it| matches!(it.target, Target::AllOf(..)));
    let was_sent = cancelled.iter().any(|it| it.was_sent);
    if was_sent || may_have_another && live.session.look(entry).await? == Position::Gone {
        live.remove(all_of(request)).await?;
    }
    Ok(())
}

async fn is_in<S: Session>(live: &LiveSession<S>, entry: &mut S::Entry) -> bool {
    live.session.look(entry).await.is_ok_and(|position| position != Position::Gone)
}

/// Whether the request has no entry in the session, and can no longer get one.
async fn has_no_entry<S: Session>(live: &LiveSession<S>, request: &Request) -> bool {
    match live.session.withdraw(request.name(), request.owner()).await {
        Ok(was_there) => !was_there,
        Err(error) => error.kind() == ErrorKind::Lost,
    }
}

pub(super) async fn leave<S: Session>(
    live: &LiveSession<S>,
    request: &Request,
    entry: S::Entry,
) -> Result<()> {
    live.remove(Target::Entry(OwnerKey::of(request), entry)).await.map(drop)
}

fn dismissal_of<S: Session>(session: &S, entry: &S::Entry) -> Dismissal {
    let dismissal = session.dismissal(entry);
    Box::pin(async {
        clock::sleep(DISMISSAL_AFTER).await;
        dismissal.await;
    })
}
