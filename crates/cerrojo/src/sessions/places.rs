//! The place of an owner that several processes ask for, as the lock servers behind a load balancer do.
//!
//! Such an owner has one entry. Each request takes it into its own session, and the request that had it finds it gone. A grant
//! always moves the entry, so a request that has seen it waiting cannot take a lock into a shorter session.

use std::{sync::Arc, time::Duration};

use super::{
    FoundEntry, Position, Session, SessionStore,
    cleanup::{OwnerKey, Target},
    client::{Client, SlotOf},
    entering::Entered,
    store::EntryOf,
    waiting::{Outcome, leave, make_way},
};
use crate::{
    Result,
    clock::Instant,
    spi::{PLACE_KEPT, Request},
};

impl<S: SessionStore> Client<S> {
    /// Takes the owner's entry into this session. `None`: it has none.
    pub(super) async fn take_place(
        &self,
        live: &SlotOf<S>,
        request: &Request,
    ) -> Result<Option<Entered<S>>> {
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
    pub(super) async fn is_second_entry(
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
