//! Waiting in the line: in a session that ends soon after its process, whatever TTL the lock is to have. So whoever dies there holds up the others for some
//! seconds at most.
//!
//! Whoever is first takes the entry to a session with the lock's own TTL, and has the lock then.

use std::{pin::Pin, sync::Arc, time::Duration};

use super::{
    Entered, Inner, Outcome, Place, Room, Session, SessionStore, TRIES_MAX, all_of, leave,
    live::Live, moves::take, next_place,
};
use crate::{
    ErrorKind, Result, Ttl,
    clock::{self, Instant},
    runtime::rng,
    spi::Request,
};

/// For how long an entry outlives who waits by it, where the store grants sessions as short. A process, a machine or a store may stand still for a moment and
/// keep its place.
pub(crate) const WAITING: Duration = Duration::from_secs(6);
/// How long a waiter stays in the session in which it has asked.
const MOMENT: Duration = Duration::from_millis(100);
/// Between looks while the store cannot be asked.
const PAUSE: Duration = Duration::from_millis(300);

/// What waiting has led to.
enum Turn<S: SessionStore> {
    First(EntryOf<S>),
    /// Perhaps it has moved up.
    Behind(EntryOf<S>),
    Never(Outcome<S>),
}

/// What became of an entry that was to change its session.
enum Moved<S: SessionStore> {
    To(Room<S>),
    /// It cannot, as when the store has no room for that, and is where it was.
    Not,
    /// It has gone, or it is unknown in which of the sessions something is left.
    Gone,
}

impl<S: SessionStore> Moved<S> {
    /// Where it is now, if it was there before.
    fn from(self, before: Room<S>) -> Option<Room<S>> {
        match self {
            Self::To(room) => Some(room),
            Self::Not => Some(before),
            Self::Gone => None,
        }
    }
}

type EntryOf<S> = <<S as SessionStore>::Session as Session>::Entry;

impl<S: SessionStore> Inner<S> {
    /// From behind somebody until it is first, has gone, or nobody waits any more.
    pub(super) async fn wait(
        self: &Arc<Self>,
        live: Room<S>,
        request: &Request,
        entry: EntryOf<S>,
    ) -> Result<Outcome<S>> {
        let soon = Box::pin(self.wait_a_moment(&live, request, entry));
        match self.in_session(&live, request, soon).await? {
            Some(Entered::Behind(entry)) => {
                let made_in = Arc::downgrade(&live.session());
                let outcome = self.wait_on(live, request, entry).await;
                self.doubt_moves(request, &made_in);
                outcome
            }
            Some(Entered::Done(outcome)) => Ok(outcome),
            None => Ok(Outcome::Gone),
        }
    }

    /// In a short session, as soon as there is one.
    async fn wait_on(
        self: &Arc<Self>,
        mut at: Room<S>,
        request: &Request,
        mut entry: EntryOf<S>,
    ) -> Result<Outcome<S>> {
        let mut entry = loop {
            let moving = Box::pin(self.leave_home(&at, request, &mut entry));
            let moved = staying(&at, request, moving).await?;
            let Some(room) = moved.from(at) else { return Ok(Outcome::Gone) };
            at = room;
            match self.in_session(&at, request, Box::pin(self.turn(&at, request, entry))).await? {
                Some(Turn::First(first)) => break first,
                Some(Turn::Behind(behind)) => entry = behind,
                Some(Turn::Never(outcome)) => return Ok(outcome),
                None => return Ok(Outcome::Gone),
            }
        };
        let moving = Box::pin(self.take_home(&at, request, &mut entry));
        let moved = staying(&at, request, moving).await?;
        let Some(home) = moved.from(at) else { return Ok(Outcome::Gone) };
        let granted = Box::pin(self.granted(&home, request, entry));
        Ok(self.in_session(&home, request, granted).await?.unwrap_or(Outcome::Gone))
    }

    /// Where locks are held for moments, no entry needs to move.
    async fn wait_a_moment(
        self: &Arc<Self>,
        live: &Room<S>,
        request: &Request,
        mut entry: EntryOf<S>,
    ) -> Result<Entered<S>> {
        let news = clock::within(MOMENT, next_place(live, &mut entry));
        match request.while_waiting(news).await {
            Some(Ok(Ok(Place::First))) => {
                self.granted(live, request, entry).await.map(Entered::Done)
            }
            // Whatever else it was is found again by whoever waits on.
            _ => Ok(Entered::Behind(entry)),
        }
    }

    /// Into a short session, unless there is none, or nobody waits any more.
    async fn leave_home(
        &self,
        home: &Room<S>,
        request: &Request,
        entry: &mut EntryOf<S>,
    ) -> Result<Moved<S>> {
        let Some(ttl) = Ttl::try_from(WAITING).ok().filter(|ttl| *ttl < home.session.ttl()) else {
            return Ok(Moved::Not);
        };
        let short = request.while_waiting(async {
            // First: nobody keeps the session alive before something has moved there.
            let turn = self.moving.acquire().await;
            self.session(ttl).await.map(|short| (turn, short))
        });
        match short.await {
            Some(Ok((_turn, short))) if short.session.ttl() < home.session.ttl() => {
                self.move_entry((home, self.room(&short, request)), request, entry).await
            }
            _ => Ok(Moved::Not),
        }
    }

    /// It keeps its place.
    async fn move_entry(
        &self,
        (from, to): (&Room<S>, Room<S>),
        request: &Request,
        entry: &mut EntryOf<S>,
    ) -> Result<Moved<S>> {
        let there = to.left(all_of(request), Instant::now());
        let taken = take(&to, entry).await.map(|taken| taken.is_some());
        let has_moved = match taken {
            Ok(taken) => taken,
            // Perhaps only the answer got lost.
            Err(_) => is_in(&to, entry).await,
        };
        let is_here =
            !has_moved && taken.is_err() && is_void(&to, request).await && is_in(from, entry).await;
        there.settle();
        if has_moved {
            return Ok(Moved::To(to));
        }
        if taken.as_ref().is_err_and(|error| error.kind() == ErrorKind::Lost) {
            to.end();
        }
        if is_here {
            return Ok(Moved::Not);
        }
        self.doubt(from.session(), request);
        self.doubt(to.session(), request);
        match taken {
            Err(error) if !to.has_ended() => Err(error),
            _ => Ok(Moved::Gone),
        }
    }

    async fn turn(
        &self,
        live: &Room<S>,
        request: &Request,
        mut entry: EntryOf<S>,
    ) -> Result<Turn<S>> {
        let is_short = live.session.ttl() < request.ttl();
        match request.while_waiting(next_place(live, &mut entry)).await {
            Some(Ok(Place::First)) => Ok(Turn::First(entry)),
            Some(Ok(Place::Behind)) => Ok(Turn::Behind(entry)),
            Some(Ok(Place::Gone)) => {
                leave(live, request, entry).await.map(|()| Turn::Never(Outcome::Gone))
            }
            // The place is kept for as long as the session lives, which is not long.
            Some(Err(error)) if is_short && error.kind().may_pass() && !live.has_ended() => {
                request.while_waiting(clock::sleep(rng::jitter(PAUSE))).await;
                Ok(Turn::Behind(entry))
            }
            Some(Err(error)) => Err(error),
            None => leave(live, request, entry).await.map(|()| Turn::Never(Outcome::Refused)),
        }
    }

    /// Where there is no session for it, the lock is held in the short one: better than not at all.
    async fn take_home(
        &self,
        short: &Room<S>,
        request: &Request,
        entry: &mut EntryOf<S>,
    ) -> Result<Moved<S>> {
        if short.session.ttl() >= request.ttl() {
            return Ok(Moved::Not);
        }
        for _ in 0..TRIES_MAX {
            let _turn = self.moving.acquire().await;
            if short.has_ended() {
                break;
            }
            let home = match self.session(request.ttl()).await {
                Ok(home) if home.session.ttl() > short.session.ttl() => home,
                Err(error) if !error.kind().may_pass() => {
                    self.doubt(short.session(), request);
                    return Err(error);
                }
                _ => break,
            };
            let to = self.room(&home, request);
            match self.move_entry((short, to), request, entry).await? {
                // Nobody had used it for long.
                Moved::Not if home.has_ended() => {}
                moved => return Ok(moved),
            }
        }
        Ok(Moved::Not)
    }
}

/// What becomes of an entry that is to leave this session. The session is kept alive until then, and if nobody waits for that any more, the entry is
/// removed.
async fn staying<S: Session, T>(
    live: &Live<S>,
    request: &Request,
    mut moving: Pin<Box<impl Future<Output = T>>>,
) -> T {
    let left = live.left(all_of(request), Instant::now());
    let moved = tokio::select! {
        biased;
        moved = &mut moving => moved,
        () = live.keep_alive() => moving.await,
    };
    left.settle();
    moved
}

async fn is_in<S: Session>(live: &Live<S>, entry: &mut S::Entry) -> bool {
    live.session.look(entry).await.is_ok_and(|place| place != Place::Gone)
}

/// Whether nothing of the request's is in the session, nor comes into it any more.
async fn is_void<S: Session>(live: &Live<S>, request: &Request) -> bool {
    match live.session.withdraw(request.name(), request.owner()).await {
        Ok(was_there) => !was_there,
        Err(error) => error.kind() == ErrorKind::Lost,
    }
}
