//! Which session serves which TTL.

use std::{sync::Arc, time::Duration};

use tokio::sync::watch;

use super::{
    Session, SessionEnd, SessionStore,
    live::{LiveSession, shared},
    runtime,
};
use crate::{
    Error, ErrorKind, Result, Ttl,
    clock::{self, Instant},
    runtime::mutex::Mutex,
};

/// The most sessions that locks share. Beyond that, a lock with a new TTL gets the next longer session, or else the
/// longest. A held lock that moves, and is promised for longer than that, gets a session of its own.
pub const SESSIONS_MAX: usize = 16;

/// How long a session that a waiter has left stays open, where sessions are few. A shorter wait finds it again.
const IDLE: Duration = Duration::from_secs(1);

/// Which locks share a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sharing {
    /// All locks with the same TTL: one heartbeat serves them.
    #[default]
    PerTtl,
    /// Each lock has its own session, whose end concerns no other lock. On ZooKeeper, each lock then needs a
    /// connection.
    PerLock,
}

impl Sharing {
    /// Parses the URL option `sessions`.
    pub(crate) fn named(text: Option<&str>) -> Result<Self, String> {
        match text {
            None | Some("per-ttl") => Ok(Self::PerTtl),
            Some("per-lock") => Ok(Self::PerLock),
            Some(_) => Err("`sessions` must be per-ttl or per-lock".to_owned()),
        }
    }
}

/// The shared session for one TTL, or the error of opening it. `None`: it is being opened.
type Opened<S> = Option<Result<Arc<LiveSession<S>>, Arc<Error>>>;

/// The sessions that locks share: one for each TTL that the store grants.
#[derive(Debug)]
pub(super) struct Pool<S: SessionStore> {
    store: Arc<S>,
    rows: Mutex<Vec<Row<S::Session>>>,
}

#[derive(Debug)]
struct Row<S: Session> {
    /// The shortest TTL that is known to be granted as the session's own.
    shortest: Ttl,
    /// When it was last asked for.
    asked: Instant,
    /// Each caller has a clone, until it has the session itself.
    opened: Arc<watch::Receiver<Opened<S>>>,
}

impl<S: Session> Row<S> {
    /// The TTL that the store granted, or until that is known the one asked for.
    fn ttl(&self) -> Ttl {
        self.live().map_or(self.shortest, |live| live.session.ttl())
    }

    fn serves(&self, ttl: Ttl) -> bool {
        (self.shortest..=self.ttl()).contains(&ttl)
    }

    fn live(&self) -> Option<Arc<LiveSession<S>>> {
        self.opened.borrow().as_ref()?.as_ref().ok().map(Arc::clone)
    }

    /// Whether only the pool has the session. Its scheduled removals still run after the pool has dropped it.
    fn is_unused(&self) -> bool {
        Arc::strong_count(&self.opened) == 1
            && matches!(&*self.opened.borrow(), Some(Ok(live)) if Arc::strong_count(live) == 1)
    }

    /// False if opening failed or was interrupted, or if the session has ended or is full.
    fn is_usable(&self) -> bool {
        match &*self.opened.borrow() {
            Some(Ok(live)) => !live.has_ended() && !live.is_full(),
            Some(Err(_)) => false,
            None => self.opened.has_changed().is_ok(),
        }
    }
}

impl<S: SessionStore> Pool<S> {
    pub(super) fn new(store: Arc<S>) -> Self {
        Self { store, rows: Mutex::default() }
    }

    /// An existing or new session for this TTL. Concurrent callers share one attempt to open it.
    pub(super) async fn session(
        self: &Arc<Self>,
        ttl: Ttl,
    ) -> Result<Arc<LiveSession<S::Session>>> {
        loop {
            let wanted = self.row(ttl);
            let mut row = watch::Receiver::clone(&wanted);
            let opened = row.wait_for(Option::is_some).await.ok().and_then(|opened| opened.clone());
            match opened {
                // Other callers have filled it meanwhile.
                Some(Ok(live)) if live.is_full() => {}
                Some(Ok(live)) => return Ok(live),
                Some(Err(error)) => return Err(shared(error)),
                None => {
                    let message = "the runtime ended while a session was being opened";
                    return Err(Error::new(ErrorKind::Unavailable, message));
                }
            }
        }
    }

    /// Adds a session that was opened for this TTL, later than `opened`.
    pub(super) fn add(&self, ttl: Ttl, session: S::Session, opened: Instant) {
        let live = LiveSession::start(session, opened, self.store.home());
        let (_, opened) = watch::channel(Some(Ok(live)));
        self.rows.lock().push(Row { shortest: ttl, asked: Instant::now(), opened: opened.into() });
    }

    /// Whether the pool is full, and has no session for this TTL.
    pub(super) fn lacks(&self, ttl: Ttl) -> bool {
        let rows = self.rows.lock();
        rows.len() >= SESSIONS_MAX && !rows.iter().any(|row| row.serves(ttl))
    }

    fn row(self: &Arc<Self>, ttl: Ttl) -> Arc<watch::Receiver<Opened<S::Session>>> {
        let mut rows = self.rows.lock();
        rows.retain(Row::is_usable);
        if rows.len() >= SESSIONS_MAX && !rows.iter().any(|row| row.serves(ttl)) {
            // An unused session would stay for its TTL, and decide the TTL of this lock meanwhile.
            let unused = rows.iter().position(Row::is_unused);
            drop(unused.map(|at| rows.remove(at)));
        }
        let found = rows.iter().position(|row| row.serves(ttl)).or_else(|| nearest(&rows, ttl));
        if let Some(row) = found.and_then(|at| rows.get_mut(at)) {
            row.asked = Instant::now();
            return Arc::clone(&row.opened);
        }
        let (sender, opened) = watch::channel(None);
        let opened = Arc::new(opened);
        rows.push(Row { shortest: ttl, asked: Instant::now(), opened: Arc::clone(&opened) });
        let pool = Arc::clone(self);
        // In a task: the first caller may be cancelled while others wait.
        runtime::spawn(self.store.home(), async move {
            let opened = open(&*pool.store, ttl).await.map(|live| pool.deduplicate(ttl, live));
            sender.send_replace(Some(opened.map_err(Arc::new)));
        });
        opened
    }

    /// Keeps one session for each granted TTL: an earlier one if there is one.
    fn deduplicate(
        &self,
        asked: Ttl,
        live: Arc<LiveSession<S::Session>>,
    ) -> Arc<LiveSession<S::Session>> {
        let (mut rows, granted) = (self.rows.lock(), live.session.ttl());
        let before = rows.iter_mut().find_map(|row| {
            let before = row.live().filter(|_| row.is_usable())?;
            if before.session.ttl() != granted {
                return None;
            }
            row.shortest = row.shortest.min(asked);
            Some(before)
        });
        if before.is_some() {
            rows.retain(|row| row.shortest != asked || row.live().is_some());
        }
        before.unwrap_or(live)
    }

    /// Closes the sessions that have no user, without waiting.
    pub(super) fn close_unused(&self) {
        self.rows.lock().retain(|row| !row.is_unused());
    }

    /// Closes the session for this TTL soon, unless it is used meanwhile.
    pub(super) fn close_when_idle(self: &Arc<Self>, ttl: Ttl) {
        let (pool, since) = (Arc::downgrade(self), Instant::now());
        runtime::spawn(self.store.home(), async move {
            clock::sleep(IDLE).await;
            let is_idle = |row: &Row<_>| row.serves(ttl) && row.asked <= since && row.is_unused();
            if let Some(pool) = pool.upgrade() {
                pool.rows.lock().retain(|row| !is_idle(row));
            }
        });
    }

    /// Closes the sessions that have no other user, and waits for their end.
    pub(super) async fn close(&self) {
        let rows = std::mem::take(&mut *self.rows.lock());
        let sessions: Vec<_> = rows.iter().filter_map(Row::live).collect();
        drop(rows);
        for closed in sessions.into_iter().filter_map(LiveSession::leave) {
            closed.cancelled().await;
        }
    }
}

/// If the pool is full: the index of the session with the next longer TTL, or else of the longest.
fn nearest<S: Session>(rows: &[Row<S>], ttl: Ttl) -> Option<usize> {
    if rows.len() < SESSIONS_MAX {
        return None;
    }
    let ttls = || rows.iter().map(Row::ttl).zip(0..);
    let longer = ttls().filter(|(granted, _)| *granted >= ttl).min();
    longer.or_else(|| ttls().max()).map(|(_, at)| at)
}

pub(super) async fn open<S: SessionStore>(
    store: &S,
    ttl: Ttl,
) -> Result<Arc<LiveSession<S::Session>>> {
    let before = Instant::now();
    Ok(LiveSession::start(store.open(ttl, SessionEnd::Closed).await?, before, store.home()))
}
