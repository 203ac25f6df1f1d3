//! Joining the queue, and the session in which that is done.
//!
//! A request that may have to wait first tries in a session with its own TTL, which makes an entry only if that holds. Otherwise it
//! queues in a short session. So a waiter that dies, at whatever moment, leaves no entry for the length of its TTL.

use std::{sync::Arc, time::Duration};

use super::{
    Position, Session, SessionStore,
    cleanup::OwnerKey,
    client::{Client, SlotOf},
    store::EntryOf,
    waiting::{Outcome, WAITER_TTL, leave},
};
use crate::{
    Result, Ttl,
    spi::{Request, Wait},
};

/// The state of a request after it has joined the queue.
pub(super) enum Entered<S: SessionStore> {
    Done(Outcome<S>),
    /// It may enter, and still has to be moved.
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
        let short = match request.ttl().get() > WAITER_TTL && request.is_waiting() {
            true => self.short_session(request).await,
            false => None,
        };
        let slot = match short {
            Some(short) => short,
            None => self.own_session(request).await?,
        };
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
        if !(is_long && request.is_waiting() && self.store.tries_without_entry()) {
            return self.enter_in(self.own_session(request).await?, request, is_shared).await;
        }
        if !self.contention.is_likely(request.name()) {
            let once = request.clone().with_wait(Wait::No);
            match self.enter_in(self.own_session(request).await?, &once, is_shared).await? {
                (_, Entered::Done(Outcome::Refused)) => {}
                joined => return Ok(joined),
            }
        }
        // Without a short session it waits in its own, and moves as soon as there is one.
        let slot = match self.short_session(request).await {
            Some(short) => short,
            None => self.own_session(request).await?,
        };
        let joined = self.enter_in(slot, request, is_shared).await?;
        self.contention.set(request.name(), matches!(joined.1, Entered::Behind(_)));
        Ok(joined)
    }

    async fn own_session(&self, request: &Request) -> Result<SlotOf<S>> {
        Ok(self.slot(&Box::pin(self.session_asked(request, request.ttl())).await?, request))
    }

    async fn short_session(&self, request: &Request) -> Option<SlotOf<S>> {
        let short = request
            .while_waiting(self.session_asked(request, Ttl::try_from(WAITER_TTL).ok()?))
            .await?
            .ok()?;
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
        let has_cancelled =
            may_have_asked && !live.cancel_removals(OwnerKey::of(request)).await.is_empty();
        // In one round trip.
        let (entered, heartbeat) =
            tokio::join!(live.session.enter(request), live.recent_heartbeat(Duration::ZERO));
        let Some((entry, position)) = entered? else {
            if has_cancelled {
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
}
