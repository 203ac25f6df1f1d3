//! Joining the queue, and the choice of the session for that.
//!
//! A request that may have to wait first tries in a session with its own TTL, which makes an entry only if the lock is
//! granted. Otherwise it queues in a short session. So a waiter that dies, at whatever moment, leaves no entry for the
//! length of its TTL.
//!
//! A try reads the queue before it makes an entry, unless the store can check a condition instead. Otherwise a refused
//! try would keep others out for a moment. Two tries that race both make an entry, and the loser removes its own.
//!
//! Several processes may ask for one owner, as lock servers behind a load balancer do. Such an owner has one entry, its
//! *place*. Each request takes the entry into its own session, and the request that had it finds it gone. A grant
//! always moves the entry, so a request that has seen it waiting cannot take a lock into a shorter session.

use std::{sync::Arc, time::Duration};

use super::{
    FoundEntry, Position, Session, SessionStore,
    cleanup::{OwnerKey, Target},
    client::{Client, SlotOf, all_of},
    store::EntryOf,
    waiting::{Outcome, WAITER_TTL, leave, make_way},
};
use crate::{
    Result, Ttl,
    clock::Instant,
    spi::{PLACE_KEPT, Request, Wait},
};

/// The state of a request after it has joined the queue.
enum Entered<S: SessionStore> {
    Done(Outcome<S>),
    /// The entry may hold the lock, but must first move to a session with its TTL.
    First(EntryOf<S>),
    /// Another entry is ahead.
    Behind(EntryOf<S>),
}

impl<S: SessionStore> Client<S> {
    /// Joins the queue, and waits until the entry may enter or has gone, or the request ends.
    pub(super) async fn attempt(
        self: &Arc<Self>,
        request: &Request,
        is_first: bool,
    ) -> Result<Outcome<S>> {
        let may_have_place = request.may_have_place() || request.is_owner_shared() && !is_first;
        let found = match may_have_place {
            true => Box::pin(self.rejoin(request)).await?,
            false => None,
        };
        let joined = match found {
            Some(found) => found,
            None => Box::pin(self.join(request)).await?,
        };
        match joined {
            (_, Entered::Done(outcome)) => Ok(outcome),
            (slot, Entered::First(entry)) => {
                Box::pin(self.wait(slot, request, (entry, Position::First))).await
            }
            (slot, Entered::Behind(entry)) => {
                Box::pin(self.wait(slot, request, (entry, Position::Behind))).await
            }
        }
    }

    /// Goes on with the entry that an earlier request of the owner has made, in any process. `None`: there is none.
    async fn rejoin(
        self: &Arc<Self>,
        request: &Request,
    ) -> Result<Option<(SlotOf<S>, Entered<S>)>> {
        let slot = self.session_to_wait_in(request).await?;
        let taking = Box::pin(self.take_place(&slot, request));
        let found = self.in_session(&slot, request, taking).await?;
        let found = found.unwrap_or(Some(Entered::Done(Outcome::Gone)));
        Ok(found.map(|entered| (slot, entered)))
    }

    async fn join(self: &Arc<Self>, request: &Request) -> Result<(SlotOf<S>, Entered<S>)> {
        if let Some(earlier) = Box::pin(self.earlier_session(request)).await? {
            return self.enter_in(earlier, request, true).await;
        }
        let is_shared = request.is_owner_shared();
        let is_long = request.ttl().get() > WAITER_TTL;
        if !(request.is_waiting() && self.store.tries_without_entry()) {
            return self.enter_in(self.own_session(request).await?, request, is_shared).await;
        }
        let tries_first =
            is_long || request.share().is_exclusive() && self.store.prefers_tries(request.name());
        if tries_first && !self.contention.is_likely(request.name()) {
            let once = request.clone().with_wait(Wait::No);
            match self.enter_in(self.own_session(request).await?, &once, is_shared).await? {
                (_, Entered::Done(Outcome::Refused)) => {}
                joined => return Ok(joined),
            }
        }
        let slot = self.session_to_wait_in(request).await?;
        let joined = self.enter_in(slot, request, is_shared).await?;
        self.contention.set(request.name(), matches!(joined.1, Entered::Behind(_)));
        Ok(joined)
    }

    /// Without a short session a request waits in its own, and moves as soon as there is one.
    async fn session_to_wait_in(&self, request: &Request) -> Result<SlotOf<S>> {
        if request.ttl().get() > WAITER_TTL
            && request.is_waiting()
            && let Some(short) = self.short_session(request).await
        {
            return Ok(short);
        }
        self.own_session(request).await
    }

    async fn own_session(&self, request: &Request) -> Result<SlotOf<S>> {
        Ok(self.slot(&Box::pin(self.session_asked(request, request.ttl())).await?, request))
    }

    async fn short_session(&self, request: &Request) -> Option<SlotOf<S>> {
        let short = self.session_asked(request, Ttl::try_from(WAITER_TTL).ok()?);
        let short = request.while_waiting(short).await?;
        // A waiter that stayed in the session of its try would take the connection that the next holder needs.
        if short.as_ref().is_err_and(|error| self.lacks_sessions(error)) {
            self.pool.close_unused();
        }
        let short = short.ok()?;
        if self.store.has_few_sessions() && short.session.ttl() < request.ttl() {
            self.pool.close_when_idle(request.ttl());
        }
        Some(self.slot(&short, request))
    }

    /// `may_have_asked`: an earlier request of this owner may have left a removal, which must not take the new entry.
    async fn enter_in(
        self: &Arc<Self>,
        slot: SlotOf<S>,
        request: &Request,
        may_have_asked: bool,
    ) -> Result<(SlotOf<S>, Entered<S>)> {
        let entering = Box::pin(self.enter(&slot, request, may_have_asked));
        let entered = self.in_session(&slot, request, entering).await?;
        Ok((slot, entered.unwrap_or(Entered::Done(Outcome::Gone))))
    }

    async fn enter(
        self: &Arc<Self>,
        live: &SlotOf<S>,
        request: &Request,
        may_have_asked: bool,
    ) -> Result<Entered<S>> {
        let cancelled = match may_have_asked {
            true => live.cancel_removals(OwnerKey::of(request)).await,
            false => Vec::new(),
        };
        let was_sent = cancelled.iter().any(|removal| removal.was_sent);
        if was_sent {
            // A removal that still arrives would end a grant of the old entry. It cannot hit a new one.
            Box::pin(live.remove(all_of(request))).await?;
        }
        let (entered, heartbeat) =
            live.with_heartbeat(Box::pin(live.session.enter(request)), |_| true).await?;
        let Some((entry, position)) = entered else {
            if !was_sent && !cancelled.is_empty() {
                // The earlier request may still arrive.
                live.session.withdraw(request.name(), request.owner()).await?;
            }
            return Ok(Entered::Done(Outcome::Refused));
        };
        heartbeat?;
        if Box::pin(Self::is_second_entry(live, request, (&entry, position))).await? {
            leave(live, request, entry).await?;
            return Ok(Entered::Done(Outcome::Gone));
        }
        Ok(match position {
            Position::First if live.session.ttl() < request.ttl() => Entered::First(entry),
            Position::First => Entered::Done(self.granted(live, request, entry).await?),
            // Only a new entry is refused. Later, an entry with another number is one that is about to leave.
            Position::Behind => match live.session.other_total(&entry) {
                Some(total) => {
                    leave(live, request, entry).await?;
                    Entered::Done(Outcome::OtherTotal(total))
                }
                None => Entered::Behind(entry),
            },
            Position::Gone => {
                leave(live, request, entry).await?;
                Entered::Done(Outcome::Gone)
            }
        })
    }

    /// Takes the owner's entry into this session. `None`: it has none.
    async fn take_place(&self, live: &SlotOf<S>, request: &Request) -> Result<Option<Entered<S>>> {
        let (name, owner) = (request.name(), request.owner());
        let mut entry = match live.session.find(name, owner).await? {
            None => return Ok(None),
            Some(FoundEntry::Waiting(entry)) => entry,
            Some(FoundEntry::Removed) => {
                self.store.remove(name, owner).await?;
                self.take_uncertain(&OwnerKey::of(request));
                return Ok(Some(Entered::Done(Outcome::Removed)));
            }
            Some(FoundEntry::Holding) => {
                self.take_uncertain(&OwnerKey::of(request));
                // The caller finds its lease by the owner id.
                return Ok(Some(Entered::Done(Outcome::Refused)));
            }
        };
        make_way(live, request, &mut entry).await?;
        live.recent_heartbeat(Duration::ZERO).await?;
        if !live.session.take(&mut entry).await? {
            return Ok(Some(Entered::Done(Outcome::Gone)));
        }
        let mut others = self.take_uncertain(&OwnerKey::of(request)).sessions;
        others.retain(|other| !Arc::ptr_eq(&other.session, &live.session));
        self.clear(&others, request).await?;
        if live.session.share(&entry) != request.share() {
            leave(live, request, entry).await?;
            return Ok(Some(Entered::Done(Outcome::Gone)));
        }
        Ok(Some(match live.session.look(&mut entry).await? {
            Position::First => Entered::First(entry),
            Position::Behind => Entered::Behind(entry),
            Position::Gone => {
                leave(live, request, entry).await?;
                Entered::Done(Outcome::Gone)
            }
        }))
    }

    /// Whether another process has made an entry for the same owner just before this new one.
    async fn is_second_entry(
        live: &SlotOf<S>,
        request: &Request,
        (entry, position): (&EntryOf<S>, Position),
    ) -> Result<bool> {
        let is_alone = position == Position::First && request.share().is_exclusive();
        if !request.is_owner_shared() || is_alone {
            return Ok(false);
        }
        live.session.has_earlier(request.name(), request.owner(), entry).await
    }

    /// Leaves the entry to the owner's next request. It is removed if none has taken it by then.
    pub(super) fn keep_place(live: &SlotOf<S>, request: &Request, entry: EntryOf<S>) {
        live.remove_at(Target::Entry(OwnerKey::of(request), entry), Instant::now() + PLACE_KEPT);
    }
}

#[cfg(any(feature = "etcd", feature = "zookeeper"))]
impl<E> FoundEntry<E> {
    /// What an entry with this note is. `None`: it waits.
    pub(crate) fn unless_waiting(note: &[u8], holds: bool) -> Option<Self> {
        match crate::spi::note::Note::read(note) {
            Some(note) if note.dismissed => Some(Self::Removed),
            note => (holds || note.is_some_and(|note| note.broken)).then_some(Self::Holding),
        }
    }
}
