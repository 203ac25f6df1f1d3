//! Locks that change their session: resumed, renewed by their owner id, or detached.
//!
//! Several processes may know one owner id, and each may have promised a validity. So a lock never moves to a session
//! that may end sooner. Each move names the state that it has read, so a late move does nothing.
//!
//! Heartbeats leave no trace in an entry, so its keeper may rely on the whole TTL of its session. Only a detached lock,
//! whose session gets no heartbeats, can move to a shorter one, and only if the store tells how much time is left.

use std::{sync::Arc, time::Duration};

use super::{
    HeldEntry, Session, SessionEnd, SessionLease, SessionStore,
    cleanup::OwnerKey,
    client::{Client, TRIES_MAX},
    lease::Length,
    live::{LiveSession, MoveEnd},
    move_back::MoveBack,
    pool,
    store::EntryOf,
};
use crate::{
    Error, ErrorKind, LockName, OwnerId, Result, Ttl, clock::Instant, net::error::CallError,
    spi::not_held,
};

/// How often a move is tried, without a pause, while the entry keeps changing. Then the call is `Unavailable`.
const MOVES_MAX: u32 = TRIES_MAX * 3;

/// The result of a move.
enum Moved<E> {
    /// The lock is in the session, with this entry.
    Here(E),
    /// The lock stays in its current session, which ends later.
    Stays(E),
    /// The lock's current session has this longer TTL, and its end is unknown.
    Shorter(Ttl),
    /// The entry has changed meanwhile.
    Changed,
    NotHeld,
}

/// The error after the last attempt. `ended` counts those whose session has ended; the others were overtaken.
fn not_moved(name: &LockName, ended: u32) -> Error {
    let message = match ended > MOVES_MAX / 2 {
        true => format!(
            "the lease of `{name}` could not be moved to a new session: sessions expire or are closed too soon"
        ),
        false => CallError::KeptMoving(name.clone()).to_string(),
    };
    Error::new(ErrorKind::Unavailable, message)
}

/// Which ends later: the lock's current session, or a TTL of another session from now.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Later {
    Current,
    Other,
    /// The current session has a longer TTL, and a heartbeat may have restarted it just now.
    Unknown,
}

async fn which_ends_later<S: Session>(held: &HeldEntry<S::Entry>, other: &S) -> Result<Later> {
    if held.ttl <= other.ttl() {
        return Ok(Later::Other);
    }
    Ok(match other.time_left(&held.entry).await? {
        Some(left) if left.end <= other.ttl().get() => Later::Other,
        Some(left) if left.start >= other.ttl().get() => Later::Current,
        _ => Later::Unknown,
    })
}

/// Makes sure that a quarter of a new session's TTL is left, by a heartbeat if need be. `Lost`: it may not be.
///
/// etcd accepts a move to an expired lease until it revokes that lease, and the lock would end with it. An earlier heartbeat
/// would cost round trips that a slow call needs for its time limit and its validity.
async fn refresh<S: Session>(session: &S, opened: Instant) -> Result<()> {
    let is_recent = |start| Instant::now().since(start) < session.ttl().get() / 4 * 3;
    match is_recent(opened) || is_recent(session.beat().await?) {
        true => Ok(()),
        false => Err(Error::new(ErrorKind::Lost, "a heartbeat took most of the session's TTL")),
    }
}

/// Moves the owner's lock to this new session, unless its current session may end later.
async fn move_to<S: Session>(
    (session, opened): (&S, Instant),
    name: &LockName,
    owner: OwnerId,
) -> Result<Moved<S::Entry>> {
    let Some(mut held) = session.held(name, owner).await? else { return Ok(Moved::NotHeld) };
    match which_ends_later(&held, session).await? {
        Later::Other => {}
        Later::Current => {
            let is_touched = session.touch(&mut held.entry).await?;
            return Ok(if is_touched { Moved::Stays(held.entry) } else { Moved::Changed });
        }
        Later::Unknown => return Ok(Moved::Shorter(held.ttl)),
    }
    refresh(session, opened).await?;
    // The move needs a heartbeat: the keeper relies on a whole TTL from its last one, which may be later than the start
    // of this session.
    let (taken, heartbeat) = tokio::join!(session.take(&mut held.entry), session.beat());
    match (taken?, heartbeat) {
        (false, _) => Ok(Moved::Changed),
        (true, Err(error)) if error.kind() == ErrorKind::Lost => Err(error),
        (true, _) => Ok(Moved::Here(held.entry)),
    }
}

/// Moves the entry here and returns the start of the session's TTL. `None`: the entry has changed.
async fn take<S: Session>(live: &LiveSession<S>, entry: &mut S::Entry) -> Result<Option<Instant>> {
    // A heartbeat comes first: the session must not end sooner than the one that the entry leaves.
    let heartbeat = live.heartbeat_within(Duration::ZERO).await?;
    Ok(live.session.take(entry).await?.then_some(heartbeat))
}

impl<S: SessionStore> Client<S> {
    /// Moves the owner's lock to a session of this process. `ttl` applies once earlier promises have ended. A lease that goes on
    /// has a `kept` length. A new one takes that of the session for `ttl`, which a full pool can make shorter or longer.
    pub(super) async fn resume(
        self: &Arc<Self>,
        name: &LockName,
        owner: OwnerId,
        ttl: Ttl,
        kept: Option<Length>,
    ) -> Result<SessionLease<S>> {
        let mut ended = 0;
        for _ in 0..MOVES_MAX {
            let own = match kept {
                Some(_) => self.session_of(ttl).await?,
                None => self.session(ttl).await?,
            };
            let guard = match self.store.reads_without_moving() {
                true => None,
                false => Some(own.move_guard(OwnerKey::new(name, owner)).await),
            };
            let end_move = |end| guard.map_or((), |guard| guard.end(end));
            let held = own.session.held(name, owner).await;
            let Some(held) = own.unless_ended(held)? else {
                ended += 1;
                continue;
            };
            let Some(held) = held else {
                end_move(MoveEnd::NotHeld);
                return Err(not_held(name));
            };
            let live = match which_ends_later(&held, &*own.session).await? {
                Later::Other => Arc::clone(&own),
                Later::Current | Later::Unknown => self.session_of(held.ttl).await?,
            };
            let sent = Instant::now();
            let taken = self.take_into(&live, (name, owner), held.entry).await?;
            if let Some(mut lease) = taken {
                end_move(MoveEnd::Done);
                lease.keep_for(kept.unwrap_or_else(|| Length::of(&*own.session)), sent);
                return Ok(lease);
            }
            ended += u32::from(live.has_ended());
        }
        Err(not_moved(name, ended))
    }

    /// `None`: the entry has changed, or the session has ended.
    async fn take_into(
        self: &Arc<Self>,
        live: &Arc<LiveSession<S::Session>>,
        (name, owner): (&LockName, OwnerId),
        mut entry: EntryOf<S>,
    ) -> Result<Option<SessionLease<S>>> {
        let guard = live.move_guard(OwnerKey::new(name, owner)).await;
        let taken = live.unless_ended(take(live, &mut entry).await)?.flatten();
        guard.end(MoveEnd::Done);
        Ok(taken.map(|heartbeat| self.lease(live, (name, owner), entry, heartbeat)))
    }

    /// A session with this TTL or a longer one.
    pub(super) async fn session_of(&self, ttl: Ttl) -> Result<Arc<LiveSession<S::Session>>> {
        let live = self.session(ttl).await?;
        match live.session.ttl() >= ttl {
            true => Ok(live),
            false => pool::open(&*self.store, ttl).await,
        }
    }

    /// Moves the owner's lock to a session of its own that lasts for this TTL or more, unless it is in one. Its keeper follows it.
    pub(super) async fn detach(
        self: &Arc<Self>,
        name: &LockName,
        owner: OwnerId,
        ttl: Ttl,
    ) -> Result<SessionLease<S>> {
        let (mut wanted, mut ended) = (ttl, 0);
        for _ in 0..MOVES_MAX {
            let begun = Instant::now();
            let open = || self.store.open(wanted, SessionEnd::Ttl);
            let alone = self.insist(open, |error| self.lacks_sessions(error)).await?;
            let moved = match move_to((&alone, begun), name, owner).await {
                // The session has ended, not the lock: it took longer than its TTL.
                Err(error) if error.kind() == ErrorKind::Lost => {
                    ended += 1;
                    continue;
                }
                moved => moved?,
            };
            let lease = |entry| SessionLease {
                number: alone.number(&entry),
                share: alone.share(&entry),
                version: alone.version(&entry),
                client: Arc::clone(self),
                name: name.clone(),
                owner,
                length: Length::of(&alone),
                attached: None,
                is_alone: false,
                move_back: MoveBack::NotBegun,
                counted_from: begun,
            };
            match moved {
                Moved::Here(entry) => {
                    let mut lease = lease(entry);
                    // The lease detects another process's renewal by reading the version.
                    let can_tell = lease.version.is_some() && self.store.reads_without_moving();
                    lease.is_alone = wanted == ttl && can_tell;
                    return Ok(lease);
                }
                Moved::Stays(entry) => {
                    alone.close().await;
                    return Ok(lease(entry));
                }
                Moved::Shorter(longer) => wanted = longer,
                Moved::Changed => {}
                Moved::NotHeld => {
                    alone.close().await;
                    return Err(not_held(name));
                }
            }
            alone.close().await;
        }
        Err(not_moved(name, ended))
    }
}
