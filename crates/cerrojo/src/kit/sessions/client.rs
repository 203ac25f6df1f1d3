//! The state that all requests share: the sessions, and the entries whose existence is uncertain.

use std::{
    collections::HashMap,
    fmt::Debug,
    future::Future,
    pin::Pin,
    sync::{Arc, Weak},
};

use tokio::sync::Semaphore;

use super::{
    Session, SessionStore,
    cleanup::What,
    live::{Carrying, Live},
    pool::{self, Pool, Sharing},
};
use crate::{
    Error, ErrorKind, LockName, OwnerId, Result, Ttl, clock::Instant, kit::mutex::Mutex,
    spi::Request,
};

/// How many attempts a request makes without a pause when its session or entry disappears.
pub(super) const TRIES_MAX: u32 = 3;

#[derive(Debug)]
pub(super) struct Inner<S: SessionStore> {
    pub(super) store: Arc<S>,
    pub(super) pool: Arc<Pool<S>>,
    pub(super) sharing: Sharing,
    /// The owners with a request whose outcome is unknown. Each will retry or give back.
    pub(super) doubts: Mutex<Doubts<S>>,
    /// Limits how many entries change their session at a time.
    pub(super) moving: Semaphore,
}

type Doubts<S> = HashMap<OwnerId, Doubt<<S as SessionStore>::Session>>;

/// The sessions in which an owner may have an entry.
#[derive(Debug)]
pub(super) struct Doubt<S: Session> {
    pub(super) sessions: Vec<Arc<Live<S>>>,
    /// The entry may have left the session that created it. Not every store finds it again then, and the owner would
    /// deadlock behind its own entry.
    has_moved: bool,
}

impl<S: Session> Default for Doubt<S> {
    fn default() -> Self {
        Self { sessions: Vec::new(), has_moved: false }
    }
}

/// The slot of a request's entry in a session.
pub(super) type Room<S> = Carrying<<S as SessionStore>::Session>;

impl<S: SessionStore> Inner<S> {
    pub(super) async fn session(&self, ttl: Ttl) -> Result<Arc<Live<S::Session>>> {
        match self.sharing {
            Sharing::PerTtl => self.pool.session(ttl).await,
            Sharing::PerLock => pool::open(&*self.store, ttl).await,
        }
    }

    /// The session in which the owner may have an entry already, or else the one for its TTL.
    pub(super) async fn session_for(&self, request: &Request) -> Result<Room<S>> {
        let Doubt { mut sessions, has_moved } =
            self.doubts.lock().remove(&request.owner()).unwrap_or_default();
        sessions.retain(|live| !live.has_ended());
        if let [live] = &sessions[..]
            && !has_moved
        {
            let left = live.left(all_of(request), Instant::now());
            live.spare(request.owner()).await;
            left.settle();
            return Ok(self.room(live, request));
        }
        for live in &sessions {
            let cleared = remove_all(live, request.name(), request.owner()).await;
            if let Err(error) = cleared
                && !live.has_ended()
            {
                sessions.iter().for_each(|live| self.doubt(Arc::clone(live), request));
                self.doubt_moves(request, &Weak::new());
                return Err(error);
            }
        }
        Ok(self.room(&self.session(request.ttl()).await?, request))
    }

    pub(super) fn room(&self, live: &Arc<Live<S::Session>>, request: &Request) -> Room<S> {
        live.carry(self.store.weight(request.name()))
    }

    /// Records that the owner may have an entry here. Unless it retries or gives back, the entry is removed after a
    /// TTL.
    pub(super) fn doubt(&self, live: Arc<Live<S::Session>>, request: &Request) {
        let end = Instant::now() + live.session.ttl().get();
        live.remove_at(all_of(request), end);
        self.doubts.lock().entry(request.owner()).or_default().sessions.push(live);
    }

    /// Records whether an uncertain entry may be in another session than `made_in`.
    pub(super) fn doubt_moves(&self, request: &Request, made_in: &Weak<Live<S::Session>>) {
        if let Some(doubt) = self.doubts.lock().get_mut(&request.owner()) {
            let is_other = |live| !made_in.ptr_eq(&Arc::downgrade(live));
            doubt.has_moved |= doubt.sessions.iter().any(is_other);
        }
    }

    /// Runs one step of a request in a session. `None`: the session has ended.
    ///
    /// The work is boxed, so that a waiter has memory for its present step alone.
    pub(super) async fn in_session<T>(
        &self,
        live: &Room<S>,
        request: &Request,
        work: Pin<Box<impl Future<Output = Result<T>>>>,
    ) -> Result<Option<T>> {
        // In case this future is dropped: the session may live on.
        let left = live.left(all_of(request), Instant::now());
        let done = work.await;
        left.settle();
        match done {
            Err(_) if live.has_ended() => Ok(None),
            Err(error) if error.kind() == ErrorKind::Lost => {
                live.end();
                Ok(None)
            }
            Err(error) => {
                self.doubt(live.session(), request);
                Err(error)
            }
            done => done.map(Some),
        }
    }
}

/// Removes the owner's entries now, and cancels their scheduled removals.
pub(super) async fn remove_all<S: Session>(
    live: &Live<S>,
    name: &LockName,
    owner: OwnerId,
) -> Result<bool> {
    let left = live.left(What::AllOf(owner, name.clone()), Instant::now());
    live.spare(owner).await;
    left.remove().await
}

pub(super) fn all_of<E>(request: &Request) -> What<E> {
    What::AllOf(request.owner(), request.name().clone())
}

pub(super) fn ended_too_soon(name: &LockName) -> Error {
    let message = format!(
        "every entry for `{name}` had gone before it was first: sessions end, or are ended, too soon"
    );
    Error::new(ErrorKind::Unavailable, message)
}
