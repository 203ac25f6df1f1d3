//! The lease of an entry that holds its lock.

use std::{fmt, num::NonZeroU64, sync::Arc, time::Duration};

use super::{
    Position, Session, SessionStore, Swap,
    cleanup::{OwnerKey, Target, false_if_ended},
    client::Client,
    live::{LiveSession, MoveEnd, Reservation},
    move_back::MoveBack,
    store::EntryOf,
};
use crate::{
    ErrorKind, FencedGrant, FencingToken, LockName, OwnerId, Result, Share, Ttl,
    clock::Instant,
    spi::{Lease, Request, not_held, terms::lost_unless},
};

/// A lock in a store of [`Sessions`](super::Sessions).
pub struct SessionLease<S: SessionStore> {
    pub(super) client: Arc<Client<S>>,
    pub(super) name: LockName,
    pub(super) owner: OwnerId,
    /// `None` after a release, a detach, or a renewal by the owner id.
    pub(super) attached: Option<Attached<S::Session>>,
    pub(super) length: Length,
    pub(super) number: NonZeroU64,
    /// The share in the store's last answer.
    pub(super) share: Share,
    pub(super) counted_from: Instant,
    /// The entry's version, while the lease is not attached.
    pub(super) version: Option<u64>,
    /// Whether a renewal by the owner id has moved it to a session of its own, with the TTL that was asked for. It can be
    /// released or kept as it is: its next renewal attaches it.
    pub(super) is_alone: bool,
    pub(super) move_back: MoveBack<S::Session>,
}

/// The entry of a lease, and its session.
#[derive(Debug)]
pub(super) struct Attached<S: Session> {
    pub(super) live: Reservation<S>,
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

impl<S: Session> Attached<S> {
    /// By how much the session is longer than the lease has to be.
    fn surplus(&self, length: Length) -> Duration {
        self.live.session.certain_for().saturating_sub(length.certain_for)
    }

    /// Whether another user of the owner id still relies on a longer TTL.
    fn has_longer_promise(&self, length: Length) -> bool {
        self.live.session.ttl() > length.ttl && Instant::now() < self.promised
    }

    /// Whether the session is too long, and the lease's own TTL now covers every promise.
    fn may_move_to_own_ttl(&self, length: Length) -> bool {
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
    /// Sets the lease's own length. The session's TTL may be longer, and stays promised until it ends. `sent` is an instant before
    /// the entry was moved. The heartbeat of a long session can be older than the whole length, so its surplus counts, as in a renewal.
    pub(super) fn keep_for(&mut self, length: Length, sent: Instant) {
        self.length = length;
        if let Some(attached) = &mut self.attached {
            let heartbeat = self.counted_from;
            self.counted_from = sent.clamp(heartbeat, heartbeat + attached.surplus(length));
            attached.promised = self.counted_from + attached.live.session.ttl().get();
        }
    }

    /// Moves the entry to a session with the lease's own TTL, unless the entry has changed. Without such a session, it stays in its longer one.
    async fn move_to_own_ttl(&mut self) -> Result<()> {
        let target = self.move_back.target(&self.client, self.length.ttl).await?;
        let (Some(own), Some(attached)) = (target, &mut self.attached) else { return Ok(()) };
        let guard = own.move_guard(OwnerKey::new(&self.name, self.owner)).await;
        let taken = match own.heartbeat_within(Duration::ZERO).await {
            Ok(_) => {
                self.move_back = MoveBack::Sent;
                own.session.take(&mut attached.entry).await
            }
            Err(error) => Err(error),
        };
        match taken {
            Ok(true) => {
                attached.live = own.reserve(self.client.store.weight(&self.name));
                self.move_back = MoveBack::NotBegun;
            }
            Ok(false) => {}
            // The target session has expired unused. A later renewal tries a new one.
            Err(error) if error.kind() == ErrorKind::Lost => own.end(),
            Err(error) => return Err(error),
        }
        guard.end(MoveEnd::Done);
        Ok(())
    }

    /// Finds the entry after another process has renewed or resumed it, which may have moved it.
    async fn follow(&mut self) -> Result<()> {
        let (name, length) = (&self.name, self.length);
        let mut found = self.client.resume(name, self.owner, length.ttl, Some(length)).await?;
        (self.attached, self.counted_from) = (found.attached.take(), found.counted_from);
        (self.share, self.is_alone, self.move_back) = (found.share, false, MoveBack::NotBegun);
        Ok(())
    }

    /// Removes the entry from any session. Returns the session that it was last known in, and whether it was found.
    async fn remove(&mut self) -> Result<(Option<Attached<S::Session>>, bool)> {
        let has_left = match &self.attached {
            Some(attached) => false_if_ended(attached.live.session.leave(&attached.entry).await)?,
            None if self.is_alone => false,
            None => return Err(not_held(&self.name)),
        };
        let was_there = has_left || self.client.store.remove(&self.name, self.owner).await?;
        self.is_alone = false;
        Ok((self.attached.take(), was_there))
    }

    /// Whether `next` would be granted in this lease's session as it is, and probably nobody else waits.
    fn may_swap(&self, live: &LiveSession<S::Session>, next: &Request) -> bool {
        let is_alike = self.share.is_exclusive()
            && next.share().is_exclusive()
            && *next.name() == self.name
            && next.ttl() <= self.length.ttl
            && live.session.ttl() == self.length.ttl;
        is_alike
            && !next.is_owner_shared()
            && !live.has_ended()
            && !self.client.contention.is_likely(&self.name)
    }
}

impl<S: SessionStore> Lease for SessionLease<S> {
    type Token = FencingToken;

    fn owner(&self) -> OwnerId {
        self.owner
    }

    fn grant(&self) -> FencedGrant {
        FencedGrant { number: self.number, store: self.client.store.id() }
    }

    fn counted_from(&self) -> Instant {
        self.counted_from
    }

    fn ttl(&self) -> Ttl {
        self.length.ttl
    }

    fn share(&self) -> Share {
        self.share
    }

    /// None while `abandon` would only detach.
    fn version(&self) -> Option<u64> {
        let Some(attached) = &self.attached else { return self.version };
        attached
            .live
            .session
            .version(&attached.entry)
            .filter(|_| !attached.has_longer_promise(self.length))
    }

    fn certain_for(&self) -> Duration {
        self.length.certain_for
    }

    fn ends_by_itself(&self) -> bool {
        self.is_alone
    }

    fn is_promised(&self) -> bool {
        self.attached.as_ref().is_some_and(|attached| Instant::now() < attached.promised)
    }

    /// Checks that the session lives, and that the entry still holds in it.
    async fn renew(&mut self) -> Result<()> {
        if self.is_alone {
            return Box::pin(self.follow()).await;
        }
        if self.attached.as_ref().is_some_and(|attached| attached.may_move_to_own_ttl(self.length))
        {
            Box::pin(self.move_to_own_ttl()).await?;
        }
        let Some(attached) = &mut self.attached else { return Err(not_held(&self.name)) };
        let (sent, spare) = (Instant::now(), attached.surplus(self.length));
        let Attached { live, entry, .. } = attached;
        let (found, heartbeat) =
            tokio::join!(live.session.look(entry), live.recent_heartbeat(spare));
        if found? != Position::First {
            return Box::pin(self.follow()).await;
        }
        self.counted_from = sent.min(heartbeat? + spare);
        self.share = live.session.share(entry);
        live.postpone_removals(OwnerKey::new(&self.name, self.owner));
        Ok(())
    }

    /// Removes the entry from any session.
    async fn release(&mut self) -> Result<()> {
        let (attached, was_there) = self.remove().await?;
        if let Some(attached) = attached {
            attached.live.hasten_removals(OwnerKey::new(&self.name, self.owner));
        }
        lost_unless(was_there, &self.name)
    }

    /// Only a move by the owner id postpones removals, so the session's task need not be woken.
    async fn release_private(&mut self) -> Result<()> {
        lost_unless(self.remove().await?.1, &self.name)
    }

    /// After an unknown outcome, the next attempt of `next` goes to this session, as after any request for an entry.
    async fn swap(&mut self, next: &Request) -> Result<bool> {
        let swapped = match &self.attached {
            Some(Attached { live, entry, .. }) if self.may_swap(live, next) => {
                let is_new = |swap: &_| matches!(swap, Swap::To(_));
                let swapping =
                    Box::pin(live.with_heartbeat(live.session.swap(entry, next), is_new));
                self.client.in_session(live, next, swapping).await?
            }
            _ => None,
        };
        match (swapped, &mut self.attached) {
            // The new entry goes with its session.
            (Some((Swap::To(_), Err(error))), attached) if error.kind() == ErrorKind::Lost => {
                attached.take().iter().for_each(|attached| attached.live.end());
                Ok(false)
            }
            (Some((Swap::To(entry), heartbeat)), Some(attached)) => {
                // The session is the same, so its earlier heartbeat still counts.
                self.counted_from = heartbeat.unwrap_or(self.counted_from);
                (self.owner, self.number) = (next.owner(), attached.live.session.number(&entry));
                (attached.entry, attached.promised) = (entry, self.counted_from);
                Ok(true)
            }
            (Some((Swap::Left, _)), attached) => {
                *attached = None;
                self.client.contention.set(&self.name, true);
                Ok(false)
            }
            _ => Box::pin(self.release_private()).await.map(|()| false),
        }
    }

    /// Checks that the entry has not moved, as it would after another process's renewal.
    async fn is_unchanged(&mut self) -> Result<bool> {
        if self.is_alone {
            let own = Box::pin(self.client.session(self.length.ttl)).await?;
            let held = own.session.held(&self.name, self.owner).await?;
            return Ok(held.is_some_and(|held| own.session.version(&held.entry) == self.version));
        }
        let Some(Attached { live, entry, .. }) = &mut self.attached else { return Ok(false) };
        Ok(live.session.look(entry).await? == Position::First)
    }

    /// Removes the entry only from the known session: elsewhere another process relies on it. A lock with a longer
    /// promise is detached instead.
    async fn abandon(&mut self) -> Result<()> {
        if let Some(version) = self.version.filter(|_| self.is_alone) {
            let other = self.client.store.remove_version(&self.name, self.owner, version).await?;
            return lost_unless(other.is_none(), &self.name);
        }
        let Some(attached) = &self.attached else { return Err(not_held(&self.name)) };
        if attached.has_longer_promise(self.length) {
            return self.detach().await;
        }
        let was_there = attached.live.session.leave(&attached.entry).await?;
        self.attached = None;
        lost_unless(was_there, &self.name)
    }

    async fn detach(&mut self) -> Result<()> {
        let detached = self.client.detach(&self.name, self.owner, self.length.ttl).await?;
        (self.attached, self.is_alone) = (None, false);
        (self.counted_from, self.version) = (detached.counted_from, detached.version);
        Ok(())
    }

    async fn ended(&mut self) {
        match &self.attached {
            Some(attached) => attached.live.ended().await,
            None => std::future::pending().await,
        }
    }
}

/// The holder may act until the TTL ends, and the session may live longer. So the entry is removed then.
impl<S: SessionStore> Drop for SessionLease<S> {
    fn drop(&mut self) {
        if let Some(Attached { live, entry, promised }) = self.attached.take() {
            let end = promised.max(self.counted_from + self.length.ttl.get());
            live.remove_at(Target::Entry(OwnerKey::new(&self.name, self.owner), entry), end);
        }
    }
}

impl<S: SessionStore> Client<S> {
    pub(super) fn lease(
        self: &Arc<Self>,
        live: &Arc<LiveSession<S::Session>>,
        (name, owner): (&LockName, OwnerId),
        entry: EntryOf<S>,
        counted_from: Instant,
    ) -> SessionLease<S> {
        SessionLease {
            number: live.session.number(&entry),
            share: live.session.share(&entry),
            version: None,
            is_alone: false,
            move_back: MoveBack::NotBegun,
            client: Arc::clone(self),
            name: name.clone(),
            owner,
            length: Length::of(&*live.session),
            attached: Some(Attached {
                live: live.reserve(self.store.weight(name)),
                entry,
                promised: counted_from,
            }),
            counted_from,
        }
    }
}
