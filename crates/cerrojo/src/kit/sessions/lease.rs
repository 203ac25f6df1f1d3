//! The lease of an entry that is first in its queue.

use std::{
    fmt::{self, Debug},
    num::NonZeroU64,
    sync::Arc,
    time::Duration,
};

use super::{
    Place, Session, SessionStore,
    cleanup::What,
    client::Inner,
    live::{Carrying, Live},
    store::EntryOf,
};
use crate::{
    ErrorKind, FencedGrant, FencingToken, LockName, OwnerId, Result, Ttl,
    clock::Instant,
    kit::lease::lost_unless,
    spi::{Lease, not_held},
};

/// A lock in a store of [`Sessions`](super::Sessions).
pub struct SessionLease<S: SessionStore> {
    pub(super) locks: Arc<Inner<S>>,
    pub(super) name: LockName,
    pub(super) owner: OwnerId,
    /// `None` after a release or a detach.
    pub(super) place: Option<Hanging<S::Session>>,
    pub(super) length: Length,
    pub(super) number: NonZeroU64,
    pub(super) counted_from: Instant,
}

/// The entry of a lease, and its session.
#[derive(Debug)]
pub(super) struct Hanging<S: Session> {
    pub(super) live: Carrying<S>,
    pub(super) entry: S::Entry,
    /// Until when another user of the owner id may rely on the lock.
    pub(super) promised: Instant,
}

/// For how long a lease is granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Length {
    ttl: Ttl,
    certain_for: Duration,
}

impl Length {
    pub(super) fn of<S: Session>(session: &S) -> Self {
        Self { ttl: session.ttl(), certain_for: session.certain_for() }
    }
}

impl<S: Session> Hanging<S> {
    /// By how much the session is longer than the lease has to be.
    fn spare(&self, length: Length) -> Duration {
        self.live.session.certain_for().saturating_sub(length.certain_for)
    }

    /// Whether another user of the owner id still relies on a longer TTL.
    fn is_promised(&self, length: Length) -> bool {
        self.live.session.ttl() > length.ttl && Instant::now() < self.promised
    }

    /// Whether the session is too long, and the lease's own TTL now covers every promise.
    fn may_go_home(&self, length: Length) -> bool {
        self.live.session.ttl() > length.ttl && Instant::now() + length.ttl.get() >= self.promised
    }
}

impl<S: SessionStore> fmt::Debug for SessionLease<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionLease")
            .field("name", &self.name)
            .field("owner", &self.owner)
            .field("number", &self.number)
            .finish_non_exhaustive()
    }
}

impl<S: SessionStore> SessionLease<S> {
    /// From now on with this length, though the session may have a longer one.
    pub(super) fn keep_for(&mut self, length: Length) {
        self.length = length;
        if let Some(place) = &mut self.place {
            place.promised = self.counted_from + place.live.session.ttl().get();
        }
    }

    /// Moves the entry to a session with the lease's own TTL, unless the entry has changed.
    async fn go_home(&mut self) -> Result<()> {
        let home = self.locks.session(self.length.ttl).await?;
        let Some(place) = &mut self.place else { return Ok(()) };
        let what = What::AllOf(self.owner, self.name.clone());
        let left = home.left(what, Instant::now() + home.session.ttl().get());
        home.spare(self.owner).await;
        let taken = match home.beat_within(Duration::ZERO).await {
            Ok(_) => home.session.take(&mut place.entry).await,
            Err(error) => Err(error),
        };
        match taken {
            Ok(true) => place.live = home.carry(self.locks.store.weight(&self.name)),
            Ok(false) => {}
            // The target session has expired unused. The next renewal tries a new one.
            Err(error) if error.kind() == ErrorKind::Lost => home.end(),
            Err(error) => return Err(error),
        }
        left.settle();
        Ok(())
    }

    /// Finds the entry after another process has renewed or resumed it, which may have moved it.
    async fn follow(&mut self) -> Result<()> {
        let mut found = self.locks.take_up(&self.name, self.owner, self.length.ttl).await?;
        (self.place, self.counted_from) = (found.place.take(), found.counted_from);
        Ok(())
    }
}

impl<S: SessionStore> Lease for SessionLease<S> {
    type Token = FencingToken;

    fn owner(&self) -> OwnerId {
        self.owner
    }

    fn grant(&self) -> FencedGrant {
        FencedGrant { number: self.number, store: self.locks.store.id() }
    }

    fn counted_from(&self) -> Instant {
        self.counted_from
    }

    fn ttl(&self) -> Ttl {
        self.length.ttl
    }

    fn certain_for(&self) -> Duration {
        self.length.certain_for
    }

    /// The session lives, and the entry is still first in it.
    async fn renew(&mut self) -> Result<()> {
        if self.place.as_ref().is_some_and(|place| place.may_go_home(self.length)) {
            Box::pin(self.go_home()).await?;
        }
        let Some(place) = &mut self.place else { return Err(not_held(&self.name)) };
        let (sent, spare) = (Instant::now(), place.spare(self.length));
        let (look, beat) =
            (place.live.session.look(&mut place.entry), place.live.beat_lately(spare));
        let (found, beaten) = tokio::join!(look, beat);
        if found? != Place::First {
            return Box::pin(self.follow()).await;
        }
        self.counted_from = sent.min(beaten? + spare);
        Ok(())
    }

    /// Removes the entry from any session.
    async fn release(&mut self) -> Result<()> {
        let Some(place) = &self.place else { return Err(not_held(&self.name)) };
        let was_there = place.live.session.leave(&place.entry).await?
            || self.locks.store.remove(&self.name, self.owner).await?;
        self.place = None;
        lost_unless(was_there, &self.name)
    }

    /// Removes the entry only from the known session: elsewhere another process relies on it. A lock with a longer
    /// promise is detached instead.
    async fn abandon(&mut self) -> Result<()> {
        let Some(place) = &self.place else { return Err(not_held(&self.name)) };
        if place.is_promised(self.length) {
            return self.detach().await;
        }
        let was_there = place.live.session.leave(&place.entry).await?;
        self.place = None;
        lost_unless(was_there, &self.name)
    }

    async fn detach(&mut self) -> Result<()> {
        let standing = self.locks.leave_standing(&self.name, self.owner, self.length.ttl).await?;
        self.place = None;
        self.counted_from = standing.counted_from;
        Ok(())
    }

    async fn ended(&mut self) {
        match &self.place {
            Some(place) => place.live.ended().await,
            None => std::future::pending().await,
        }
    }
}

/// The holder may act until the TTL ends, and the session may live longer. So the entry is removed then.
impl<S: SessionStore> Drop for SessionLease<S> {
    fn drop(&mut self) {
        if let Some(Hanging { live, entry, promised }) = self.place.take() {
            let end = promised.max(self.counted_from + self.length.ttl.get());
            live.remove_at(What::Entry(self.owner, entry), end);
        }
    }
}

impl<S: SessionStore> Inner<S> {
    pub(super) fn lease(
        self: &Arc<Self>,
        live: &Arc<Live<S::Session>>,
        (name, owner): (&LockName, OwnerId),
        entry: EntryOf<S>,
        counted_from: Instant,
    ) -> SessionLease<S> {
        SessionLease {
            number: live.session.number(&entry),
            locks: Arc::clone(self),
            name: name.clone(),
            owner,
            length: Length::of(&*live.session),
            place: Some(Hanging {
                live: live.carry(self.store.weight(name)),
                entry,
                promised: counted_from,
            }),
            counted_from,
        }
    }
}
